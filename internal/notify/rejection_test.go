package notify

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/emersion/go-smtp"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/mailserver"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// A bench steps the courier of a leader, whose target is a real receiver. The receiver fails each message that contains
// one of some words.
type bench struct {
	*courier
	t       *testing.T
	active  []alarm.Alarm
	waiting []ValueAlert

	mu       sync.Mutex
	words    []string
	quota    int // if positive, it fails everything after this many messages
	requests int
	subjects []string // of the accepted messages
}

// newBench starts a webhook for a reply such as "HTTP 400", and a mail server for one such as "SMTP 550 5.7.1".
func newBench(t *testing.T, reply string, words ...string) *bench {
	b := &bench{t: t, words: words}
	var code int
	var status smtp.EnhancedCode
	if n, _ := fmt.Sscanf(reply, "SMTP %d %d.%d.%d", &code, &status[0], &status[1], &status[2]); n > 0 {
		server := mailserver.Start(t, "plain")
		server.SetFilter(func(mail string) *smtp.SMTPError {
			_, subject, _ := strings.Cut(mail, "Subject: ")
			if subject, _, _ = strings.Cut(subject, "\r"); b.accepts(subject, mail) {
				return nil
			}
			return &smtp.SMTPError{Code: code, EnhancedCode: status, Message: "no"}
		})
		b.start("smtp://" + server.Addr + "?to=ops@example.com&tls=off")
		return b
	}

	fmt.Sscanf(reply, "HTTP %d", &code)
	server := httptest.NewServer(b.webhook(code))
	t.Cleanup(server.Close)
	b.start(server.URL)
	return b
}

func (b *bench) webhook(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var m map[string]any
		if json.NewDecoder(r.Body).Decode(&m) == nil && !b.accepts(fmt.Sprint(m["subject"]), fmt.Sprint(m)) {
			w.WriteHeader(status)
		}
	}
}

func (b *bench) accepts(subject, content string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.requests++
	if slices.ContainsFunc(b.words, func(w string) bool { return strings.Contains(content, w) }) {
		return false
	}
	b.subjects = append(b.subjects, subject)
	b.quota--
	if b.quota == 0 {
		b.words = []string{""}
	}
	return true
}

func (b *bench) repair() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.words = nil
}

// start replaces the courier, as a restart or a failover does.
func (b *bench) start(url string) {
	n := &Notifier{
		Dir: b.t.TempDir(), Log: slog.New(slog.DiscardHandler), Outbox: b.next,
		Targets: func() ([]Target, error) { return []Target{{URL: url}}, nil },
		Duty:    func() Duty { return Duty{Self: "dnode 1", Leader: "dnode 1"} },
	}
	n.Alarms = func() []alarm.Alarm {
		active := slices.Clone(b.active)
		for _, f := range n.Findings("dnode 1") {
			active = append(active, alarm.Alarm{Finding: f, Level: alarm.Warning})
		}
		return active
	}
	b.courier = newCourier(n, Target{URL: url})
	b.responsibleSince = time.Now().Add(-takeoverDelay)
	n.state.Store(&roster{couriers: []*courier{b.courier}})
}

// next is an Outbox.
func (b *bench) next(_ context.Context, _ string, except []string) (*ValueAlert, error) {
	i := slices.IndexFunc(b.waiting, func(a ValueAlert) bool { return !slices.Contains(except, a.Alarm) })
	if i < 0 {
		return nil, nil
	}
	a := b.waiting[i]
	a.Confirm = func(context.Context) error {
		b.waiting = slices.Delete(b.waiting, i, i+1)
		return nil
	}
	return &a, nil
}

func (b *bench) queue(state, name, series string) {
	b.waiting = append(b.waiting, ValueAlert{Alarm: name, State: state, Object: series, Lines: []string{series}, Trend: "http://a/" + series})
}

func (b *bench) raise(code alarm.Code, object string) {
	b.active = append(b.active, alarm.Alarm{Finding: alarm.Finding{Code: code, Object: object}, Level: code.Level()})
}

