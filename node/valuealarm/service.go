package valuealarm

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/jobs"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file starts and stops the watchers of a host, and reports their failures.

// session runs the package's own statements. An alarm outlives the account that has created it.
var session = access.Session{User: meta.Root, Address: "alarms", Internal: true}

// Host is the interface to the host on which a Service runs. Package node/host documents the methods.
type Host interface {
	View() *meta.View
	Vnode(g id.Group) (*vnode.Vnode, bool)
	Refresh(ctx context.Context) (*meta.View, error)
	Exec(ctx context.Context, c command.Command) error
	Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)
}

// Config connects a Service to its host. All fields are required.
type Config struct {
	Host   Host
	Engine *query.Engine
	Router *route.Router
	Access *access.Controller
	Writer *ingest.Writer
	Memory *memory.Budget

	Leads func() bool // reports whether this host leads the mnode

	Now  func() time.Time // the cluster's clock
	Zone *time.Location   // the cluster's time zone
	Log  *slog.Logger
}

// A Service runs the statements about alarms on values, and evaluates the alarms while its host leads the mnode.
// It is safe for concurrent use.
type Service struct {
	Config
	Outbox Outbox // must be set before the first statement

	watching atomic.Int64 // the number of running watchers
	uptimes  *uptimeQueue

	mu       sync.Mutex
	failures map[string]string          // why each alarm's last pass has failed, or ""; only for those that this host evaluates
	spots    map[string]blindSpots      // of those alarms
	warnings map[string][]alarm.Finding // of those alarms; unlike spots, they outlast a failed pass
}

// New returns a Service, and registers its statements with c.Engine. The caller must call Run, and serve its Handlers.
func New(c Config) *Service {
	s := &Service{
		Config: c, uptimes: newUptimeQueue(),
		failures: map[string]string{}, spots: map[string]blindSpots{}, warnings: map[string][]alarm.Finding{},
	}
	query.Handle(c.Engine, &sql.CreateAlarm{}, s.runCreate)
	query.Handle(c.Engine, &sql.DropAlarm{}, s.runDrop)
	query.Handle(c.Engine, &sql.ClearAlarm{}, s.runClear)
	query.Handle(c.Engine, &sql.AckAlarm{}, s.runAck)
	query.Handle(c.Engine, &sql.Show{Kind: sql.ShowAlarmRules}, s.showRules)
	query.Handle(c.Engine, &sql.Show{Kind: sql.ShowValueAlarms}, s.showActive)
	return s
}

// takeoverPause is how long after it has last been a follower a host starts its watchers. A pass over a large table
// would otherwise compete with the collectors, which all reconnect then. The first pass replays that time.
const takeoverPause = 2500 * time.Millisecond

// Run starts and stops watchers until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	var storing sync.WaitGroup
	defer storing.Wait()
	storing.Go(func() { s.uptimes.run(ctx, s.Write) })

	var running jobs.Set[string]
	defer running.Reconcile(ctx, nil)

	var followedAt time.Time
	var seen map[sql.TableName]*deliveries
	for range loop.Every(ctx, time.Second) {
		if !s.Leads() {
			followedAt = time.Now()
		}
		var wanted map[string]func(context.Context)
		if time.Since(followedAt) > takeoverPause {
			wanted, seen = s.watchers(seen)
		} else {
			seen = nil
		}
		running.Reconcile(ctx, wanted)
	}
	return nil
}

// watchers returns the watchers that the leader runs. A changed alarm changes the key of its table's watcher, which then
// starts again as after a failover, except that it keeps its deliveries. seen is the second result of the previous call.
func (s *Service) watchers(seen map[sql.TableName]*deliveries) (map[string]func(context.Context), map[sql.TableName]*deliveries) {
	view := s.Host.View()
	if len(view.Alarms) == 0 || view.IsRebuilding(false) { // a rebuild restores the targets last
		return nil, nil
	}

	byTable := map[sql.TableName][]meta.Alarm{}
	for _, a := range view.Alarms {
		byTable[a.Table] = append(byTable[a.Table], a)
	}
	wanted := map[string]func(context.Context){}
	kept := map[sql.TableName]*deliveries{}
	for name, alarms := range byTable {
		d := cmp.Or(seen[name], &deliveries{})
		kept[name] = d
		wanted[fmt.Sprint(alarms)] = func(ctx context.Context) { newWatcher(s, alarms, d).run(ctx) }
	}
	return wanted, kept
}

