package model

import (
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// clockOffsets are the errors of a wrong clock. The model ignores them: the
// product must not follow a jump ahead, and a clock that is behind by less than
// half a day moves no timestamp of the pool across the KEEP boundary.
var clockOffsets = []time.Duration{365 * 24 * time.Hour, 365 * 24 * time.Hour, -2 * time.Hour, -9 * time.Hour}

// A wrongClock identifies the only host of a run whose clock is wrong.
type wrongClock struct {
	cluster *cluster
	host    *programs.Process
	offset  time.Duration
}

// sinkIsBehind reports whether the clock of a sink is behind. That is an outage:
// a sink refuses writes that are more than an hour ahead of its own clock.
func (r *run) sinkIsBehind() bool {
	return r.wrong != nil && r.wrong.offset < 0 && (r.twoWay() || r.wrong.cluster == r.remote)
}

// breakClock restarts a host with a wrong clock. If a clock is wrong already,
// its host restarts with the same error.
func (r *run) breakClock() {
	if r.wrong == nil {
		c := pick(r, r.clusters())
		r.wrong = &wrongClock{c, pick(r, c.Hosts), pick(r, clockOffsets)}
		r.T.Logf("%s: the clock at %s is off by %v from its next start", c.name, r.wrong.host.Peer, r.wrong.offset)
		r.wrong.host.SetClock(r.wrong.offset)
	}
	r.wrong.cluster.reboot(r.wrong.host)
}

func (r *run) correctClock() {
	if w := r.wrong; w != nil {
		r.T.Logf("%s: the clock at %s is right from its next start", w.cluster.name, w.host.Peer)
		w.host.BinDir = programs.Path("") // the unchanged program
		w.cluster.reboot(w.host)
		r.wrong = nil
	}
}
