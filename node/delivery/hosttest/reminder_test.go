package hosttest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/emersion/go-smtp"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

const createCold = "CREATE ALARM cold_store ON plant.stores WHEN temp > 6"

func TestRouting(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.setTargets(map[string]notify.Rule{"cold": {Alarms: "Cold_*"}, "tanks": {Alarms: "pump,tank_ful?"}, "boss": {After: time.Hour}})
		s.write(time.Now(), "stores,store=a temp=9", "tanks,tank=n level=99")
		s.Exec(createCold, "CREATE ALARM tank_full ON plant.tanks WHEN level > 90")
		warning := s.Column("CREATE ALARM tank_high ON plant.tanks WHEN level > 80", "warning")
		s.expectText(fmt.Sprint(warning), "no target", "tank_high")
		expect.Equal(t, fmt.Sprint(s.Column("SHOW ALARM RULES", "targets")), "[1 1 0]")

		s.expectText(s.expectMails("cold", "raised: cold_store store=a"), "Acknowledge: http://"+s.Hosts[0].HTTP+"/#alarms\r\n")
		s.expectMails("tanks", "raised: tank_full tank=n")

		// Only those who rely on an alarm hear that it fails.
		s.Exec("DROP STABLE plant.stores")
		s.expectMails("cold", "gone: cold_store store=a")
		s.expectMails("cold", "raised: VALUE_ALARM_FAILING alarm cold_store (warning)")
		s.expectMails("tanks")
		s.expectMails("boss")
	})
}

func TestRemindersEndWithTheirTrip(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.setTargets(map[string]notify.Rule{"plain": {}, "shift": {Repeat: 30 * time.Second}, "boss": {After: 45 * time.Second}})
		s.write(time.Now(), "stores,store=a temp=4", "stores,store=b temp=4")
		s.Exec(createCold)

		tripped := time.Now()
		s.write(tripped, "stores,store=a temp=9", "stores,store=b temp=9")
		const raised = "raised: cold_store store=b and 1 more" // in the order of the child tables
		s.expectMails("shift", raised)
		s.expectMails("shift", "reminder: cold_store store=a and 1 more")
		expect.Equal(t, time.Since(tripped) >= 30*time.Second, true)
		s.expectMails("boss")

		s.Exec("ACK ALARM cold_store WHERE store = 'a'")
		s.expectMails("boss", "reminder: cold_store store=b")
		expect.Equal(t, time.Since(tripped) >= 45*time.Second, true)
		s.expectMails("shift", "reminder: cold_store store=b")

		s.Exec(`ACK ALARM cold_store WHERE store = 'b' COMMENT 'door\r\nBcc: x@example.com'`)
		s.expectText(s.expectMails("boss", "acknowledged: cold_store store=b"), "ACK ALARM by root: door  Bcc: x@example.com")
		s.restart(time.Minute)
		time.Sleep(20 * time.Second)
		s.expectMails("shift")
		s.expectMails("boss")
		s.expectMails("plain", raised)

		// The next trip has reminders again.
		s.write(time.Now().Add(-time.Second), "stores,store=b temp=4")
		s.expectMails("shift", "cleared: cold_store store=b")
		s.write(time.Now(), "stores,store=b temp=9")
		s.expectMails("shift", "raised: cold_store store=b")
		s.expectMails("shift", "reminder: cold_store store=b")
		s.expectMails("boss", "reminder: cold_store store=b")
		s.write(time.Now(), "stores,store=b temp=4")
		s.expectText(s.expectMails("boss", "cleared: cold_store store=b"), "temp=4", "still raised: 1")
	})
}

// The mail server is down from before the reminder until after the acknowledgement.
func TestNoReminderFollowsAck(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.setTargets(map[string]notify.Rule{"boss": {After: 10 * time.Second}})
		s.mail.SetFilter(func(string) *smtp.SMTPError { return &smtp.SMTPError{Code: 451, Message: "try later"} })
		s.write(time.Now(), "stores,store=a temp=9")
		s.Exec(createCold)
		s.Hosts[0].AwaitLog("alert not sent")

		s.Exec("ACK ALARM cold_store")
		s.mail.SetFilter(nil)
		s.expectMails("boss", "acknowledged: cold_store store=a")
	})
}

func TestStormMakesOneMessage(t *testing.T) {
	series := 10_000
	if testing.Short() {
		series = 100
	}
	all := fmt.Sprintf("cold_store store=00000 and %d more", series-1)

	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.setTargets(map[string]notify.Rule{"boss": {After: 10 * time.Second, Repeat: time.Hour}})
		s.write(time.Now(), "stores,store=00000 temp=4")
		s.Exec(createCold)
		for part := range 2 {
			var lines []string
			for i := range series / 2 {
				lines = append(lines, fmt.Sprintf("stores,store=%05d temp=9", part*series/2+i))
			}
			time.Sleep(time.Second)
			s.write(time.Now(), lines...)
		}
		s.expectText(s.expectMails("boss", "reminder: "+all), fmt.Sprintf("and %d more series", series-20))

		acknowledged, err := s.Client.Exec(t.Context(), "ACK ALARM cold_store WHERE store <> ''")
		vtest.Must(t, err)
		expect.Equal(t, int(acknowledged), series)
		s.expectMails("boss", "acknowledged: "+all)
	})
}

