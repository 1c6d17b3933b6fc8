package host

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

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

// URLs is where each data host serves clients; empty for one that has not been heard of.
func (h *Host) URLs() map[id.Host]string {
	urls := map[id.Host]string{}
	reports := h.reported(time.Now())
	for _, d := range h.View().Live() {
		urls[d.ID] = reports[d.ID].report.URL
	}
	urls[h.Dnode()] = h.cfg.URL
	return urls
}