// step does what is due, as a round of courier.run does.
func (b *bench) step() {
	for b.sendPending(b.t.Context()) {
	}
	b.checkPath(b.t.Context())
}

// stepLater does what is due after the longest backoff.
func (b *bench) stepLater() {
	b.retryAt(time.Now())
	b.step()
}

// expect checks the subjects since its last call, and the objects of the findings.
func (b *bench) expect(findings string, subjects ...string) {
	b.t.Helper()
	var objects []string
	for _, f := range b.n.Findings("dnode 1") {
		objects = append(objects, f.Object)
	}
	expect.Equal(b.t, strings.Join(objects, "; "), findings)

	b.mu.Lock()
	defer b.mu.Unlock()
	expect.Equal(b.t, strings.Join(b.subjects, "; "), strings.Join(subjects, "; "))
	b.subjects = nil
}

var (
	contentReplies  = []string{"HTTP 400", "HTTP 413", "HTTP 422", "SMTP 550 5.7.1", "SMTP 552 5.3.4", "SMTP 554 5.6.0"}
	receiverReplies = []string{
		"HTTP 401", "HTTP 403", "HTTP 404", "HTTP 500", "HTTP 503",
		"SMTP 451 4.7.1", "SMTP 530 5.7.0", "SMTP 550 5.1.1", "SMTP 552 5.2.2", "SMTP 550 5.4.5",
	}
)

func forReplies(t *testing.T, replies []string, test func(t *testing.T, reply string)) {
	for _, reply := range replies {
		t.Run(reply, func(t *testing.T) { test(t, reply) })
	}
}

func TestRejectedAlertIsSentInShortForm(t *testing.T) {
	forReplies(t, contentReplies, func(t *testing.T, reply string) {
		b := newBench(t, reply, "casino")
		b.raise(alarm.NoData, "database casino")
		b.queue("raised", "too_warm", "room=casino")
		b.queue("cleared", "too_warm", "room=1")
		b.step()
		b.expect("", "raised: NO_DATA (warning, details omitted)", "raised: too_warm (value, details omitted)", "cleared: too_warm room=1")
	})
}

func TestRejectedAlertIsDroppedOnceAnotherArrives(t *testing.T) {
	const check, report = "test: alerts from dnode 1", "raised: ALERT_FAILS dropped alert (warning)"
	forReplies(t, contentReplies, func(t *testing.T, reply string) {
		b := newBench(t, reply, "raised: too_warm", "raised: NO_DATA")
		b.queue("raised", "too_warm", "room=1")
		b.queue("cleared", "too_warm", "room=1")
		b.step()
		b.stepLater()
		b.start(b.target.URL)
		b.step()
		b.expect("dnode 1")

		b.queue("raised", "tank_full", "tank=1")
		b.step()
		b.expect(droppedAlert, "raised: tank_full tank=1", check, report, "cleared: too_warm room=1")

		_, err := b.n.Test(t.Context(), nil)
		vtest.Must(t, err)
		b.expect("", "test: alerts from dnode 1")

		// The same holds for an alarm of the cluster.
		b.start(b.target.URL)
		b.raise(alarm.NoData, "database a")
		b.step()
		b.expect("dnode 1")
		b.raise(alarm.DiskFull, "dnode 1")
		b.step()
		b.stepLater()
		b.expect(droppedAlert, "raised: DISK_FULL dnode 1 (critical)", check, report)

		b.droppedAt = b.droppedAt.Add(-dropReportTime)
		b.expect("")
	})
}

// Some servers give the reply of a filter when their quota is used up.
func TestQuotaDropsNothing(t *testing.T) {
	b := newBench(t, "SMTP 554 5.2.0", "")
	for _, name := range []string{"a", "b", "c"} {
		b.queue("raised", name, "tank=1")
	}
	b.step()

	for _, name := range []string{"a", "b"} {
		b.mu.Lock()
		b.words, b.quota = nil, 1
		b.mu.Unlock()
		b.stepLater()
		b.stepLater()
		b.expect("dnode 1", "raised: "+name+" tank=1")
	}
	b.repair()
	b.stepLater()
	b.expect("", "raised: c tank=1")
}

