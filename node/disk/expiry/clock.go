package expiry

import (
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// maxQuietDelay is how long KEEP may need to catch up with the clock without an alarm. It needs a tenth of
// the gap, so a site may be switched off for 70 days.
const maxQuietDelay = 7 * 24 * time.Hour

// Findings returns the alarm for the named host while KEEP is far behind its clock in a vgroup that it leads.
// Only the operator can end that early, because two clocks that are wrongly ahead look the same.
// It is safe for concurrent use.
func (r *Rows) Findings(host string) []alarm.Finding {
	delay := time.Duration(r.delay.Load())
	if delay <= maxQuietDelay {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.ClockSkew, Object: host,
		Description: fmt.Sprintf("its clock is far ahead of the time that KEEP has reached, so old rows stay too long for another %s",
			printable.Duration(delay.Round(24*time.Hour))),
		Action: "run date on " + host + " first, because confirming a wrong clock deletes rows. If the time is wrong, correct it. " +
			"If it is right, run ALTER CLUSTER TRUST CLOCK there",
	}}
}
