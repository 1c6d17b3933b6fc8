package plan

import (
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/command"
)

// restartTimeout is how long a job waits for a host that went silent during an attempt. A host that has
// crashed is back sooner, and parks the job before it can crash a second host.
const restartTimeout = 15 * time.Second

// expireAttempts ends the attempts of hosts that do not return, so that other hosts can continue. Until
// then, it notes the wait in the tasks that have been planned.
func (p *planner) expireAttempts() {
	if len(p.view.Jobs) == 0 {
		return
	}
	stored := p.view.StoredWork()
	for _, j := range p.view.Jobs {
		if !stored[j.ID].Kind.FailsOver() {
			continue
		}
		for _, a := range j.Running {
			switch d, _ := p.view.Dnode(a.Dnode); {
			case d.Dropped, d.Restoring, p.facts.silenceOf(p.now, d) > max(restartTimeout, maxMissedReports*p.facts.Interval):
				p.addAction(Propose{command.EndAttempt{Job: j.ID, Attempt: a, End: command.Lost}})
			case p.facts.reportOverdue(p.now, d):
				p.noteWait(j.ID, fmt.Sprintf("dnode %d went silent while it worked on this; another host continues after %s", d.ID, restartTimeout))
			}
		}
	}
}

// noteWait gives a reason to those tasks of a job that have none.
func (p *planner) noteWait(job uint64, reason string) {
	for i := range p.tasks {
		if t := &p.tasks[i]; t.ID == job && t.Waiting == "" {
			t.Waiting = reason
		}
	}
}
