package hosttest

import (
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/emersion/go-smtp"

	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// reportAt returns the rule that mails a view of plant at the minute of due.
func reportAt(view string, due time.Time) notify.Rule {
	added := time.Now().Truncate(time.Minute).Unix()
	return notify.Rule{Report: notify.Report{Database: "plant", View: view, At: due.Format("15:04"), AddedAt: added, Delimiter: ","}}
}

var attachment = regexp.MustCompile(`(?s)Content-Disposition: attachment.*?\r\n\r\n([^=-]*)`)

// fileOf returns the attachment of a mail, or "".
func (s *site) fileOf(mail string) string {
	found := attachment.FindStringSubmatch(mail)
	if found == nil {
		return ""
	}
	content, err := base64.RawStdEncoding.DecodeString(found[1])
	vtest.Must(s.T, err)
	return string(content)
}

func TestReportIsSentOnce(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := startSite(t, 2, "timezone Asia/Kolkata")
		zone, err := time.LoadLocation("Asia/Kolkata")
		vtest.Must(t, err)
		s.Exec("CREATE TABLE plant.t (ts TIMESTAMP, kw DOUBLE, note VARCHAR(9))", "INSERT INTO plant.t VALUES ('2026-12-01 06:00', 1.5, '=1+1')",
			"CREATE VIEW plant.daily AS SELECT * FROM t")

		now := time.Now().In(zone)
		first, second := now.Add(time.Minute).Truncate(time.Minute), now.Add(3*time.Minute)
		german := reportAt("daily", first)
		german.Report.Delimiter, german.Report.DecimalComma, german.Report.Zone = ";", true, "UTC"
		s.setTargets(map[string]notify.Rule{"first": german, "second": reportAt("daily", second), "past": reportAt("daily", now.Add(-time.Hour))})

		mail := s.expectMails("first", "report: plant.daily "+first.Format(time.DateOnly))
		expect.Equal(t, time.Now().Before(first), false)
		expect.Equal(t, s.fileOf(mail), "\ufeffts;kw;note\n2026-12-01 00:30:00;1,5;'=1+1\n")
		s.expectText(mail, `filename="plant.daily-`+first.Format(time.DateOnly)+`.csv"`)
		s.expectMails("second")

		time.Sleep(5 * time.Second)
		s.restart(10 * time.Minute)
		mail = s.expectMails("second", "report: plant.daily "+second.Format(time.DateOnly)+" (late)")
		expect.Equal(t, s.fileOf(mail), "\ufeffts,kw,note\n2026-12-01 06:00:00,1.5,'=1+1\n")

		// Each host has then been the master.
		for _, h := range s.Hosts {
			time.Sleep(5 * time.Second)
			s.AwaitHealthy()
			h.Stop()
			time.Sleep(15 * time.Second)
			h.Start()
		}
		for _, name := range []string{"first", "second", "past"} {
			s.expectMails(name)
		}
	})
}

func TestFailedReportSendsItsError(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const password = "a long password"
		s := startSite(t, 1)
		s.Exec("CREATE DATABASE secret", "CREATE TABLE secret.pay (ts TIMESTAMP, v INT)", "INSERT INTO secret.pay VALUES (NOW, 1)",
			"CREATE TABLE plant.t (ts TIMESTAMP, v INT)", "INSERT INTO plant.t VALUES (NOW, 1)")
		for _, user := range []string{"eve", "bob"} {
			s.Exec("CREATE USER "+user+" PASS '"+password+"'", "GRANT ALL ON plant.* TO "+user)
		}
		var rows strings.Builder
		for i := range 600 {
			fmt.Fprintf(&rows, "(NOW - %ds, 1)", i+1)
		}
		s.Exec("INSERT INTO plant.t VALUES "+rows.String(),
			"CREATE VIEW plant.allowed OWNER eve AS SELECT COUNT(*) AS n FROM t",
			"CREATE VIEW plant.lent OWNER eve AS SELECT * FROM secret.pay",
			"CREATE VIEW plant.nested AS SELECT * FROM lent",
			"CREATE VIEW plant.shared OWNER bob AS SELECT * FROM allowed",
			"CREATE VIEW plant.fits AS SELECT REPEAT('x', 8700) AS x FROM t",
			"CREATE VIEW plant.large AS SELECT REPEAT('x', 8800) AS x FROM t",
			"CREATE VIEW plant.filtered AS SELECT * FROM t",
			"CREATE VIEW plant.hidden AS SELECT * FROM t", "CREATE VIEW plant.above AS SELECT * FROM hidden")
		s.write(time.Now(), "hidden v=0")
		s.mail.SetFilter(func(m string) *smtp.SMTPError {
			if strings.Contains(m, `filename="plant.filtered`) {
				return &smtp.SMTPError{Code: 554, EnhancedCode: smtp.EnhancedCode{5, 7, 1}, Message: "no attachments"}
			}
			return nil
		})

		now := time.Now().UTC()
		failures := map[string]string{
			"lent": "eve has no READ on secret.pay", "nested": "eve has no READ on secret.pay", "shared": "accounts bob and eve",
			"large": "exceed 5 MiB", "missing": "does not exist", "t": "does not exist",
			"hidden": "hides the view", "above": "hides the view",
		}
		rules := map[string]notify.Rule{"allowed": reportAt("allowed", now), "fits": reportAt("fits", now), "filtered": reportAt("filtered", now)}
		for view := range failures {
			rules[view] = reportAt(view, now)
		}
		s.setTargets(rules)

		day := " " + now.Format(time.DateOnly)
		for view, cause := range failures {
			mail := s.expectMails(view, "report: plant."+view+day+" (failed)")
			s.expectText(mail, cause)
			expect.Equal(t, s.fileOf(mail), "")
		}
		expect.Equal(t, s.fileOf(s.expectMails("allowed", "report: plant.allowed"+day)), "\ufeffn\n601\n")
		s.expectText(s.expectMails("fits", "report: plant.fits"+day), "Rows: 601.")
		s.expectMails("filtered", "report: plant.filtered (rejected by the mail server)")
	})
}
