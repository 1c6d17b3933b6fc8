package mnode

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Remark is what the master knows of a dnode that the dnode can't say itself.
type Remark struct {
	Dnode id.Host
	Unready
	// RemovalBlocked says why a dnode that has been away for longer than
	// offlineThreshold is still a member; empty: it is not that long.
	RemovalBlocked string
}

// refusedJoinAge is how long a refused join counts: such a host asks several times a
// second.
const refusedJoinAge = 5 * time.Second

// Remarks returns what this master has to say of dnodes, by dnode.
func (s *Master) Remarks() []Remark {
	now, v := time.Now(), s.mnode.View()
	s.mu.Lock()
	defer s.mu.Unlock()
	var list []Remark
	for _, d := range v.Live() {
		r := Remark{Dnode: d.ID}
		for _, t := range s.mu.tasks {
			switch {
			case t.Dnode != d.ID:
			case t.What == taskRemove:
				r.RemovalBlocked = t.Waiting
				r.Unready = because(RemovalBlocked, t.Waiting)
			case t.What == taskRestore:
				r.Unready = because(OtherCause, t.Waiting)
			}
		}
		if at, ok := s.mu.facts.RefusedJoins[d.ID]; ok && now.Sub(at) < refusedJoinAge && d.UUID.IsZero() && !d.Restoring {
			r.Unready = because(DroppedDirectory, "")
		}
		if s.mu.older[d.EndPoint] {
			r.Unready = because(OlderProgram, "")
		}
		if r.Reason != "" {
			list = append(list, r)
		}
	}
	return list
}
