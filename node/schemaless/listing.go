package schemaless

import (
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file lists the rejected points of an import. Without the list, the importer finds them by sending
// each half of its request again.

// maxListBytes bounds the list of one request.
const maxListBytes = 1 << 20

// A Rejection is one rejected point.
type Rejection struct {
	Position int    `json:"line"`
	Reason   string `json:"reason"`
}

// list adds a point to e.All, if the request has asked for that. text describes reason.
func (e *RejectedError) list(position int, text string, reason error) {
	const overhead = 32
	e.listBytes -= len(text) + overhead
	// A full catalog refuses half of the new tables, so a smaller request may store the point.
	if e.listBytes <= 0 || outcome.HasCodeOf(reason, fault.ErrCatalogFull) {
		e.dropList()
		return
	}
	e.All = append(e.All, Rejection{position, text})
}

func (e *RejectedError) dropList() { e.All, e.listBytes = nil, 0 }
