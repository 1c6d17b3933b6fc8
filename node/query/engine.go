package query

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// Version is what SERVER_VERSION() says. Clients of this dialect look at its
// start to learn which generation they speak to.
const Version = "3.3.6.0-tarbitrator"

// Cluster is what the query layer asks of its host. *host.Host is one, but for
// Vnode, which knows what kind of shard the host was given.
type Cluster interface {
	// View is the newest metadata that this host has. It costs nothing.
	View() *mnode.View
	// Refresh is the metadata as of now, asked of the mnode's master.
	Refresh(ctx context.Context) (*mnode.View, error)
	// Overview is what is known about the state of the cluster. It never waits.
	Overview() host.Overview
	// Failovers are the changes of master, the newest first. It never waits.
	Failovers() []mnode.Failover
	// BalancePlan is what the mnode's master is going to move.
	BalancePlan(ctx context.Context) ([]mnode.PlanRow, error)
	// Alarms are those that hold now, the most urgent first. It never waits.
	Alarms() []alarm.Alarm
	// Vnode is this host's replica of a group, if it has one.
	Vnode(g id.Group) (*vnode.Vnode, bool)
	// UpToDate reports whether that replica has what was committed until about a
	// second ago. It never waits.
	UpToDate(g id.Group) bool
	// Forward runs a method on the host that leads a group. It waits for a
	// master until ctx ends. The body carries its own identity, so it may be
	// sent again when nobody knows whether it has run.
	Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)

	// What changes the metadata. Each waits until this host's own View holds
	// the change.
	Exec(ctx context.Context, c mnode.Command) error
	CreateDnode(ctx context.Context, endPoint, proof string) (id.Host, error)
	DropDnode(ctx context.Context, n id.Host) error
	RestoreDnode(ctx context.Context, n id.Host, proof string) error
	ChangeSecret(ctx context.Context) error
	Define(ctx context.Context, d mnode.Define) error
	CreateUser(ctx context.Context, name, password string, a mnode.Account) error
	AlterUser(ctx context.Context, name, password string, a mnode.Account) error // without a password: it stays
}

// Config holds what the query layer needs to know. Fixed after New.
type Config struct {
	MaxWait time.Duration  // for a master (maxRetryWaitTime); default 20 s
	Zone    *time.Location // of time literals without one (timezone); default the system's
	Boot    uint64         // of this process: with a count it names a statement (R46)
	Memory  int64          // bytes that all statements may take together (statementMemory); default 1 GiB
	// DatabaseDefaults apply to a CREATE DATABASE that does not give these options.
	DatabaseDefaults []sql.Setting
	// DropGrace is how long what is dropped can be undropped. Default: not at all.
	DropGrace time.Duration
	// GraceStart returns the time at which a grace period begins. It must not follow one
	// wrong clock. Default: time.Now.
	GraceStart func() time.Time
	// ClockExcess returns how far the clock is ahead of GraceStart while a jump is unconfirmed.
	// Default: zero.
	ClockExcess func() time.Duration
	// Pace waits until so many bytes of a backup may be read. Default: at once.
	Pace func(ctx context.Context, bytes int) error
	// Reserve is vnode.Config.ReserveCatalog for any vgroup. Default: no limit.
	Reserve func(g id.Group, bytes int64, allGroups bool) (release func(), err error)
	// Pipes answers the statements about streams. No default: they need it.
	Pipes Pipes
	// TrustClock carries out ALTER CLUSTER TRUST CLOCK. No default: that statement needs it.
	TrustClock func()
	// Variables are the configuration of this host, Shared those that must be
	// equal on all.
	Variables, Shared []conf.Variable
}

