// Package senders records which clients write to which databases, and which of their samples are
// not stored. Package status decides what that means for the cluster's health.
//
// The host that receives a request records it in memory, in three places:
//
//   - The list of senders is for SHOW SENDERS. It is bounded, so it can forget a sender.
//   - The failed logins of unknown senders are listed too. They have a bound of their own, because
//     anybody can cause them.
//   - The totals of each database and its accounts are for alarms. No number of senders displaces
//     them. The hosts exchange and save them, so they outlive the process that recorded them.
//     The list takes the last writes from them as well.
//
// All ages are measured on the monotonic clock, except for the time between two runs of a host.
package senders

import (
	"container/list"
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/outcome"
)

const (
	// maxSenders bounds the list. Beyond it, the account with the most senders loses its least
	// recent one, so every account can keep an equal share.
	maxSenders = 4096
	// expiry is how long an idle sender stays listed. It outlasts a long weekend.
	expiry = 7 * 24 * time.Hour
	// unknownExpiry is the same for a client that has never logged in. A collector would have tried again by then.
	unknownExpiry = 24 * time.Hour
	// MaxReasonBytes bounds Sender.Reason.
	MaxReasonBytes = 500

	// Refusals count as discarded samples once a sender has had minRefusals over at least
	// minRefusalTime. A person who mistypes a statement corrects it sooner.
	minRefusals    = 10
	minRefusalTime = 30 * time.Second
)

// A Key identifies a sender. The database need not exist.
type Key struct{ Account, Address, Database string }

// Config connects a Table to its host.
type Config struct {
	// View returns the metadata. It must not block.
	View func() *meta.View
	// Hosts returns this host's ID and the other data hosts.
	Hosts func() (self id.Host, others map[id.Host]id.UUID)
	// Call invokes a method on another host.
	Call func(ctx context.Context, to id.UUID, method string, request []byte) ([]byte, error)

	// Only Run uses these.
	DataDir string
	Log     *slog.Logger
}

// A Table holds the records of one host. It is safe for concurrent use.
type Table struct {
	config   Config
	unsaved  atomic.Bool // the totals differ from the file
	rare     atomic.Bool // the difference includes an event after a long pause
	saveSoon loop.Waker

	mu struct {
		sync.Mutex
		senders     map[Key]*entry
		accounts    map[string]*list.List // of *entry, the most recent first; no list is empty
		unknown     map[string][]*entry   // failed logins by account, the most recent last
		databases   map[string]*totals    // with the keys of status.Overview.Arrivals
		outdated    bool                  // see status.Arrival.Outdated
		reconnectBy time.Time             // until when the collectors may still be returning from this host's outage
	}
}

// entry is the state of one sender.
type entry struct {
	key      Key
	element  *list.Element
	seen     time.Time
	stored   meter
	paced    meter // the microseconds that the stored rows would have taken at the sender's ceiling
	telegraf Telegraf
	rejected int64
	changed  int64 // stored values that it has replaced
	failed   time.Time
	reason   string

	// The current series of refusals. A pause of status.ArrivalWindow ends it.
	refusals                  int
	firstRefusal, lastRefusal time.Time
}

// totals is the state of one database.
type totals struct {
	since              time.Time // when this host began to watch it
	stored             meter     // through this host
	remoteRate         float64   // rows per second through the other hosts
	written, discarded time.Time // the last times on any host
	accounts           map[string]*accountTotals
}

// New returns an empty Table. The caller must call Run, and serve MethodTotals and MethodList.
func New(c Config) *Table {
	t := &Table{config: c, saveSoon: loop.NewWaker()}
	t.mu.senders = map[Key]*entry{}
	t.mu.accounts = map[string]*list.List{}
	t.mu.unknown = map[string][]*entry{}
	t.mu.databases = map[string]*totals{}
	return t
}

