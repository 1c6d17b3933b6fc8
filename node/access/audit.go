package access

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file writes the audit log: one record for each change other than an INSERT of values or the
// creation of child tables, and one for each denied request. Some repetitions are omitted (see auditLog). To
// keep an account from flooding the log, its changes are delayed and its refusals are capped.
// Root is never delayed. auditLog.mu guards all state.

// The messages of the audit log. See docs/reference/security.md.
const (
	msgChanged    = "client change applied"
	msgRefused    = "permission denied"
	msgSuppressed = "too many denied requests: further ones of this account are not logged this minute"
)

const (
	auditWindow    = time.Minute
	maxAuditKeys   = 4096 // remembered within a window; more only cause repeated lines
	maxRefusals    = 100  // lines for one account within a window
	maxAuditedText = 4000 // bytes of a statement in a line
	maxAuditedName = 300  // bytes of any other field; every valid name fits
	objectsPerLine = 50
)

// An account may log auditBurstBytes of changes at once, and then auditBytesPerSecond.
// Beyond that its changes wait, so that it cannot quickly push older records out of the log.
const (
	auditBurstBytes     = 16 << 20
	auditBytesPerSecond = 32 << 10
	auditLineBytes      = 200 // of a line, without its statement and objects
)

// auditLog records changes and refusals with their user and address. It is safe for concurrent use.
//
// The changed objects have a field of their own, because the statement may be truncated. A repeated
// refusal is logged once in each window, and so is a change that is idempotent.
type auditLog struct {
	log *slog.Logger

	mu          sync.Mutex
	windowStart time.Time                    // start of the current window
	changes     map[string]lastChange        // by name of the changed object, such as a table
	keys        int                          // keys added to any lastChange.clients in this window; at most maxAuditKeys
	refusals    map[string]map[auditKey]bool // the requests denied in this window, by account
	buckets     map[string]rate.Bucket       // the rate limit of each account; idle ones are removed
}

// lastChange is the last idempotent statement about an object, and the clients that have sent it.
type lastChange struct {
	statement [sha256.Size]byte
	clients   map[auditKey]bool
}

// auditKey is a digest of a client and its request.
type auditKey [sha256.Size]byte

func keyOfRequest(s Session, request string) auditKey {
	return sha256.Sum256([]byte(strings.Join([]string{s.User, s.Address, s.Database, request}, "\x00")))
}

// advanceLocked starts a new window if the current one has ended.
func (a *auditLog) advanceLocked() {
	if a.changes == nil || time.Since(a.windowStart) >= auditWindow {
		a.windowStart = time.Now()
		a.changes = map[string]lastChange{}
		a.refusals = map[string]map[auditKey]bool{}
		a.keys = 0
		maps.DeleteFunc(a.buckets, func(_ string, b rate.Bucket) bool { return b.Debt(a.windowStart) == 0 })
	}
}

// charge counts bytes of log output against an account. A negative number is a refund. It returns
// how long the account must wait to be within its rate.
func (a *auditLog) charge(user string, bytes int) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	now, bucket := time.Now(), a.buckets[user]
	bucket.Take(now, time.Duration(bytes)*time.Second/auditBytesPerSecond)
	a.buckets[user] = bucket
	return bucket.Debt(now) - auditBurstBytes/auditBytesPerSecond*time.Second
}

// auditBytes returns the size of the lines of a change.
func auditBytes(statement string, objects []string) int {
	lines := 1 + len(objects)/objectsPerLine
	return lines*auditLineBytes + len(strconv.Quote(shorten(statement, maxAuditedText))) + len(strconv.Quote(strings.Join(objects, ",")))
}

