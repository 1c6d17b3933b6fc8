package query

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/disk"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/limits/attempt"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query/show"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file defines the Engine, of which a host has one, and the path that every statement takes:
// Run admits it (reserve.go), parses it, authorizes it, dispatches it by type (run) and writes its
// audit record, unless it was not admitted.
//
// The Engine has no lock of its own. Each mutable field synchronizes itself, and the
// state of a statement is not shared with other statements. Handlers lists the entry points for
// requests from other hosts.

// Cluster is the query layer's interface to its host. *host.Host implements all methods
// except Vnode, which depends on the host's concrete shard type.
type Cluster interface {
	route.Cluster
	show.Cluster

	// These methods change the metadata. Each waits until this host's View includes
	// the change.
	Exec(ctx context.Context, c command.Command) error
	CreateDnode(ctx context.Context, endPoint, proof string) (id.Host, error)
	DropDnode(ctx context.Context, n id.Host) error
	RestoreDnode(ctx context.Context, n id.Host, proof string) error
	ChangeSecret(ctx context.Context) error
	Define(ctx context.Context, d command.Define) error
	CreateUser(ctx context.Context, name, password string, a command.Account) error
	AlterUser(ctx context.Context, name, password string, a command.Account) error // an empty password leaves it unchanged
}

// Config configures an Engine. It is immutable after New.
type Config struct {
	MaxWait time.Duration  // how long to wait for a leader (maxRetryWaitTime); default 20 s
	Zone    *time.Location // for time literals without a zone (timezone); default time.Local
	Boot    uint64         // id of this process, the first half of a statement id (R46 in docs/internals/quorum.md)
	Memory  int64          // memory budget of all statements in bytes (statementMemory); default 1 GiB
	// LocalAdmission limits CREATE DNODE and RESTORE DNODE to the Unix socket (remoteAdmission 0).
	LocalAdmission bool
	// Timeout ends a query (queryTimeout), and SlowQuery logs it. Zero disables each.
	Timeout, SlowQuery time.Duration
	// PageBytes and PageDuration bound one page from a vgroup. Tests lower them; default 4 MiB and 1 s.
	PageBytes    int
	PageDuration time.Duration
	// DatabaseDefaults returns the options for a CREATE DATABASE that omits them. Default: none.
	DatabaseDefaults func() []sql.Setting
	// DropGrace is how long a dropped database or table can be undropped. Default: zero.
	DropGrace time.Duration
	// GraceClock returns the last trusted time, at which a grace period starts, and how far the clock
	// is ahead of it while a jump is unconfirmed. The default is no jump and time.Now.
	GraceClock func() (jump time.Duration, start hlc.Timestamp)
	// Reserve sets aside catalog memory for tables in vgroup g, or in all vgroups of its database,
	// until release is called. Default: no limit.
	Reserve func(g id.Group, bytes int64, allGroups bool) (release func(), err error)
	// Pipes serves the statements about replication streams. It has no default.
	Pipes Pipes
	// Attempts records the work on definitions that have a job ID. It has no default.
	Attempts *attempt.Tracker
	// TrustClock implements ALTER CLUSTER TRUST CLOCK. It has no default.
	TrustClock func() error
	// AlterSetting implements ALTER CLUSTER SET. It has no default.
	AlterSetting func(ctx context.Context, name, value string) error
	// DateMetadata marks the answer to a request that accepts stale reads, if the metadata has no master. Default: nothing.
	DateMetadata func(ctx context.Context)
	// DiskUsage returns the last measurement of this host's disk, or nil. Default: always nil.
	DiskUsage func() *disk.Usage
	// Variables returns this host's settings, and ClusterVariables those of the cluster. Default: none.
	Variables, ClusterVariables func() []conf.Variable
}