// Stored records durable rows. It allocates nothing for a listed sender.
func (t *Table) Stored(k Key, rows int64) {
	if rows == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	e := t.touchLocked(k, now)
	e.stored.add(now, rows)
	d := t.totalsLocked(k.Database, now)
	d.stored.add(now, rows)
	a := d.account(k.Account)
	d.written = now
	t.recordEvent(&a.written, now)
	if a.addAddress(e.key.Address, now) {
		t.saveSoon.Wake()
	}
}

// Changed records that rows, which were also passed to Stored, have replaced stored values.
func (t *Table) Changed(k Key, values int64) {
	if values == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.touchLocked(k, time.Now()).changed += values
}

// Paced records that rows, which were also passed to Stored, came from a sender with a ceiling: the
// rows a second that it can write while a host is dead. The ceiling must be positive.
func (t *Table) Paced(k Key, rows, ceiling int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.mu.senders[k]; e != nil {
		e.paced.add(time.Now(), rows*time.Second.Microseconds()/ceiling)
	}
}

// Telegraf describes a Telegraf that has a file from tnode collector add. It is zero for other senders.
type Telegraf struct {
	Version string `json:",omitzero"` // that is running
	MQTTFor string `json:",omitzero"` // the version for which its input for MQTT was made, "no", or empty for a file that does not say
}

// Identified records what a listed sender says about itself.
func (t *Table) Identified(k Key, telegraf Telegraf) {
	const maxBytes = 24
	telegraf = Telegraf{printable.Truncate(telegraf.Version, maxBytes), printable.Truncate(telegraf.MQTTFor, maxBytes)}
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.mu.senders[k]; e != nil && e.telegraf != telegraf {
		e.telegraf = Telegraf{strings.Clone(telegraf.Version), strings.Clone(telegraf.MQTTFor)}
	}
}

