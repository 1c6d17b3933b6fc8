package mnode

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

const (
	taskSplit = "split vgroups"

	// sealLimit is how long clients wait for one try to switch. It is below defineWait.
	sealLimit = 3 * time.Second
	// ShortPass is how long the last pass of each old vgroup may have taken before a seal.
	ShortPass = sealLimit / 3
	// sealDoublings bounds the pause after a seal that was in vain, which doubles: 13 minutes.
	sealDoublings = 8
	// supersededFor is how long old vgroups stay: to answer statements that are repeated (R46),
	// and to give the last pages of queries.
	supersededFor = time.Minute
)

// Shipped is how far the master of a vgroup has filled its successors.
type Shipped struct {
	Pass         int           // the one at hand, from 1
	Done, Tables int64         // in that pass
	Bytes        int64         // in all passes
	Round        uint64        // in which the last whole pass began
	Took         time.Duration // that pass, or the one at hand if that is longer
	Final        bool          // it was under the seal of that round: nothing is left
	Fault        string        `json:",omitempty"`
}

func (p *planner) splits() {
	for _, db := range p.v.Databases {
		if db.Split.Phase != NoSplit {
			task := db.splitTask(p.now)
			task.Waiting = p.split(db)
			p.tasks = append(p.tasks, task)
		}
	}
}

// splitTask has an ID for as long as the split can be called off.
func (db Database) splitTask(since time.Time) Task {
	t := Task{Group: db.Groups[0], What: taskSplit, Since: since}
	if db.Split.Filling() {
		t.ID = db.Split.Epoch
	}
	return t
}

// split takes the next step of a split, and says what it waits for.
func (p *planner) split(db Database) (waits string) {
	s := db.Split
	step := func(to SplitPhase, why string) {
		p.do(Decide{StepSplit{Name: db.Name, Round: s.Round, To: to, Why: why}})
	}
	lasted := p.now.Sub(s.Since).Abs() // the clock of another master may be ahead
	if s.Phase == Switched {
		for _, n := range db.Groups {
			if _, _, led := p.f.leader(p.now, p.v, *p.v.group(n)); !led {
				return fmt.Sprintf("the new vgroup %d has no master: until it has, the old ones are kept", n)
			}
		}
		if min(lasted, p.now.Sub(p.f.Began)) >= supersededFor {
			step(NoSplit, "")
		}
		return fmt.Sprintf("%d new vgroups serve; the old ones are dropped after a minute", len(db.Groups))
	}
	if why := p.runsFull(db); why != "" {
		step(NoSplit, why)
		return why
	}
	unfit := p.unfit(db)
	behind, final := p.shipped(db)
	if s.Phase == Sealed {
		switch {
		case unfit != "":
			step(Shipping, unfit)
		case final:
			step(Switched, "")
		case lasted > sealLimit:
			step(Shipping, "the last changes took too long")
		}
		return "clients wait while the last changes are shipped"
	}
	switch pause := sealLimit << min(s.Seals, sealDoublings); {
	case unfit != "", behind != "":
		return cmp.Or(unfit, behind)
	case p.v.Drain != Drain{}:
		return "a machine is drained: the switch waits for tnode undrain"
	case p.v.defines(db.Name):
		return "a statement about a super table is not finished"
	case s.Seals > 0 && lasted < pause:
		return fmt.Sprintf("try %d to switch was given up; the next follows %s after it", s.Seals, pause)
	}
	step(Sealed, "")
	return ""
}

// shipped says which old vgroup is not ready for a seal, and whether all have shipped
// everything under one.
func (p *planner) shipped(db Database) (behind string, final bool) {
	final = true
	for _, n := range db.Groups {
		line, _, _ := p.f.leader(p.now, p.v, *p.v.group(n))
		s := line.Shipped
		final = final && s.Final && s.Round == db.Split.Round
		switch {
		case s.Fault != "":
			behind = fmt.Sprintf("vgroup %d tries again after: %s", n, s.Fault)
		case behind == "" && (s.Round != db.Split.Round || s.Took > ShortPass):
			behind = fmt.Sprintf("vgroup %d, pass %d: %d of %d tables, %d MiB shipped", n, s.Pass, s.Done, s.Tables, s.Bytes>>20)
			if s.Took > ShortPass && s.Pass > 1 {
				behind += fmt.Sprintf("; a pass takes %s, the switch needs one within %s", s.Took.Round(time.Millisecond), ShortPass)
			}
		}
	}
	return behind, final
}

// unfit says why a switch would leave the rows with fewer copies, or why one more failure
// would leave the database sealed.
func (p *planner) unfit(db Database) string {
	if why := p.v.sealsForGood(db); why != "" {
		return why
	}
	for _, n := range slices.Concat(db.Split.Groups, db.Groups, []id.Group{id.Mnode}) {
		g := *p.v.group(n)
		line, _, led := p.f.leader(p.now, p.v, g)
		if !led {
			return fmt.Sprintf("vgroup %d has no master yet", n)
		}
		if len(g.Data()) < p.v.wanted(g) {
			return fmt.Sprintf("vgroup %d lacks a replica", n)
		}
		if w, has := g.Witness(); len(g.Data())%2 == 0 && p.v.Arbitrator.EndPoint != "" && (!has || w.Joining || !p.arbitratorAnswers(w)) {
			return fmt.Sprintf("vgroup %d lacks the arbitrator", n)
		}
		for _, m := range g.Data() {
			if m.Joining || !inSync(line, m) {
				return fmt.Sprintf("the replica of vgroup %d on dnode %d is not in sync", n, m.Dnode)
			}
		}
	}
	return ""
}

// sealsForGood is not empty if the metadata would not outlive a host that the database does:
// only the mnode ends a seal.
func (v *View) sealsForGood(db Database) string {
	const outlives = 3 // voters
	if len(v.group(id.Mnode).Members) < outlives && len(v.group(db.Groups[0]).Members) >= outlives {
		return "the metadata would not outlive the loss of a host, and the database would stand still with it: set numOfMnodes 3 on all hosts"
	}
	return ""
}