// WithDefaults returns c with the defaults of its limits and its zone. The Services need the same values.
func (c Config) WithDefaults() Config {
	c.MaxWait = cmp.Or(c.MaxWait, 20*time.Second)
	c.Zone = cmp.Or(c.Zone, time.Local)
	c.Memory = cmp.Or(c.Memory, 1<<30)
	c.PageBytes = cmp.Or(c.PageBytes, route.MaxPageBytes)
	c.PageDuration = cmp.Or(c.PageDuration, maxPageDuration)
	if c.DatabaseDefaults == nil {
		c.DatabaseDefaults = func() []sql.Setting { return nil }
	}
	if c.DateMetadata == nil {
		c.DateMetadata = func(context.Context) {}
	}
	if c.Variables == nil {
		c.Variables = func() []conf.Variable { return nil }
		c.ClusterVariables = c.Variables
	}
	return c
}

// Services are the components that an Engine shares with the other endpoints of its host. All are required.
type Services struct {
	Router     *route.Router
	Access     *access.Controller
	Writer     *ingest.Writer
	Senders    *senders.Table
	Memory     *memory.Budget // of Config.Memory bytes
	Statements *memory.Gate   // bytes of memory for parsing statements
}

// Engine executes statements. It is safe for concurrent use.
type Engine struct {
	config  Config
	cluster Cluster
	log     *slog.Logger
	router  *route.Router
	access  *access.Controller
	writer  *ingest.Writer
	lister  *show.Lister
	memory  *memory.Budget // for the data that statements read and return
	cpu     *cpu.Scheduler

	// Each gate limits one kind of concurrent work.
	statements *memory.Gate // bytes of memory for parsing statements
	hashing    *memory.Gate // password hashes, each of which costs a core and 19 MiB
	describing *memory.Gate // statements that build the definition of a table, up to 2 MiB each
	listing    *memory.Gate // SHOW SENDERS and SHOW STREAMS, up to 2 MiB for each host
	forwarding *memory.Gate // requests of queries to other hosts

	queries     *queryRegistry
	deletePlans deletePlanCache

	// These are immutable once the Engine is in use (handlers.go).
	handlers     map[statementKind]handler
	partHandlers map[statementKind]partHandler
	changeLog    ChangeLog // may be nil
}

// New returns an Engine. It fills in the defaults of config.
func New(config Config, cluster Cluster, s Services, log *slog.Logger) *Engine {
	config = config.WithDefaults()
	if config.GraceClock == nil {
		config.GraceClock = func() (time.Duration, hlc.Timestamp) { return 0, hlc.At(time.Now()) }
	}
	if config.DiskUsage == nil {
		config.DiskUsage = func() *disk.Usage { return nil }
	}
	e := &Engine{
		config: config, cluster: cluster, log: log,
		router: s.Router, access: s.Access, writer: s.Writer,
		memory: s.Memory, statements: s.Statements,
		hashing:    memory.NewGate(2),
		describing: memory.NewGate(64),
		listing:    memory.NewGate(4),
		forwarding: memory.NewGate(maxForwardedReads),
		cpu:        cpu.NewScheduler(runtime.GOMAXPROCS(0) - 1), // one thread stays free for Raft and writes

		handlers:     map[statementKind]handler{},
		partHandlers: map[statementKind]partHandler{},
	}
	e.lister = show.New(show.Config{
		Cluster: cluster, Router: s.Router, Access: s.Access, Pipes: config.Pipes, Senders: s.Senders,
		Listing: e.listing, DiskUsage: config.DiskUsage, Log: log,
	})
	e.queries = &queryRegistry{config: &e.config, log: log, queries: map[uint64]*runningQuery{}}
	return e
}