// Engine runs statements. It may be used by any number of goroutines.
type Engine struct {
	config  Config
	cluster Cluster
	log     *slog.Logger
	seq     atomic.Uint64
	inserts pool
	audit   auditLog
	asked   atomic.Int64 // when a refusal last asked for the newest rights
	memory  *memory.Budget
	relays  sync.Map // exports that other hosts read: the reader's random key to *relayed
	shapes  shapeCache

	statements *memory.Gate // in bytes; see reserve.go
	hashing    *memory.Gate // in passwords, each of which costs a core and 19 MiB
	transfers  *memory.Gate // in requests of backups, restores and summaries
	deliveries *memory.Gate // in requests of pipes, each of which decodes to at most 32 MiB
	lists      *memory.Gate // in requests; see AdmitList
	changing   *memory.Gate // in audited statements, so that no account fills the mnode's queue of definitions
	describing *memory.Gate // in statements that build the definition of a table, up to 2 MiB each
	compiling  *memory.Gate // in cores; see compileInTurn
	deletions  plannedDeletions
}

// New makes an engine.
func New(config Config, cluster Cluster, log *slog.Logger) *Engine {
	config.MaxWait = cmp.Or(config.MaxWait, 20*time.Second)
	config.Zone = cmp.Or(config.Zone, time.Local)
	if config.GraceStart == nil {
		config.GraceStart = time.Now
	}
	if config.ClockExcess == nil {
		config.ClockExcess = func() time.Duration { return 0 }
	}
	config.Memory = cmp.Or(config.Memory, 1<<30)
	return &Engine{
		config: config, cluster: cluster, log: log, audit: auditLog{log: log, refilled: map[string]time.Time{}},
		memory: memory.New(config.Memory), statements: memory.NewGate(config.Memory / 2), hashing: memory.NewGate(2), transfers: memory.NewGate(16),
		deliveries: memory.NewGate(16), lists: memory.NewGate(2), changing: memory.NewGate(64),
		describing: memory.NewGate(64), compiling: memory.NewGate(int64(max(2, runtime.GOMAXPROCS(0)))),
	}
}

// Run runs one statement of a client. It waits for masters as long as the
// configuration allows, and drops the statement when ctx ends.
func (e *Engine) Run(ctx context.Context, s Session, statement []byte) (*Result, error) {
	if len(s.Database) > sql.MaxDatabaseName {
		return nil, &sql.Error{Code: sql.CodeIdentifier, Text: fmt.Sprintf(
			"Invalid identifier name: the default database has %d bytes, at most %d", len(s.Database), sql.MaxDatabaseName)}
	}
	waiting, cancel := context.WithTimeoutCause(ctx, e.config.MaxWait, outcome.ErrWaited)
	defer cancel()
	leave, err := e.admit(waiting, s, statement)
	if err != nil {
		return nil, err
	}
	defer leave()
	text := string(statement)
	parsed, err := sql.Parse(text)
	if err != nil {
		return nil, err
	}
	s.Database = fold(s.Database)
	s.Zone = cmp.Or(s.Zone, e.config.Zone)
	switch parsed.(type) {
	case *sql.CreateDatabase, *sql.CreateTable, *sql.DropTable, *sql.Untrash, sql.Change:
		waiting, cancel = context.WithTimeoutCause(ctx, e.config.MaxWait+createGrace, outcome.ErrWaited)
		defer cancel()
	}
	err = e.routed(waiting, func() error { return e.Allow(waiting, s, parsed, parsed.Needs()...) })
	if err == nil && isAudited(parsed) && !e.userOf(s).Super {
		leave, err := enter(waiting, e.changing, s, 1, "changes of schemas or deletions")
		if err != nil {
			return nil, err
		}
		defer leave()
		release, err := e.awaitAudit(waiting, s, auditBytes(parsed.String(), uniqueNames(objectsOf(s, parsed))))
		if err != nil {
			return nil, err
		}
		defer release()
	}
	var result *Result
	if err == nil {
		result, err = e.runReserved(waiting, s, parsed, text)
	}
	e.auditStatement(s, parsed, err)
	if err != nil {
		if gone := ctx.Err(); gone != nil {
			return nil, gone // nobody waits for the answer any more
		}
		return nil, err
	}
	return result, nil
}