// uniqueNames returns each object once, sorted and with a bounded length.
func uniqueNames(objects []string) (list []string) {
	for _, name := range objects {
		list = append(list, shorten(name, maxAuditedName))
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// logChange logs a statement that has changed the given objects.
//
// Applications often send CREATE TABLE IF NOT EXISTS before every write, so an idempotent statement
// is logged once for each client and window. It is logged again after another change of the same
// objects, or after any change that is not idempotent, because it may then have an effect.
func (a *auditLog) logChange(s Session, statement string, objects []string, idempotent bool) {
	key, digest := keyOfRequest(s, statement), sha256.Sum256([]byte(statement))
	objects = uniqueNames(objects)
	object := shorten(cmp.Or(strings.Join(objects, ","), statement), maxAuditedName)

	a.mu.Lock()
	a.advanceLocked()
	if !idempotent || a.keys >= maxAuditKeys {
		clear(a.changes)
		a.keys = 0
	}
	last := a.changes[object]
	if last.statement != digest {
		last = lastChange{digest, map[auditKey]bool{}}
		a.changes[object] = last
	}
	repeated := last.clients[key]
	if !repeated {
		last.clients[key] = true
		a.keys++
	}
	a.mu.Unlock()

	if repeated {
		return
	}

	// The account pays for the log output, so that one client cannot flood the audit log.
	a.charge(s.User, auditBytes(statement, objects))
	log := a.log.With("user", s.User, "from", s.Address, "statement", shorten(statement, maxAuditedText))
	if len(objects) == 0 {
		log.Info(msgChanged)
	}
	for chunk := range slices.Chunk(objects, objectsPerLine) {
		log.Info(msgChanged, "objects", strings.Join(chunk, ","))
		// The first line has the statement. The following lines repeat only its beginning.
		log = a.log.With("user", s.User, "from", s.Address, "statement", shorten(statement, 20))
	}
}

// logRefusal logs a request that was denied. reason names the missing right.
func (a *auditLog) logRefusal(s Session, request, reason string) {
	key := keyOfRequest(s, request)
	a.mu.Lock()
	a.advanceLocked()
	if a.refusals[s.User] == nil {
		a.refusals[s.User] = map[auditKey]bool{}
	}
	seen := a.refusals[s.User]
	count, repeated := len(seen), seen[key]
	if count <= maxRefusals {
		seen[key] = true
	}
	a.mu.Unlock()
	switch {
	case repeated:
	case count < maxRefusals:
		a.log.Warn(msgRefused, "user", s.User, "from", s.Address, "statement", shorten(request, maxAuditedName),
			"in_database", shorten(s.Database, sql.MaxDatabaseName), "reason", shorten(reason, maxAuditedName))
	case count == maxRefusals:
		a.log.Warn(msgSuppressed, "user", s.User, "from", s.Address)
	}
}

// auditRefusal logs err if it is a refusal for lack of a right. An INSERT or SELECT is logged
// as its tables, because its text differs with every row.
func (c *Controller) auditRefusal(s Session, description fmt.Stringer, needs []sql.Permission, err error) {
	refusal, ok := errors.AsType[*denial](err)
	if !ok {
		return
	}
	reason := refusal.reason
	switch description.(type) {
	case *sql.Insert:
		c.audit.logRefusal(s, "INSERT INTO "+objectNames(s, needs), reason)
	case *sql.InsertSelect:
		c.audit.logRefusal(s, "INSERT INTO "+objectNames(s, needs[:1])+" SELECT FROM "+objectNames(s, needs[1:]), reason)
	case *sql.Select, *sql.Explain:
		c.audit.logRefusal(s, "SELECT FROM "+objectNames(s, needs), reason)
	default:
		c.audit.logRefusal(s, description.String(), reason)
	}
}

// AuditChange logs a change that a client made through an endpoint other than SQL.
// action names the endpoint and the operation.
func (c *Controller) AuditChange(s Session, action string, objects ...string) {
	c.audit.logChange(s, action, objects, false)
}

// AuditRepeatedChange is like AuditChange for an operation that consists of many requests. It
// omits repetitions, as for an idempotent statement.
func (c *Controller) AuditRepeatedChange(s Session, action string) {
	c.audit.logChange(s, action, nil, true)
}

// AuditStatement logs a statement that has ended with err, if it may have changed something.
func (c *Controller) AuditStatement(s Session, q sql.Statement, err error) {
	p := sql.PropertiesOf(q)
	if p.Effect != sql.Audited {
		return
	}
	if err == nil || mayHaveChanged(p.Atomicity, err) {
		c.audit.logChange(s, q.String(), objectsOf(s, q), p.Idempotent) // String hides passwords
	}
}

// mayHaveChanged reports whether a failed statement may still have had an effect.
func mayHaveChanged(a sql.Atomicity, err error) bool {
	if outcome.MayHaveTakenEffect(err) {
		return true
	}
	switch code := outcome.Coded(err).Code; a {
	case sql.Deferred:
		return code == errcode.Conflict
	case sql.Killable:
		return code == errcode.Conflict || code == errcode.Killed
	case sql.Stepwise:
		return code != errcode.Denied
	}
	return false
}

// objectsOf returns the tables that a statement changes. The statements about other objects
// name them in their first words.
func objectsOf(s Session, q sql.Statement) (objects []string) {
	switch q := q.(type) {
	case sql.Change:
		return []string{objectName(s, q.Target())}
	case *sql.InsertSelect:
		return []string{objectName(s, q.Table)}
	case *sql.Undelete:
		return []string{objectName(s, q.Table)}
	case *sql.CreateStream:
		return []string{objectName(s, q.Query.From.Table), objectName(s, q.Target)}
	case *sql.CreateAlarm:
		return []string{objectName(s, q.Table)}
	case *sql.CreateView:
		return []string{objectName(s, q.View)}
	case *sql.DropView:
		return []string{objectName(s, q.View)}
	case *sql.UndropOrPurge:
		return []string{objectName(s, q.Object)}
	case *sql.ExtendStables:
		for _, step := range q.Steps {
			objects = append(objects, objectsOf(s, step)...)
		}
	}
	for _, t := range sql.TableNames(q) {
		objects = append(objects, objectName(s, *t))
	}
	return objects
}

// objectNames returns the objects of the permissions, separated by commas.
func objectNames(s Session, needs []sql.Permission) string {
	names := make([]string, len(needs))
	for i, n := range needs {
		names[i] = objectName(s, n.On)
	}
	return strings.Join(uniqueNames(names), ", ")
}

// objectName returns the qualified name of a table, or the database if t names no table.
func objectName(s Session, t sql.TableName) string {
	t.Database = shorten(s.DatabaseOf(t), sql.MaxDatabaseName)
	if t.Name == "" {
		return t.Database
	}
	return t.String()
}

// shorten truncates s to maxBytes at a character boundary, and appends "..." if it did.
func shorten(s string, maxBytes int) string {
	if len(s) <= maxBytes {
		return s
	}
	return printable.Truncate(s, maxBytes) + "..."
}