// Handlers returns the handlers for RPCs from other hosts, by method name: those of the Engine, and
// those of its writer and router.
func (e *Engine) Handlers() rpc.Handlers {
	handlers := rpc.Handlers{
		route.MethodPart: route.PartHandler(func(ctx context.Context, g id.Group, body []byte) (*route.Part, error) {
			r, err := route.DecodeRequest(body)
			if err != nil {
				return nil, err
			}
			r.Group, r.Time.Zone = g, e.router.SenderZone(r.Time.Zone)
			return e.runForwardedPart(ctx, r)
		}),
		route.MethodPage:             route.PartHandler(e.handlePage),
		string(methodQueries):        route.PartHandler(e.queries.handle),
		string(methodVariables):      route.PartHandler(e.handleVariables),
		string(show.MethodDiskUsage): route.PartHandler(e.lister.HandleDiskUsage),
		ingest.MethodInsert:          route.PartHandler(e.writer.HandleInsert),
		string(rpc.MethodDefine):     route.PartHandler(e.handleDefine),
		route.MethodSuperTable:       route.PartHandler(e.router.HandleSuperTable),
		route.MethodMissing:          route.PartHandler(e.router.HandleMissing),
		route.MethodWritable:         route.PartHandler(e.router.HandleWritable),
	}
	handlers.Add(methodAlign.Serve(e.handleAlign))
	for _, method := range []string{route.MethodPart, route.MethodPage} {
		handlers[method+rpc.Resent] = restricted(handlers[method])
	}
	return handlers
}

// Run parses, authorizes and executes one statement. It waits for leaders for up to MaxWait,
// and abandons the statement when ctx is done. The caller must close the result.
func (e *Engine) Run(ctx context.Context, s access.Session, statement []byte) (*Result, error) {
	if len(s.Database) > sql.MaxDatabaseName {
		return nil, &sql.Error{Code: errcode.Identifier, Text: fmt.Sprintf(
			"Invalid identifier name: the default database has %d bytes, at most %d", len(s.Database), sql.MaxDatabaseName)}
	}

	waitCtx, cancel := e.WithMaxWait(ctx)
	defer cancel()
	leave, err := e.admit(waitCtx, s, statement)
	if err != nil {
		return nil, err
	}
	leave = sync.OnceFunc(leave)
	defer leave()

	text := string(statement)
	parsed, err := e.parse(waitCtx, s, statement, text)
	if err != nil {
		return nil, err
	}

	s.Database = e.DatabaseName(s.Database)
	s.Zone = cmp.Or(s.Zone, e.config.Zone)
	properties, view := sql.PropertiesOf(parsed), e.cluster.View()
	if properties.TimeLimit == sql.SchemaWait {
		waitCtx, cancel = e.WithSchemaWait(ctx)
		defer cancel()
	}
	if properties.Effect != sql.ReadsOnly {
		// A change must not be based on stale rows, whatever the client prefers.
		ctx = rpc.WithStaleRead(ctx, nil)
		waitCtx = rpc.WithWriter(rpc.WithStaleRead(waitCtx, nil), view, s.User, s.TokenID)
	}
	e.config.DateMetadata(ctx)

	if e.readsView(s, parsed) { // its query is parsed too
		leave()
		if leave, err = e.admitViews(waitCtx, s, text); err != nil {
			return nil, err
		}
		leave = sync.OnceFunc(leave)
		defer leave()
	}
	c := Call{Session: s, View: view, parsed: parsed, text: text}
	needs, err := e.resolveNames(waitCtx, &c, parsed)
	if err != nil {
		return nil, outcome.OfRead(err)
	}

	s.Permit = e.access.NewPermit(s, needs...)
	err = e.router.RetryOnReroute(waitCtx, func() error { return e.access.Allow(waitCtx, s, parsed, needs...) })
	if err == nil {
		err = e.createNamedLog(waitCtx, s, parsed, needs)
	}
	var result *Result
	if err == nil {
		var endChange func()
		if endChange, err = e.access.AdmitChange(waitCtx, s, parsed); err != nil {
			return nil, err
		}
		c.Session = s
		c.Release = sync.OnceFunc(func() {
			endChange()
			leave()
		})
		defer c.Release()
		if properties.TimeLimit == sql.PerStep {
			result, err = e.run(ctx, c)
		} else {
			result, err = e.runReserved(waitCtx, c)
		}
	}

	// The caller reads the rows after Run has returned, so the result keeps the permit. The account may already
	// have lost a right while the first page was computed.
	if err == nil && !result.IsRowCount() {
		result.permit = s.Permit
		if err = s.Permit.Check(ctx); err != nil {
			result.Close()
		}
	}

	if properties.Atomicity == sql.Counted && result != nil && result.Affected > 0 {
		e.access.AuditStatement(s, parsed, nil) // the rows remain, whatever the error
	} else {
		e.access.AuditStatement(s, parsed, err)
	}
	if err != nil {
		if ctxErr := ctx.Err(); ctxErr != nil {
			return nil, ctxErr // the caller has cancelled the statement
		}
		if properties.Effect == sql.ReadsOnly {
			err = outcome.OfRead(err)
		}
		return nil, e.withViewHint(err, s, parsed)
	}
	return result, nil
}

