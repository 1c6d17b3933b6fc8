package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// lookEvery is how often a host looks for what is wrong.
const lookEvery = time.Second

// alarms looks for what is wrong, logs each alarm when it is raised and when it
// is cleared, and keeps what holds now for whoever asks. What is wrong, others
// know (look); for how long makes it an alarm, alarm.Board does.
type alarms struct {
	look     func() ([]alarm.Finding, consensus.Mode)
	election time.Duration // how long one may take
	log      *slog.Logger
	now      atomic.Pointer[outlook]
}

// outlook is what a host knew at its last look. It is replaced, never changed.
type outlook struct {
	alarms []alarm.Alarm // the most urgent first
	// mode is how safe the data is, and since when; known from the start of
	// this process on.
	mode  consensus.Mode
	since time.Time
}

// Alarms returns the alarms that hold now, the most urgent first.
func (a *alarms) Alarms() []alarm.Alarm { return a.outlook().alarms }

func (a *alarms) outlook() outlook {
	if o := a.now.Load(); o != nil {
		return *o
	}
	return outlook{}
}

// run looks until ctx ends.
func (a *alarms) run(ctx context.Context) error {
	board := alarm.Board{Election: a.election}
	for range loop.NowAndEvery(ctx, lookEvery) {
		now := time.Now()
		found, mode := a.look()
		for _, c := range board.Step(now, found) {
			a.say(now, c)
		}
		next := &outlook{alarms: board.Raised(), mode: mode, since: now}
		if was := a.now.Load(); was != nil && was.mode == mode {
			next.since = was.since
		}
		a.now.Store(next)
	}
	return nil
}

func (a *alarms) say(now time.Time, c alarm.Change) {
	if !c.Raised {
		a.log.Info("alarm cleared", "code", c.Code, "object", c.Object, "took", now.Sub(c.Since).Round(time.Second))
		return
	}
	log := a.log.Info
	switch c.Level {
	case alarm.Critical:
		log = a.log.Error
	case alarm.Warning:
		log = a.log.Warn
	}
	log("alarm raised", "code", c.Code, "object", c.Object, "what", c.What, "next", c.Next)
}

// collect writes the alarms as metrics.
func (a *alarms) collect(t *api.MetricText) {
	list := a.Alarms()
	t.Family("tnode_alarm", "gauge", "1 for each alarm that holds; docs/operate/alerts.md explains the codes.")
	count := map[alarm.Level]int{}
	for _, x := range list {
		count[x.Level]++
		t.Sample(1, "code", string(x.Code), "level", x.Level.String(), "object", x.Object)
	}
	t.Family("tnode_alarms", "gauge", "Alarms that hold, by level.")
	for _, level := range []alarm.Level{alarm.Critical, alarm.Warning, alarm.Notice} {
		t.Sample(float64(count[level]), "level", level.String())
	}
}

// findings is what this host finds now: the cluster's troubles as it knows
// them. An old copy knows only that it is one, and so does a host that was dropped.
func (n *Node) findings() ([]alarm.Finding, consensus.Mode) {
	switch r := n.host.Readiness(); r.State {
	case host.OldCopy:
		return []alarm.Finding{{Code: alarm.OldCopy, Object: n.name(), What: r.What, Next: r.Next}}, consensus.ModeUnknown
	case host.Dropped:
		return []alarm.Finding{{Code: alarm.HostRemoved, Object: n.name(), What: r.What, Next: "do as that says: until then this host serves nobody"}}, consensus.ModeUnknown
	}
	o := n.host.Overview()
	return append(o.Findings(), backupFindings(o.View.Databases, n.config.BackupMaxAge, time.Now())...), o.Mode()
}

// duty says who tells people of alarms. An old copy knows of no master.
func (n *Node) duty() host.Duty {
	if n.isOldCopy() {
		return host.Duty{Self: n.host.Dnode()}
	}
	return n.host.Duty()
}

// ownFindings is what only this host can see. Its report tells the others.
func (n *Node) ownFindings() []alarm.Finding {
	found := slices.Concat(n.space.findings(n.name()), n.damageFindings(), n.guard.findings(n.name()), n.teller.findings(n.name()), n.streams.Outlook().Findings)
	found = append(found, quotaFindings(n.name(), n.limits, n.catalog.used(), n.vnodeCount())...)
	if late := n.lateDrops.Load(); late != nil {
		found = append(found, *late...)
	}
	if n.certificates != nil {
		found = append(found, n.certificates.Findings(n.name())...)
	}
	if n.groups.DiskHung() > 0 {
		found = append(found, alarm.Finding{
			Code: alarm.DiskHung, Object: n.name(), What: "its disk does not answer: the log of " + n.config.DataDir + " can't be synced",
			Next: "look at dmesg and at the storage behind it; if it never answers and the other host is well, kill this one: the other serves on",
		})
	}
	if n.groups.WitnessTooFar() {
		found = append(found, alarm.Finding{
			Code: alarm.ArbitratorFar, Object: "arbitrator",
			What: "its answers take more than a second to " + n.name() + ": it can't be counted on there when the other host dies",
			Next: "look at the network between them, and at the load of the arbitrator's machine; or run tarbitrator on a nearer one",
		})
	}
	return found
}

