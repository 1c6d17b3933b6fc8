package hosttest

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

func (s *site) respondWith(status func(text string) int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status = status
}

// A chat service rejects long texts, and its filter rejects one alarm in every form.
func TestRejectedAlertHoldsUpNoOther(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.respondWith(func(text string) int {
			if len(text) >= 2000 || strings.Contains(text, "casino") {
				return http.StatusBadRequest
			}
			return http.StatusOK
		})
		freezers := func(celsius float64) (lines []string) {
			for i := range 20 {
				lines = append(lines, fmt.Sprintf("freezers,area=warehouse,host=gateway1,unit=freezer%02d celsius=%v", i, celsius))
			}
			return lines
		}
		s.write(append(freezers(-21.5), "tanks,tank=north level=40")...)
		s.create("too_warm ON plant.freezers WHEN celsius > -15")
		s.create("casino ON plant.tanks WHEN level > 50")
		s.create("tank_full ON plant.tanks WHEN level > 90")

		s.write(freezers(-12.5)...)
		s.awaitPass()
		s.mu.Lock()
		all := strings.Join(s.alerts, "")
		s.alerts = nil
		s.mu.Unlock()
		expect.Equal(t, strings.Contains(all, "celsius=-12.5"), true, all)

		s.write("tanks,tank=north level=60")
		s.Hosts[0].AwaitLog("code=ALERT_FAILS")
		s.write("tanks,tank=north level=97")
		s.awaitPass()
		s.expectSubjects("raised: tank_full tank=north", "test: alerts from dnode 1")
		wait.Until(t, "the drop raises an alarm", func() bool { return slices.Contains(s.Column("SHOW ALARMS", "object"), "dropped alert") })
	})
}

// While the link is down, one bilge stays full, and others come and go.
func TestCombinedAlertBeginsWithActiveSeries(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		holds := func(high bool) (lines []string) {
			for i := range 20 {
				lines = append(lines, fmt.Sprintf("bilges,bilge=hold%d high=%t", i, high))
			}
			return lines
		}
		s.write(append(holds(false), s.ago(time.Hour, "bilges,bilge=aft high=true"), "bilges,bilge=engine high=false")...)
		s.create("bilge_high ON plant.bilges WHEN high")
		s.expectSubjects("raised: bilge_high bilge=aft (late)")

		s.respondWith(func(string) int { return http.StatusServiceUnavailable })
		for _, lines := range [][]string{{"bilges,bilge=engine high=true"}, holds(true), holds(false), holds(true), holds(false)} {
			s.write(lines...)
			s.awaitReplay()
		}
		s.respondWith(nil)
		s.awaitPass()

		// The holds may have been full when the message was made. The older start of aft has been reported already.
		s.mu.Lock()
		defer s.mu.Unlock()
		want := regexp.MustCompile(`^raised: bilge_high bilge=engine and \d+ more\n\nActive now:\n.* raised bilge=engine: high=true\n`)
		expect.Equal(t, want.MatchString(s.alerts[0]), true, s.alerts[0])
	})
}

func TestChatteringSeriesIsLimited(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.Exec("CREATE STABLE plant.motors (ts TIMESTAMP, trip BOOL) TAGS (hall INT)", "CREATE TABLE plant.boiler (ts TIMESTAMP, bar FLOAT)",
			"CREATE ALARM tripped ON plant.motors WHEN trip", "CREATE ALARM pressure ON plant.boiler WHEN bar > 9")
		for i := range 10 {
			s.Exec(fmt.Sprintf("INSERT INTO plant.loose USING plant.motors TAGS (1) VALUES (NOW, %t)", i%2 == 0))
			s.AwaitCells("SELECT COUNT(*) FROM alarm_log.history", fmt.Sprint(i+1))
		}

		s.Exec("INSERT INTO plant.boiler VALUES (NOW, 9.3)")
		s.awaitAlert("raised: pressure boiler", "bar=9.3\n")
		if n, all := s.matchingAlerts("loose"); n > 6 {
			t.Errorf("got %d alerts:\n%s", n, all)
		}

		// Another series does not wait, and takes the held alerts along.
		s.Exec("INSERT INTO plant.firm USING plant.motors TAGS (2) VALUES (NOW, true)")
		s.awaitAlert("raised: tripped firm, hall=2")
		s.awaitAlert("combines", "loose")
	})
}
