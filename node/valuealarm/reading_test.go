package valuealarm

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// The reading is what an alert tells its recipient about the cause.
func TestReadingDescribesTheCause(t *testing.T) {
	r := &reader{service: &Service{}}
	r.service.Zone = time.UTC
	for _, name := range []string{"running", "unused", "flow"} {
		r.inputs = append(r.inputs, input{Column: col.Column{Name: name}, tag: noTag})
	}
	onValues := &rule{reader: r, fields: []int{0, 2}}
	onSilence := &rule{reader: r, timing: timing{silent: true}}
	row := sample{
		at:     instantOf(time.Date(2026, 3, 1, 8, 0, 0, 0, time.UTC)),
		values: []col.Value{col.Bool(true), {Type: col.TypeFloat, Float: float64(float32(0.2))}},
	}

	for want, got := range map[string]string{
		"running=true, flow=0.2":                      onValues.reading(row),
		"last row at " + r.service.formatTime(row.at): onSilence.reading(row),
		"the series has no rows any more":             onValues.reading(sample{}),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
