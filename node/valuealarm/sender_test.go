package valuealarm

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

// TestSenderWaits lists deliveries in seconds. A pass finds each of them 2 s after the previous pass.
func TestSenderWaits(t *testing.T) {
	type delivery struct{ oldest, newest, at instant }
	for name, c := range map[string]struct {
		table      time.Duration
		deliveries []delivery
		want       time.Duration
	}{
		"punctual":                   {0, []delivery{{9, 9, 10}, {18, 18, 20}}, 0},
		"a slow clock":               {0, []delivery{{0, 1, 120}, {2, 3, 122}}, 2 * time.Minute},
		"a clock that is hours slow": {0, []delivery{{0, 0, 7200}, {2, 2, 7202}}, 2 * time.Hour},
		"a gateway":                  {0, []delivery{{0, 299, 300}, {300, 599, 600}}, 5 * time.Minute},
		"an hourly gateway":          {0, []delivery{{0, 3599, 3600}, {3600, 7199, 7200}}, 10*time.Minute + time.Second},
		"a single backlog":           {0, []delivery{{9, 9, 10}, {10, 500, 600}}, 0},
		"a backlog in parts":         {0, []delivery{{9, 9, 10}, {10, 200, 600}, {201, 400, 602}, {401, 600, 604}}, 0},
		"punctual again":             {0, []delivery{{0, 299, 300}, {300, 599, 600}, {609, 609, 610}}, 0},
		"after a failover":           {120, []delivery{{0, 1, 120}}, 2 * time.Minute},
		"punctual in a late table":   {120, []delivery{{9, 9, 10}}, 0},
	} {
		const second = instant(time.Second)
		s := sender{lastLateness: c.table * time.Second, usualLateness: c.table * time.Second}
		for _, d := range c.deliveries {
			s.deliver(d.oldest*second, d.newest*second, period{(d.at - 2) * second, d.at * second})
		}
		const now = 1e5 * second
		expect.Equal(t, now.sub(s.knownUpTo(now)), c.want, name)
	}
}
