package valuealarm

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file turns the blind spots of an alarm into findings (A5). Each cause has its own object, so a person gets one
// message for each alarm and cause.

// warningTime is how long a warning outlasts the rows that have caused it. A sender would otherwise cause a message with
// each delivery.
const warningTime = time.Hour

type warningKey struct {
	alarm string
	cause cause
}

// A warning is the last finding for an alarm and a cause.
type warning struct {
	alarm.Finding
	newestAt instant // as in its tally
}

// warn passes the warnings of a rule to the Service.
func (p *pass) warn(u *rule, tallies map[cause]tally) {
	var found []alarm.Finding
	for _, c := range causes {
		key := warningKey{u.alarm.Name, c}
		last, exists := p.watcher.warnings[key]

		// Rows that vanish before their time has come were deleted, which is the remedy.
		hasTimeCome := exists && last.newestAt <= p.service.now().add(maxLead)
		lingers := c == clockAhead && hasTimeCome && p.now < last.newestAt.add(warningTime)

		if t := tallies[c]; t.count > 0 && c != fieldMissing {
			last = warning{p.finding(u, c, t), t.newestAt}
		} else if !lingers {
			delete(p.watcher.warnings, key)
			continue
		}
		p.watcher.warnings[key] = last
		found = append(found, last.Finding)
	}
	p.service.warn(u.alarm, found)
}

func (p *pass) finding(u *rule, c cause, t tally) alarm.Finding {
	return alarm.Finding{
		Code:        alarm.ValueAlarmFailing,
		Object:      "alarm " + u.alarm.Name + " (" + c.title + ")",
		Description: "in database " + u.alarm.Table.Database + ", " + c.fact + ", " + c.effect + meta.SeriesPrefix + t.describe(p.reader),
		Action:      "SHOW ALARM RULES names the series; " + c.remedy + seePartialRules,
	}
}