// A collector that has buffered its rows delivers a trip that began before the last reminder.
func TestEscalationOfLateTrip(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.setTargets(map[string]notify.Rule{"boss": {After: 10 * time.Second, Repeat: time.Hour}})
		s.write(time.Now(), "stores,store=a temp=4", "stores,store=b temp=4")
		s.Exec(createCold)
		time.Sleep(time.Second)
		tripped := time.Now()
		s.write(tripped, "stores,store=a temp=9")
		s.expectMails("boss", "reminder: cold_store store=a")

		s.write(tripped.Add(time.Second), "stores,store=b temp=9")
		s.expectMails("boss", "reminder: cold_store store=a and 1 more")

		s.Exec("DROP ALARM cold_store", "CREATE ALARM cold_store ON plant.stores WHEN temp > 60")
		s.expectMails("boss", "dropped: cold_store store=a and 1 more")
	})
}

// A later fault does not wait for the long time between reminders.
func TestEscalationOfAnotherSeries(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		s.setTargets(map[string]notify.Rule{"boss": {After: 10 * time.Second, Repeat: time.Hour}})
		s.write(time.Now(), "stores,store=a temp=9")
		s.Exec(createCold)
		s.expectMails("boss", "reminder: cold_store store=a")
		s.write(time.Now(), "stores,store=b temp=9")
		s.expectMails("boss", "reminder: cold_store store=a and 1 more")
		time.Sleep(20 * time.Second)
		s.Exec("DROP ALARM cold_store")
		s.expectMails("boss", "dropped: cold_store store=a and 1 more")
	})
}

func TestLateRowsAndAcknowledgements(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 1)
		began := time.Now()
		ago := func(minutes time.Duration) time.Time { return began.Add(-minutes * time.Minute) }
		s.write(ago(60), "stores,store=earlier temp=9", "stores,store=later temp=9", "stores,store=again temp=9")
		s.write(ago(50), "stores,store=later temp=9")
		s.Exec(createCold + " SINCE '" + ago(120).Format(time.RFC3339) + "'")
		s.AwaitCells("SELECT COUNT(*) FROM alarm_log.history", "3")
		s.Exec("ACK ALARM cold_store COMMENT 'seen'", "ACK ALARM cold_store COMMENT 'seen'")
		s.CheckCells("SELECT COUNT(*) FROM alarm_log.history WHERE state = 'acknowledged'", "3")

		// Two starts are shifted. The third series has had another trip since before the acknowledgement.
		s.write(ago(70), "stores,store=earlier temp=9")
		s.write(ago(60), "stores,store=later temp=4")
		s.write(ago(40), "stores,store=again temp=4")
		s.write(ago(30), "stores,store=again temp=9")
		s.AwaitCells("SELECT state, COUNT(*) FROM alarm_log.history WHERE state IN ('raised', 'withdrawn') GROUP BY state ORDER BY state",
			"raised 4 withdrawn 2")
		expect.Equal(t, fmt.Sprintf("%q", s.Column("SHOW VALUE ALARMS", "series")), `["store=again" "store=later" "store=earlier"]`)
		expect.Equal(t, fmt.Sprintf("%q", s.Column("SHOW VALUE ALARMS", "ack")), `["" "ACK ALARM by root: seen" "ACK ALARM by root: seen"]`)
	})
}

func TestWhoMayAcknowledge(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const password, ack = "a long password", "ACK ALARM cold_store"
		s := startSite(t, 1)
		s.write(time.Now(), "stores,store=a temp=9", "tanks level=1")
		s.Exec(createCold, "CREATE USER anna PASS '"+password+"'", "ALTER DATABASE plant READONLY 1")
		s.AwaitCells("SELECT COUNT(*) FROM alarm_log.history", "1")

		anna := s.As("anna", password)
		for grant, may := range map[string]bool{
			"READ ON *.*": false, "WRITE ON plant.*": false, "ACK ON plant.tanks": false,
			"ACK ON plant.stores": true, "READ, ACK ON plant.*": true, "ALL ON plant.*": true,
		} {
			s.Exec("REVOKE ALL ON *.* FROM anna", "GRANT "+grant+" TO anna")
			if !may {
				testhost.CheckRejected(t, anna, ack, errcode.Denied, "GRANT ACK ON plant.stores TO anna")
			} else if _, err := anna.Exec(t.Context(), ack+" WHERE store = 'a'"); err != nil {
				t.Errorf("%s: %v", grant, err)
			}
		}
		s.CheckCells("SELECT reading FROM alarm_log.history WHERE state = 'acknowledged'", "ACK ALARM by anna")

		s.Exec(ack + " COMMENT '" + strings.Repeat("x", 400) + "'")
		testhost.CheckRejected(t, s.Client, ack+" COMMENT '"+strings.Repeat("x", 401)+"'", errcode.Invalid, "at most 400")
		testhost.CheckRejected(t, s.Client, ack+" WHERE temp > 1", errcode.Invalid, "is a field")
		testhost.CheckRejected(t, s.Client, "ACK ALARM other", errcode.Invalid, "no alarm has this name")
	})
}