// name is this host in alarms.
func (n *Node) name() string {
	if d := n.host.Dnode(); d != 0 {
		return name(d)
	}
	return "this host"
}

// settled is how long this host must have been the mnode master before it tells
// people anything: until then its picture of the others is not complete, and the
// master before it may still be telling.
const settled = 5 * time.Second

// teller has people told of alarms, by the operator's own program (alertCommand). The
// mnode master tells. Without one, each host tells that there is none.
//
// What people know goes with the master's answers to reports, so the next master tells
// what is new only. The last word of a master that dies within a statusInterval of
// having told it is told again, and none is lost: alarm.Ledger owes what was not told.
type teller struct {
	command alertCommand // empty: nobody is told
	log     *slog.Logger
	alarms  func() []alarm.Alarm
	duty    func() host.Duty

	said    atomic.Pointer[[]alarm.Told] // of the ledger, for the other hosts
	trouble atomic.Pointer[string]       // why nobody can be told; nil: nothing is wrong

	// ---- owned by run ----
	ledger  alarm.Ledger // what the master tells
	alone   alarm.Ledger // what this host tells while there is none
	master  time.Time    // since when this host is it; zero: it is not
	adopted time.Time    // Duty.ToldAt of what the ledger has taken last
}

// Told is what this host has told as the master.
func (t *teller) Told() []alarm.Told {
	if said := t.said.Load(); said != nil {
		return *said
	}
	return nil
}

// run tells until ctx ends.
func (t *teller) run(ctx context.Context) error {
	for range loop.NowAndEvery(ctx, lookEvery) {
		for t.look(ctx) && ctx.Err() == nil { // what took long is out of date: look again
		}
	}
	return nil
}

// look tells the most urgent of what is due, and reports whether there was anything.
func (t *teller) look(ctx context.Context) bool {
	now, duty, list := time.Now(), t.duty(), t.alarms()
	switch leads := duty.Master != 0 && duty.Master == duty.Self; {
	case leads && t.master.IsZero():
		t.master = now
	case !leads:
		t.master = time.Time{}
	}
	if duty.Told != nil && duty.ToldAt.After(t.adopted) { // also if that master has died since the last look
		t.ledger.Adopt(duty.Told)
		t.adopted = duty.ToldAt
	}
	busy := false
	if t.command != "" {
		if !t.master.IsZero() && now.Sub(t.master) >= settled {
			busy = t.tell(ctx, &t.ledger, slices.DeleteFunc(slices.Clone(list), func(a alarm.Alarm) bool {
				return a.Code == alarm.AlertFails && a.Object == name(duty.Self) // once it can be told it is over
			}))
		}
		busy = t.tell(ctx, &t.alone, slices.DeleteFunc(slices.Clone(list), func(a alarm.Alarm) bool {
			return duty.Master != 0 || a.Code != alarm.NoMaster && a.Code != alarm.CutOff && a.Code != alarm.OldCopy
		})) || busy
		t.check()
	}
	said := t.ledger.Told()
	t.said.Store(&said)
	return busy
}

// tell tells the most urgent that a ledger owes.
func (t *teller) tell(ctx context.Context, l *alarm.Ledger, raised []alarm.Alarm) bool {
	next := l.Next(time.Now(), raised)
	if len(next) == 0 {
		return false
	}
	output, err := t.command.run(ctx, next, t.duty().Self)
	switch {
	case ctx.Err() != nil: // this host stops; the next master tells it
	case err != nil:
		l.Failed(time.Now(), next)
		if t.trouble.Load() == nil {
			why := err.Error()
			t.trouble.Store(&why)
			t.log.Error("nobody was told of an alarm: alertCommand failed, and is tried again", "command", t.command, "code", next[0].Code, "err", err, "output", output)
		}
	default:
		l.Done(next)
		t.log.Info("people were told", "code", next[0].Code, "object", objects(next), "raised", next[0].Raised)
	}
	return true
}

// check notes whether people can be told: on every host, before it has to.
func (t *teller) check() {
	if err := unix.Access(string(t.command), unix.X_OK); err != nil {
		why := "can't be run: " + err.Error()
		if was := t.trouble.Swap(&why); was == nil {
			t.log.Error("nobody will be told of alarms: alertCommand can't be run", "command", t.command, "err", err)
		}
		return
	}
	if !t.ledger.Owes() && !t.alone.Owes() && t.trouble.Swap(nil) != nil {
		t.log.Info("no alarm waits for alertCommand any more", "command", t.command)
	}
}