func TestReceiverThatFailsEverythingLosesNothing(t *testing.T) {
	forReplies(t, slices.Concat(contentReplies, receiverReplies), func(t *testing.T, reply string) {
		b := newBench(t, reply, "")
		b.raise(alarm.DiskFull, "dnode 1")
		b.queue("raised", "too_warm", "room=1")
		b.queue("raised", "tank_full", "tank=1")
		b.queue("cleared", "too_warm", "room=1")
		for range 5 {
			b.stepLater()
		}
		b.expect("dnode 1")

		b.repair()
		b.stepLater()
		b.expect("", "raised: DISK_FULL dnode 1 (critical)", "raised: too_warm room=1", "cleared: too_warm room=1", "raised: tank_full tank=1")
	})
}

// A reply that does not blame the content may still be caused by it. The alert then waits, and only its own alarm with it.
func TestFailingAlertHoldsUpOnlyItsAlarm(t *testing.T) {
	forReplies(t, receiverReplies, func(t *testing.T, reply string) {
		b := newBench(t, reply, "raised: too_warm")
		b.queue("raised", "too_warm", "room=1")
		b.queue("cleared", "too_warm", "room=1")
		b.queue("raised", "tank_full", "tank=1")
		b.step()
		b.expect("dnode 1")
		expect.Equal(t, b.requests, 1, "a failing receiver gets a pause")

		b.stepLater()
		b.stepLater()
		b.expect("dnode 1", "raised: tank_full tank=1")

		b.repair()
		b.stepLater()
		b.expect("", "raised: too_warm room=1", "cleared: too_warm room=1")
	})
}

// However long a server was unreachable, the alarm ends within seconds of its return.
func TestFailureEndsSoonAfterOutage(t *testing.T) {
	for _, alarmLasts := range []bool{false, true} {
		b := &bench{t: t}
		server := httptest.NewUnstartedServer(b.webhook(0))
		address := server.Listener.Addr().String()
		server.Listener.Close()
		b.start("http://" + address)
		b.nextCheck = time.Now().Add(probeInterval)

		b.raise(alarm.DiskFull, "dnode 1")
		for range 10 {
			b.stepLater()
			expect.Equal(t, time.Until(b.nextCheck) <= reconnectInterval, true, time.Until(b.nextCheck))
			b.nextCheck = time.Time{}
		}
		b.expect("dnode 1")

		var err error
		server.Listener, err = net.Listen("tcp", address)
		vtest.Must(t, err)
		server.Start()
		t.Cleanup(server.Close)
		if !alarmLasts {
			b.active = nil
			b.step()
			b.expect("", "test: alerts from dnode 1 are delivered again")
			continue
		}
		b.step()
		expect.Equal(t, len(b.clusterLedger.Next(time.Now().Add(settleTime), b.active)), 1, "the retry is due")
	}
}

// A loose cable does not cause a message for each flap. A server that has refused one must still accept another.
func TestFlapsAreReportedHourly(t *testing.T) {
	const again = "test: alerts from dnode 1 are delivered again"
	b := newBench(t, "HTTP 503")
	recoverFrom := func(err error) {
		b.afterSend(t.Context(), "", err)
		b.expect("dnode 1")
		b.step()
	}
	cableOut := &net.OpError{Op: "dial", Err: syscall.ENETUNREACH}

	recoverFrom(cableOut)
	b.expect("", again)
	for range 3 {
		recoverFrom(cableOut)
		b.expect("")
	}

	b.recoveredAt = b.recoveredAt.Add(-recoveryPause)
	recoverFrom(cableOut)
	b.expect("", again)
	recoverFrom(requireSuccess(http.StatusServiceUnavailable))
	b.expect("", again)
}

