package host

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Duty says whose part it is to tell people of alarms: the mnode master's, and if there
// is none everybody's.
type Duty struct {
	Master id.Host // zero: none is known
	Self   id.Host
	// Told is what another master has told, as it last said; nil: it says nothing of it.
	Told   []alarm.Told
	ToldAt time.Time // when it said so
}

// Duty never waits.
func (h *Host) Duty() Duty {
	d := Duty{Master: h.masterOf(time.Now(), h.View()), Self: h.Dnode()}
	if t := h.toldByOther.Load(); t != nil {
		d.Told, d.ToldAt = t.answer.Told, t.at
	}
	return d
}