// BufferFull records a collector's report that its buffer is nearly full, and that it has dropped
// so many metrics since it started. It ignores a database that the account cannot see.
func (t *Table) BufferFull(k Key, dropped int64) {
	if t.visibleDatabase(k) == "" {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	a := t.totalsLocked(k.Database, now).account(k.Account)
	a.dropped = dropped
	t.recordEvent(&a.bufferFull, now)
}

// Discarded records samples that are not stored, and that the sender will not send again.
func (t *Table) Discarded(k Key, samples int64, reason string) {
	if samples > 0 {
		t.fail(k, samples, reason, func(*entry, time.Time) bool { return true })
	}
}

// Refused records a request that cannot succeed as it is, but whose sender may correct it. It
// counts as one rejected sample.
func (t *Table) Refused(k Key, reason string) { t.fail(k, 1, reason, (*entry).addRefusal) }

// Deferred records a request that has failed for now, and that the sender should repeat.
func (t *Table) Deferred(k Key, reason string) {
	t.fail(k, 0, reason, func(*entry, time.Time) bool { return false })
}

// Failed records the error of a request whose sender receives error codes, as in SQL.
func (t *Table) Failed(k Key, err error) {
	if outcome.Of(err) == outcome.Refused {
		t.Refused(k, err.Error())
	} else {
		t.Deferred(k, err.Error())
	}
}

// fail records a failure. discards runs under the lock, and reports whether samples are lost.
func (t *Table) fail(k Key, samples int64, reason string, discards func(*entry, time.Time) bool) {
	if sql.CheckDatabaseName(k.Database) != nil {
		k.Database = "" // it could have any length
	}
	reason = boundReason(reason)
	database := t.visibleDatabase(k)
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	e := t.touchLocked(k, now)
	e.rejected += samples
	e.failed, e.reason = now, reason
	if discards(e, now) {
		d := t.totalsLocked(database, now)
		a := d.account(k.Account)
		d.discarded = now
		a.reason = "from " + k.Address + ": " + reason
		t.recordEvent(&a.discarded, now)
	}
}

func boundReason(reason string) string {
	return strings.Clone(printable.Line(reason, MaxReasonBytes-len("...")))
}

// visibleDatabase returns k.Database, or "" if it is missing or hidden from the account. An
// account can therefore neither raise an alarm for another's database, nor learn that it exists.
func (t *Table) visibleDatabase(k Key) string {
	view := t.config.View()
	account, _ := view.User(k.Account)
	if _, exists := view.Database(k.Database); exists && account.MaySee(k.Database, "", "") {
		return k.Database
	}
	return ""
}

// addRefusal counts a refusal, and reports whether the sender evidently does not react to them.
func (e *entry) addRefusal(now time.Time) bool {
	if e.refusals == 0 || now.Sub(e.lastRefusal) > status.ArrivalWindow {
		e.refusals, e.firstRefusal = 0, now
	}
	e.refusals++
	e.lastRefusal = now
	return e.refusals >= minRefusals && now.Sub(e.firstRefusal) >= minRefusalTime
}

// touchLocked finds or adds a sender, and makes it the most recent one of its account.
func (t *Table) touchLocked(k Key, now time.Time) *entry {
	if e := t.mu.senders[k]; e != nil {
		e.seen = now
		t.mu.accounts[k.Account].MoveToFront(e.element)
		return e
	}
	if len(t.mu.senders) == maxSenders {
		t.evictLocked()
	}
	// The strings may be parts of a large request.
	e := &entry{key: Key{strings.Clone(k.Account), strings.Clone(k.Address), strings.Clone(k.Database)}, seen: now}
	if t.mu.accounts[k.Account] == nil {
		t.mu.accounts[e.key.Account] = list.New()
	}
	e.element = t.mu.accounts[k.Account].PushFront(e)
	t.mu.senders[e.key] = e
	return e
}

// evictLocked removes the least recent sender of the account that has the most.
func (t *Table) evictLocked() {
	var largest *list.List
	for _, l := range t.mu.accounts {
		if largest == nil || l.Len() > largest.Len() {
			largest = l
		}
	}
	t.removeLocked(leastRecent(largest))
}

func leastRecent(l *list.List) *entry {
	e, _ := l.Back().Value.(*entry)
	return e
}

func (t *Table) removeLocked(e *entry) {
	delete(t.mu.senders, e.key)
	l := t.mu.accounts[e.key.Account]
	l.Remove(e.element)
	if l.Len() == 0 {
		delete(t.mu.accounts, e.key.Account)
	}
}

func (t *Table) totalsLocked(database string, now time.Time) *totals {
	d := t.mu.databases[database]
	if d == nil {
		d = &totals{since: now, accounts: map[string]*accountTotals{}}
		t.mu.databases[strings.Clone(database)] = d
	}
	return d
}

// A rate is the mean over the last rateWindow. A new sender's first batch is spread over minRateTime,
// a common flush interval of collectors.
const (
	rateWindow  = time.Minute
	minRateTime = 10 * time.Second
	slotLength  = 5 * time.Second
	windowSlots = int(rateWindow / slotLength)
)

// A meter measures a rate of rows. It counts them in slots of time, because a decaying average would
// still show a part of a burst minutes later. The zero value is ready to use.
type meter struct {
	first, last time.Time
	rows        [windowSlots + 1]int64 // a ring that ends with the slot of last; slot 0 begins at first
}

func (m *meter) slot(at time.Time) int { return int(at.Sub(m.first) / slotLength) }

func (m *meter) add(now time.Time, rows int64) {
	if m.first.IsZero() {
		m.first, m.last = now, now
	}

	current := m.slot(now)
	for s := max(m.slot(m.last)+1, current-windowSlots); s <= current; s++ {
		m.rows[s%len(m.rows)] = 0
	}
	m.rows[current%len(m.rows)] += rows
	m.last = now
}

func (m *meter) perSecond(now time.Time) float64 {
	if m.first.IsZero() {
		return 0
	}

	// The window begins within the oldest slot, so only the rest of that slot counts.
	age := now.Sub(m.first)
	oldest := m.slot(now) - windowSlots
	sum := 0.0
	for s := max(oldest, 0); s <= m.slot(m.last); s++ {
		rows := float64(m.rows[s%len(m.rows)])
		if s == oldest {
			rows *= 1 - float64(age%slotLength)/float64(slotLength)
		}
		sum += rows
	}
	return sum / min(max(age, minRateTime), rateWindow).Seconds()
}