// fold gives a name from a path the form that it has in a statement.
func fold(name string) string {
	b := []byte(name)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] = c | 0x20
		}
	}
	return string(b)
}

// createGrace is how much longer statements may take for which the mnode's master
// itself waits, for new groups or for what all groups have to do: its answer says so.
const createGrace = 5 * time.Second

func (e *Engine) run(ctx context.Context, s Session, parsed sql.Statement, text string) (*Result, error) {
	moment := sql.Moment{Now: time.Now(), Zone: s.Zone}
	switch q := parsed.(type) {
	case *sql.Insert:
		return e.insert(ctx, s, q, moment)
	case *sql.Select:
		return e.query(ctx, s, q, moment, text)
	case *sql.Use:
		if _, ok := e.cluster.View().Database(q.Database); !ok {
			if _, err := e.database(ctx, q.Database); err != nil {
				return nil, err
			}
		}
		return &Result{}, nil
	case *sql.Show:
		return e.show(ctx, s, q, text)
	case *sql.Describe:
		return e.describe(ctx, s, q)
	case *sql.CreateTable, *sql.CreateChildTables, *sql.DropTable:
		return e.tables(ctx, s, parsed, moment, text)
	case *sql.Untrash:
		return &Result{}, e.untrash(ctx, s, *q)
	case sql.Change:
		return e.change(ctx, s, q.Changes(), &request{moment: moment, text: text, parsed: q})
	}
	return &Result{}, e.administer(ctx, s, parsed)
}

// next draws n numbers for statements and returns the first.
func (e *Engine) next(n int) vnode.StatementID {
	last := e.seq.Add(uint64(n))
	return vnode.StatementID{Boot: e.config.Boot, Seq: last - uint64(n) + 1}
}

// database finds a database. A name that this host does not know is believed
// to be wrong only after the mnode's master has been asked.
func (e *Engine) database(ctx context.Context, name string) (mnode.Database, error) {
	if name == "" {
		return mnode.Database{}, &sql.Error{Code: sql.CodeNoDatabase, Text: "Database not specified"}
	}
	db, ok := e.cluster.View().Database(name)
	if ok && db.Ready {
		return db, nil
	}
	if v, err := e.cluster.Refresh(ctx); err == nil {
		db, ok = v.Database(name)
	} else if !ok {
		return mnode.Database{}, err
	}
	switch {
	case !ok:
		return mnode.Database{}, &mnode.Error{Code: mnode.CodeNoDatabase, Text: "Database not exist: " + name}
	case len(db.Groups) == 0:
		return mnode.Database{}, &mnode.Error{Code: mnode.CodeCreating, Text: "Database in creating status: " + name}
	}
	return db, nil
}

// inDatabase is the name of the database that a table is in.
func inDatabase(s Session, t sql.TableName) string {
	return cmp.Or(t.Database, s.Database)
}

// forwardable reports whether the host that leads should be asked, also because
// it may know what became of the statement.
func forwardable(err error) bool {
	o := outcome.Of(err)
	return o == outcome.Elsewhere || o == outcome.Unknown
}

// SocketAddress is the Address of a client on the host's Unix socket.
const SocketAddress = "socket"

// Session is what a statement needs to know about who sent it. It lives as
// long as the statement.
type Session struct {
	User     string
	Address  string         // where the client is, for the log
	Database string         // for tables named without one; may not exist
	Zone     *time.Location // in which time literals without a zone are read; nil: the host's
	Token    bool           // the client has sent a token, and need not know the password
	Pipe     bool           // the sender is a pipe of another cluster, which may write into a read-only database
}

// account returns the name under which the session's resources are counted.
func (s Session) account() string {
	if s.Address == SocketAddress {
		return "" // an operator does not queue behind applications that log in as root
	}
	return s.User
}