// resolveNames expands the views and the database patterns of a statement for c, and returns the permissions
// that the statement then needs.
func (e *Engine) resolveNames(ctx context.Context, c *Call, parsed sql.Statement) (needs []sql.Permission, err error) {
	var onViews []sql.Permission
	if onViews, c.viewBytes, err = e.expandViews(ctx, c.Session, parsed); err != nil {
		return nil, err
	}
	if needs, c.matches, err = e.expandPatterns(ctx, c.Session, parsed); err != nil {
		return nil, err
	}
	return e.narrowLogQuery(c.Session, parsed, append(onViews, needs...))
}

// DatabaseName is meta.View.DatabaseName with this host's metadata.
func (e *Engine) DatabaseName(name string) string { return e.cluster.View().DatabaseName(name) }

// ddlExtraWait extends the timeout of statements for which the mnode leader itself waits, for
// new vgroups or for a change in all vgroups. The client then gets the mnode's own error.
const ddlExtraWait = 5 * time.Second

// WithSchemaWait returns a context with the time limit sql.SchemaWait.
func (e *Engine) WithSchemaWait(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, e.config.MaxWait+ddlExtraWait, outcome.ErrWaitTimeout)
}

// run dispatches an authorized statement by its type.
func (e *Engine) run(ctx context.Context, c Call) (*Result, error) {
	s, parsed, text := c.Session, c.parsed, c.text
	if h := e.handlers[kindOf(parsed)]; h != nil {
		return h(ctx, c)
	}

	moment := sql.TimeContext{Now: time.Now(), Zone: s.Zone}
	switch q := parsed.(type) {
	case *sql.Insert:
		rows, err := e.writer.Insert(ctx, s, q, moment)
		return &Result{Affected: rows}, err
	case *sql.Select, *sql.Explain, *sql.InsertSelect:
		return e.runQuery(ctx, parsed, c)
	case *sql.CreateView:
		return &Result{}, e.createView(ctx, c, q)
	case *sql.DropView:
		return &Result{}, e.dropView(ctx, s, q)
	case *sql.KillQuery:
		return &Result{}, e.killQuery(ctx, s, q)
	case *sql.Use:
		if _, ok := e.cluster.View().Database(q.Database); !ok && q.Database != sql.InformationSchema {
			if _, err := e.router.Database(ctx, q.Database); err != nil {
				return nil, err
			}
		}
		return &Result{Database: q.Database}, nil
	case *sql.NoOp:
		return &Result{}, e.checkExists(ctx, s, q)
	case *sql.Show:
		return e.show(ctx, s, q, text)
	case *sql.Describe:
		return e.describe(ctx, c, q)
	case *sql.CreateTable, *sql.CreateChildTables, *sql.DropTable:
		return e.createOrDropTables(ctx, s, parsed, moment, text)
	case sql.Change:
		return e.runChange(ctx, s, q.Target(), &route.Request{Time: moment, Text: text, Parsed: q, Account: s.Account()})
	}

	err := e.administer(ctx, s, parsed)
	if _, isDrop := parsed.(*sql.DropDatabase); isDrop && err == nil {
		c.Release()
		e.EraseEnded(ctx)
	}
	return &Result{}, err
}
