package csvfile

import (
	"time"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
)

// When daylight saving time ends, an hour of local times occurs twice. This file tells the two hours
// apart by the order of each table's lines; see ClockOrder. If the order proves nothing, the lines of
// that hour are rejected.

const maxSequences = 1 << 19 // the repeated times of further ones are rejected

// A sequenceKey identifies the lines of one table, or of one of its signals, near one clock change.
type sequenceKey struct {
	table  uint64 // a hash of its name
	signal uint64 // as in row
	change int64  // clockChange.At
}

// noteOrder adds r, a valid row with a local time, to c.sequences. The survey calls it for the whole file,
// so a resumed import gives each line the same time.
func (c *csvCodec) noteOrder(r *row) {
	if c.times.Zone == time.UTC {
		return
	}
	change, isNear := detect.ChangeNear(r.time, c.times.Zone, c.times.Precision)
	if !isNear {
		return
	}
	c.repeats = c.repeats || r.repeated
	key := sequenceKey{r.table, r.signal, change.At}
	if c.sequences[key] == nil {
		if len(c.sequences) == maxSequences {
			return
		}
		c.sequences[key] = new(detect.ClockOrder)
	}
	c.sequences[key].Add(change, r.line.Order(), r.time, r.repeated)
}

// resolveRepeated moves r to the later instant of its repeated time if the order says so. It returns
// false if the order does not decide.
func (c *csvCodec) resolveRepeated(r *row) bool {
	change, _ := detect.ChangeNear(r.time, c.times.Zone, c.times.Precision)
	order := c.sequences[sequenceKey{r.table, r.signal, change.At}]
	if order == nil {
		return false
	}
	later, known := order.IsLater(r.line.Order())
	if later && known {
		r.time += change.Shift
	}
	return known
}