// An arbitrator that was cut off reports its failure on its return, as a host does.
func TestBriefFailureOfArbitratorIsNotSent(t *testing.T) {
	b := newBench(t, "HTTP 400")
	b.raise(alarm.AlertFails, Arbitrator)
	b.active[0].Since = time.Now()
	expect.Equal(t, len(b.clusterAlarms(b.n.Duty(), b.active)), 0)

	b.active[0].Since = time.Now().Add(-failureDelay)
	b.step()
	b.expect("", "raised: ALERT_FAILS arbitrator (warning)")

	// A new leader has not known the alarm for long, but must not send its end.
	b.active[0].Since = time.Now()
	expect.Equal(t, len(b.clusterAlarms(b.n.Duty(), b.active)), 1)
}

// A host that was cut off reports its failure on its return, seconds before it ends.
func TestBriefFailureOfOtherHostIsNotSent(t *testing.T) {
	b := newBench(t, "HTTP 400")
	b.raise(alarm.AlertFails, "dnode 2")
	b.active[0].Since = time.Now()
	expect.Equal(t, len(b.localAlarms(b.n.Duty(), b.active)), 0)

	b.active[0].Since = time.Now().Add(-failureDelay)
	b.step()
	b.expect("", "raised: ALERT_FAILS dnode 2 (warning)")
}

// After an outage of the network, one target works again a few seconds before the other.
func TestCommonFailureOfTargetsIsNotSent(t *testing.T) {
	b := newBench(t, "HTTP 503", "")
	other := newCourier(b.n, Target{URL: "http://other"})
	other.recordDelivery("", errNoResponse)
	b.n.state.Store(&roster{couriers: []*courier{b.courier, other}})
	b.queue("raised", "tank_full", "tank=1")
	b.recordDelivery("", errNoResponse)
	b.step()

	b.repair()
	b.stepLater()
	b.expect("dnode 1", "raised: tank_full tank=1")

	b.unreachableAt = b.unreachableAt.Add(-failureDelay)
	b.step()
	b.expect("dnode 1", "raised: ALERT_FAILS dnode 1 (warning)")
}

func TestChatTextFitsItsLimit(t *testing.T) {
	for _, unit := range []string{"x", "冷", "🧊", "&"} {
		for _, n := range []int{10, 60, 5000} {
			long := strings.Repeat(unit, n)
			a := &ValueAlert{Alarm: "too_warm", State: "raised", Object: long, Trend: "http://a/?" + long}
			for i := range 40 {
				a.Lines = append(a.Lines, fmt.Sprintf("freezer%d %s celsius=-12.5", i, strings.Repeat(unit, min(n, 60))))
			}
			finding := alarm.Finding{Code: alarm.PipeStopped, Object: long, Description: long, Action: "restart " + long}
			from := Duty{Self: "dnode 1", ClusterName: "plant", HelpURL: "http://a/"}

			values := chatText(valueMessage(a, from))
			cluster := chatText(newMessage([]alarm.Change{{Alarm: alarm.Alarm{Finding: finding}, Raised: true}}, from))
			for text, want := range map[string]string{values: "\nfreezer0 ", cluster: "\nAction: restart "} {
				fits := len(text) < 2000 && utf8.ValidString(text)
				if !fits || !strings.Contains(text, want) || !strings.HasPrefix(text, "[plant] raised: ") {
					t.Errorf("%d times %s give %d bytes:\n%s", n, unit, len(text), text)
				}
			}
			expect.Equal(t, strings.Count(values, "\nfreezer") <= strings.Count(values, "celsius=-12.5\n"), true, values)
		}
	}
}

func TestPastTripsAreMarked(t *testing.T) {
	m := valueMessage(&ValueAlert{Alarm: "too_warm", State: "raised", Past: true}, Duty{})
	for _, m := range []message{m, m.short()} {
		asJSON, _ := json.Marshal(m)
		expect.Equal(t, strings.Contains(string(asJSON), `"past":true`), true, string(asJSON))
	}
	expect.Equal(t, m.short().Subject, "raised: too_warm (late report of past trips, details omitted)")
}
