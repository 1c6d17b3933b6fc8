package hosttest

import (
	"fmt"
	"mime"
	"net/mail"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/mailserver"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// A site has the database plant, and a mail server.
type site struct {
	*testhost.Cluster
	mail *mailserver.Server
	seen map[string]int // the number of mails of each recipient that a test has looked at
}

func startSite(t *testing.T, hosts int, config ...string) *site {
	s := &site{Cluster: testhost.New(t, hosts, config...).Start(), mail: mailserver.Start(t, "plain"), seen: map[string]int{}}
	s.Exec(fmt.Sprint("CREATE DATABASE plant REPLICA ", hosts))
	return s
}

// setTargets stores a mail target for each recipient. None gets the alarms about the cluster.
func (s *site) setTargets(rules map[string]notify.Rule) {
	var targets []notify.Target
	for name, rule := range rules {
		target := notify.Target{URL: "smtp://" + s.mail.Addr + "?tls=off&to=" + name + "@example.com", Rule: rule}
		if !rule.Selects() {
			target.Only = notify.ValueAlerts
		}
		vtest.Must(s.T, target.Check())
		targets = append(targets, target)
	}
	vtest.Must(s.T, testhost.DialSocket(s.T, s.Hosts[0]).SetSetting(s.T.Context(), conf.AlertTargets, notify.EncodeTargets(targets)))
}

// unseen returns the mails of a recipient that expectMails has not returned yet.
func (s *site) unseen(name string) []string {
	mails := slices.DeleteFunc(s.mail.Messages(), func(m string) bool { return !strings.Contains(m, "To: <"+name+"@") })
	return mails[s.seen[name]:]
}

// expectMails waits for the next mails of a recipient, checks their subjects and that there are no others, and returns their text.
func (s *site) expectMails(name string, subjects ...string) string {
	s.T.Helper()
	programs.AwaitSeen(s.T, fmt.Sprint(name, " has ", subjects), func() (bool, string) {
		return len(s.unseen(name)) >= len(subjects), strings.Join(s.unseen(name), "\n")
	})

	mails := s.unseen(name)
	s.seen[name] += len(mails)
	var got []string
	for _, text := range mails {
		m, err := mail.ReadMessage(strings.NewReader(text))
		vtest.Must(s.T, err)
		subject, err := new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
		vtest.Must(s.T, err)
		got = append(got, subject)
	}
	all := strings.Join(mails, "\n")
	expect.Equal(s.T, strings.Join(got, "; "), strings.Join(subjects, "; "), all)
	return all
}

func (s *site) expectText(text string, words ...string) {
	s.T.Helper()
	for _, w := range words {
		expect.Equal(s.T, strings.Contains(text, w), true, w, text)
	}
}

// write stores lines with the timestamp at.
func (s *site) write(at time.Time, lines ...string) {
	s.T.Helper()
	for i := range lines {
		lines[i] += fmt.Sprint(" ", at.UnixMilli())
	}
	s.Write("plant", lines...)
}

// restart stops all hosts, and starts them again after a pause.
func (s *site) restart(pause time.Duration) {
	for _, h := range s.Hosts {
		h.Stop()
	}
	time.Sleep(pause)
	for _, h := range s.Hosts {
		h.Start()
	}
	programs.AwaitServing(s.T, s.Hosts[0])
}
