package host

import "github.com/tarbitrator/tarbitrator/internal/id"

// Others is the other data hosts that this one is connected with.
func (h *Host) Others() (list []id.UUID) {
	links := h.linked()
	for _, d := range h.View().Live() {
		if d.UUID != h.Self() && links.to(d.UUID) {
			list = append(list, d.UUID)
		}
	}
	return list
}