// findings is what keeps a host of this name from telling anybody.
func (t *teller) findings(host string) []alarm.Finding {
	why := t.trouble.Load()
	if why == nil {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.AlertFails, Object: host, What: "nobody is told of alarms by this host: alertCommand " + string(t.command) + " " + *why,
		Next: "look at the log of that host, and run the program by hand as the user of tnode",
	}}
}

// alertCommand is the path of a program that tells people of an alarm. It is run
// without a shell and without arguments: what there is to say is in its environment
// and, as text for people, on its standard input. docs/operate/alerts.md has the
// names, which scripts rely on.
type alertCommand string

const (
	// tellWithin is how long the program may take: a mail server may be slow.
	tellWithin = 30 * time.Second
	// tellObjects is how many objects one message lists.
	tellObjects = 20
	// tellText is how long each text may be: what a program can be given has a limit.
	tellText = 4 << 10
	// tellOutput is how much of what the program prints is logged if it fails.
	tellOutput = 1 << 10
)

// message is what the program gets.
type message struct {
	State   string    `json:"state"` // raised or cleared
	Code    string    `json:"code"`
	Object  string    `json:"object"`
	Level   string    `json:"level"`
	Since   time.Time `json:"since"`
	Text    string    `json:"text"`
	Next    string    `json:"next"`
	From    string    `json:"from"` // the host that tells it
	Subject string    `json:"subject"`
}

func newMessage(changes []alarm.Change, from id.Host) message {
	c := changes[0]
	m := message{
		State: "cleared", Code: string(c.Code), Object: plain(objects(changes)), Level: c.Level.String(), Since: c.Since.UTC().Truncate(time.Second),
		Text: "it is over", Next: "nothing", From: name(from),
	}
	if c.Raised {
		m.State, m.Text, m.Next = "raised", plain(c.What), plain(c.Next)
	}
	m.Subject = fmt.Sprintf("%s: %s %s (%s)", m.State, m.Code, m.Object, m.Level)
	return m
}

// plain is a text in one line, so that nothing in it is taken for a line of a mail's
// head: some names come from other machines.
func plain(s string) string {
	s = printable.Replace(s, ' ')
	return strings.ToValidUTF8(s[:min(len(s), tellText)], "")
}

// objects names what the alarms are about.
func objects(changes []alarm.Change) string {
	var names []string
	for i, c := range changes {
		if i == tellObjects {
			names = append(names, fmt.Sprintf("and %d more", len(changes)-i))
			break
		}
		names = append(names, c.Object)
	}
	return strings.Join(names, ", ")
}

// environment is that of this process, but for what is between it and systemd.
func (m message) environment() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "NOTIFY_SOCKET=") || strings.HasPrefix(v, "WATCHDOG_") || strings.HasPrefix(v, "LISTEN_")
	})
	asJSON, _ := json.Marshal(m) // texts and a time: it can't fail
	return append(env, "ALERT_STATE="+m.State, "ALERT_CODE="+m.Code, "ALERT_OBJECT="+m.Object, "ALERT_LEVEL="+m.Level,
		"ALERT_SINCE="+m.Since.Format(time.RFC3339), "ALERT_TEXT="+m.Text, "ALERT_NEXT="+m.Next, "ALERT_FROM="+m.From,
		"ALERT_SUBJECT="+m.Subject, "ALERT_JSON="+string(asJSON))
}

// String is the message for people.
func (m message) String() string {
	return fmt.Sprintf("%s\n\n%s\nWhat to do: %s\n\nSince %s. Told by %s.\n", m.Subject, m.Text, m.Next, m.Since.Format(time.RFC3339), m.From)
}

// run tells people of changes in the same words. If that fails it returns what the
// program has printed. The program and all that it has started end with ctx, and when
// their time is up.
func (c alertCommand) run(ctx context.Context, changes []alarm.Change, from id.Host) (output string, err error) {
	return c.say(ctx, newMessage(changes, from), tellWithin)
}

func (c alertCommand) say(ctx context.Context, m message, within time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	var output tail
	cmd := exec.CommandContext(ctx, string(c))
	cmd.Env, cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = m.environment(), "/", strings.NewReader(m.String()), &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // for what still holds its output
	err := cmd.Run()
	switch {
	case errors.Is(err, exec.ErrWaitDelay): // it has ended well and left something running
		err = nil
	case ctx.Err() != nil:
		err = fmt.Errorf("has not ended within %v", within)
	case err != nil:
		err = fmt.Errorf("failed: %w", err)
	}
	return strings.TrimSpace(string(output)), err
}

// tail keeps the end of what is written to it.
type tail []byte

func (t *tail) Write(b []byte) (int, error) {
	*t = append(*t, b...)
	if over := len(*t) - tellOutput; over > 0 {
		*t = bytes.Clone((*t)[over:])
	}
	return len(b), nil
}
