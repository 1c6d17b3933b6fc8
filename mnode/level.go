package mnode

import (
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
)

// Hosts of two versions live together while a cluster is upgraded. What only the newer
// ones can read is written once all members have said that they can:
//
//	level n ── every member reports n+1 or more ──▶ level n+1
//
// Invariant: View.Level is not above what the program of any member has, and never goes
// back. A member that is away holds it: it must find a cluster that it can read.

// SetLevel says what every member can read from now on.
type SetLevel struct{ Level level.Level }

func (c SetLevel) apply(v *View, _ time.Time) Result {
	v.Level = max(v.Level, c.Level)
	return Result{Number: uint64(v.Level)}
}

// sets is the level that a command gives to the cluster; None: it gives none.
func sets(c Command) level.Level {
	switch c := c.(type) {
	case SetLevel:
		return c.Level
	case BootstrapCluster:
		return c.Level
	}
	return level.None
}

// since maps each command that was added after level.First to the level that
// introduced it. A field that was added later states its level in a struct tag.
var since = map[kind]level.Level{}

// needs is the level that a cluster must have before a command is written.
func needs(c Command) level.Level {
	return max(since[kindOf(c)], level.Of(c))
}

// propose puts a command into the log that every member can read.
func (s *Master) propose(ctx context.Context, request Request, c Command) (Result, error) {
	if now, need := s.mnode.View().Level, needs(c); !now.Has(need) {
		return refuse(CodeConflict, "not before all hosts run the new version: this needs level %d, and the cluster has %d; SHOW TRANSACTIONS says whom that waits for", need, now), nil
	}
	return propose(ctx, s.executor, Envelope{Request: request, At: s.timeOf(c).UTC(), Command: c})
}

// timeOf dates a command. That of a Define becomes a stamp, which other clusters see. The plan measures
// the others against this host's own clock.
func (s *Master) timeOf(c Command) time.Time {
	if _, stamps := c.(Define); stamps && s.cfg.Now != nil {
		return s.cfg.Now()
	}
	return time.Now()
}

// level raises the cluster's level to what every member has. A dnode whose directory has
// yet to come holds nothing up: Join looks at its program. Nor does one that is away and being
// dropped.
func (p *planner) level() {
	next, waits := level.Newest, ""
	for _, d := range p.v.Live() {
		if d.UUID.IsZero() || d.Restoring {
			continue
		}
		r, ok := p.f.Fresh(p.now, d.ID)
		away := p.f.silent(p.now, d) > quietIntervals*p.f.Interval
		switch {
		case away && d.Dropping:
		case !away && (!ok || r.UUID != d.UUID): // it is about to report
			next = level.None
		case away:
			next, waits = level.None, fmt.Sprintf("dnode %d is away: bring it back; if it is lost for good, RESTORE or DROP DNODE %d", d.ID, d.ID)
		case r.Level < next:
			next, waits = r.Level, fmt.Sprintf("dnode %d runs an older version: %s", d.ID, r.Version)
		}
	}
	if next > p.v.Level {
		p.do(Decide{SetLevel{next}})
	} else if waits != "" && !p.v.Level.Has(level.Newest) {
		p.tasks = append(p.tasks, Task{What: "raise level", Waiting: waits})
	}
}

// olderProgram is why a dnode is offline whose program can't read what the cluster writes.
const olderProgram = "its program is too old: install the version that the other hosts run"

// tooOld refuses a host whose program can't read what this cluster writes. It is logged
// once, until that host has another program.
func (s *Master) tooOld(endPoint string, reads level.Level) *Error {
	now := s.mnode.View().Level
	s.mu.Lock()
	said := s.mu.older[endPoint]
	s.mu.older[endPoint] = !reads.Has(now)
	s.mu.Unlock()
	if reads.Has(now) {
		return nil
	}
	if !said {
		s.log.Error("a host is not let in: "+olderProgram+", and start it again", "end_point", endPoint, "reads_level", reads, "cluster_level", now)
	}
	return fail(CodeRefused, "the program at %s is too old: it reads level %d, and the cluster has level %d; install the version that the other hosts run, and start it again", endPoint, reads, now)
}
