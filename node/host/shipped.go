package host

import (
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// NoteShipped sets what reports say of the split of a vgroup. What clients may wait for is
// reported at once.
func (h *Host) NoteShipped(g id.Group, s mnode.Shipped) {
	was := h.shippedOf(g)
	if s == (mnode.Shipped{}) {
		h.shipped.Delete(g)
	} else {
		h.shipped.Store(g, s)
	}
	if s.Round != was.Round {
		h.wakeReport.Ring()
	}
}

func (h *Host) shippedOf(g id.Group) mnode.Shipped {
	noted, _ := h.shipped.Load(g)
	s, _ := noted.(mnode.Shipped)
	return s
}
