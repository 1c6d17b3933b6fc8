package query

import (
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// pins records the vgroups on which a query finishes, even if a split replaces them. A query pins all
// vgroups of a database once one of them has answered it. A split seals all of them before it switches,
// so they then hold every write that was acknowledged before the query began. Status reports carry the
// pins to the mnode, which keeps the replaced vgroups. It is safe for concurrent use.
type pins struct {
	mu     sync.Mutex
	firsts []id.Group // the first vgroup of each database
}

func (p *pins) add(groups []id.Group) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !slices.Contains(p.firsts, groups[0]) {
		p.firsts = append(p.firsts, groups[0])
	}
}

func (p *pins) has(groups []id.Group) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Contains(p.firsts, groups[0])
}

// PinnedSplits returns the epochs of the splits whose replaced vgroups this host's queries still read.
func (e *Engine) PinnedSplits() (epochs []uint64) {
	for _, db := range e.cluster.View().Databases {
		if db.Split.Phase == meta.Switched && e.queries.anyPins(db.Split.Groups) {
			epochs = append(epochs, db.Split.Epoch)
		}
	}
	return epochs
}

func (r *queryRegistry) anyPins(groups []id.Group) bool {
	r.mu.Lock() // before pins.mu
	defer r.mu.Unlock()
	for _, q := range r.queries {
		if q.pins.has(groups) {
			return true
		}
	}
	return false
}