// report records the outcome of a pass for one alarm.
func (s *Service) report(a meta.Alarm, spots blindSpots, err error) {
	var reason string
	if err != nil {
		reason = printable.Truncate(err.Error(), TextBytes)
	}

	s.mu.Lock()
	previous := s.failures[a.Name]
	s.failures[a.Name], s.spots[a.Name] = reason, spots
	s.mu.Unlock()

	if reason != "" && previous == "" {
		s.Log.Warn("alarm on values not evaluated; retrying", "alarm", a.Name, "err", reason)
	}
}

// warn replaces the warnings of one alarm.
func (s *Service) warn(a meta.Alarm, warnings []alarm.Finding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.warnings[a.Name] = warnings
}

// forget undoes report and warn.
func (s *Service) forget(alarms []meta.Alarm) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range alarms {
		delete(s.failures, a.Name)
		delete(s.spots, a.Name)
		delete(s.warnings, a.Name)
	}
}

func (s *Service) currentFailures() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.failures)
}

func (s *Service) currentSpots() map[string]blindSpots {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.spots)
}

// Findings returns the alarms that this host fails to evaluate, or that cannot see a trip (A5). It omits their errors,
// which may quote tables that the reader of a finding must not see.
func (s *Service) Findings() (found []alarm.Finding) {
	alarms := s.Host.View().Alarms
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range alarms {
		found = append(found, s.warnings[a.Name]...)
		if s.failures[a.Name] != "" {
			found = append(found, alarm.Finding{
				Code:        alarm.ValueAlarmFailing,
				Object:      "alarm " + a.Name,
				Description: "it cannot be evaluated, so a wrong value in database " + a.Table.Database + " is not reported",
				Action: "run SHOW ALARM RULES; remove the cause in its column error, " +
					"or change the alarm with CREATE OR REPLACE ALARM",
			})
		}
	}
	return found
}

// These methods return the state of the Service that evaluates, by alarm.
const (
	methodFailures rpc.JSON[rpc.None, map[string]string]     = "valuealarm.failures"
	methodSpots    rpc.JSON[rpc.None, map[string]blindSpots] = "valuealarm.spots"
)

// Handlers returns the handlers for the calls of other hosts, by method name.
func (s *Service) Handlers() rpc.Handlers {
	handlers := rpc.Handlers{}
	handlers.Add(methodFailures.Serve(onLeader(s, s.currentFailures)))
	handlers.Add(methodSpots.Serve(onLeader(s, s.currentSpots)))
	handlers.Add(methodLate.Serve(s.serveLate))
	return handlers
}

// onLeader returns a handler that responds with the result of read, if this host evaluates the alarms.
func onLeader[T any](s *Service, read func() T) func(context.Context, id.Group, rpc.None) (T, error) {
	return func(context.Context, id.Group, rpc.None) (result T, _ error) {
		if !s.Leads() {
			return result, &consensus.NotLeaderError{Group: id.Mnode}
		}
		return read(), nil
	}
}

// now returns the cluster's time in whole milliseconds, which every precision can express.
func (s *Service) now() instant { return instantOf(s.Now().Truncate(time.Millisecond)) }

// FormatTime formats a time for a message, in the cluster's zone.
func (s *Service) FormatTime(t time.Time) string {
	return t.In(s.Zone).Format("2006-01-02 15:04:05 MST")
}

func (s *Service) formatTime(t instant) string { return s.FormatTime(t.time()) }

// openTable returns the current schema of a table. After an error, the other fields are set as far as they are known.
func (s *Service) openTable(ctx context.Context, name sql.TableName) (table, error) {
	ctx, cancel := s.Engine.WithMaxWait(ctx)
	defer cancel()

	t := table{name: name}
	db, err := s.Router.Database(ctx, name.Database)
	if err != nil {
		return t, err
	}
	t.precision, t.dbCreatedAt = db.Options.TimeUnit(), instantOf(db.Created)
	t.schema, err = s.Router.FetchSchema(ctx, db, route.ShardOf(name.Name, db.Groups), name.Name)
	return t, err
}

// Query runs a statement as root, and calls visit for each row. visit must not retain the slice.
func (s *Service) Query(ctx context.Context, statement string, visit func(row []col.Value)) error {
	return s.Engine.EachPage(ctx, session, statement, func(page *query.Result) error {
		for _, row := range (&route.Part{Columns: page.Columns, Rows: page.Rows}).AllRows() {
			visit(row)
		}
		return nil
	})
}
