package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file supervises a switchover, a planned change of the primary site; [meta.Switchover] shows
// its states. The leaders move by themselves once their hosts see the new primary site. The planner
// only counts them, and then ends the switchover or rolls it back. Its only state is
// the start time in [Facts], the unreplicated state of the mnode's master. A new master therefore
// continues where the old one stopped, with a new timeout.

// TaskSwitchover is the name of a switchover in SHOW TRANSACTIONS.
const TaskSwitchover = "switchover"

// switchoverTimeout is three times the target for moving 1,000 groups. It allows a group whose
// transfer was refused to try twice more.
const switchoverTimeout = 30 * time.Second

// SwitchoverFacts records when this master first saw a switchover, by its own monotonic clock.
type SwitchoverFacts struct {
	Number uint64
	Since  time.Time
}

// CheckSwitchover returns an error if c is invalid, or if the hosts' last reports show that some
// group could not move now.
func CheckSwitchover(c command.BeginSwitchover, now time.Time, v *meta.View, f *Facts) error {
	if err := c.Check(v); err != nil || v.Switchover.Moving {
		return err
	}

	p := &planner{now: now, view: v, facts: f}
	why := p.failedHost()
	for _, g := range v.Groups {
		if why == "" && g.State == meta.Formed {
			why = p.switchoverBlocker(g, c.To)
		}
	}
	if why != "" {
		return meta.Errorf(errcode.Conflict, "cannot switch over to site %s: %s; see tnode status", c.To, why)
	}
	return nil
}

// switchoverBlocker returns the reason g could not be led from site now, or "" if it could.
func (p *planner) switchoverBlocker(g meta.Group, site string) string {
	report, _, led := p.facts.leader(p.now, p.view, g)
	takesOver := func(m meta.Member) bool { return p.view.SiteOf(m.Dnode) == site && p.canTakeOver(report, m) }
	switch {
	case !led:
		return cmp.Or(p.view.SplitMessage(g), noLeaderMessage(p.view, g.ID))
	case g.IsMoving() || !p.view.MembersStable(g):
		return cmp.Or(p.view.SplitMessage(g), fmt.Sprintf("group %d is changing members", g.ID))
	case report.Arbitrator == consensus.ArbitratorEngaged || !slices.ContainsFunc(g.DataMembers(), takesOver):
		return fmt.Sprintf("group %d has no replica in sync on a healthy, undrained host there", g.ID)
	}
	return ""
}

// failedHost describes a host with voters that is down, or returns "".
func (p *planner) failedHost() string {
	for _, d := range p.view.Dnodes {
		if d.CanHoldReplicas() && p.facts.reportOverdue(p.now, d) {
			return fmt.Sprintf("dnode %d is offline", d.ID)
		}
		if d.CanHoldReplicas() && p.facts.down(p.now, d) {
			return fmt.Sprintf("dnode %d cannot write to its disk", d.ID)
		}
	}
	return ""
}

// switchover ends the switchover in progress once it has succeeded or failed.
func (p *planner) switchover() {
	s := p.view.Switchover
	if !s.Moving {
		return
	}

	remaining := 0
	for _, g := range p.view.Groups {
		if _, leader, _ := p.facts.leader(p.now, p.view, g); g.State == meta.Formed && leader.Labels.Site != s.To {
			remaining++
		}
	}

	progress := fmt.Sprintf("masters not yet in site %s: %d", s.To, remaining)
	p.tasks = append(p.tasks, Task{ID: s.Number, What: TaskSwitchover, Waiting: progress})

	switch failure := p.failedHost(); {
	case remaining == 0:
		p.addAction(Propose{command.EndSwitchover{Number: s.Number}})
	case failure != "":
		p.addAction(Propose{command.EndSwitchover{Number: s.Number, Failure: failure}})
	case p.now.Sub(p.facts.Switchover.Since) > switchoverTimeout:
		p.addAction(Propose{command.EndSwitchover{
			Number:  s.Number,
			Failure: fmt.Sprintf("timed out after %s; %s", switchoverTimeout, progress),
		}})
	}
}
