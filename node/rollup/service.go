package rollup

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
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
	"github.com/tarbitrator/tarbitrator/node/limits/attempt"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file starts and stops the jobs of a host, so that they match the metadata and the leaders.

const (
	// maxPasses bounds the concurrent passes of a host, and thereby their memory outside queries.
	maxPasses = 4
	// maxOwnerPasses keeps the slow rollups of one account from delaying those of the others.
	maxOwnerPasses = maxPasses - 1
)

// Host is the interface to the host on which a Service runs. Package node/host documents the methods.
type Host interface {
	View() *meta.View
	Refresh(ctx context.Context) (*meta.View, error)
	Exec(ctx context.Context, c command.Command) error
	Vnode(g id.Group) (*vnode.Vnode, bool)
	Self() id.UUID
	Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)
	Ask(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error)
}

// Config connects a Service to its host. All fields are required.
type Config struct {
	Host     Host
	Engine   *query.Engine
	Router   *route.Router
	Access   *access.Controller
	Writer   *ingest.Writer
	Attempts *attempt.Tracker
	Memory   *memory.Budget // for the rows that a pass compares

	Now     func() time.Time // the cluster's clock
	Zone    *time.Location   // the cluster's time zone
	MaxWait time.Duration    // for a leader
	Log     *slog.Logger
}

// A Service runs the rollups of the vgroups that its host leads, and the statements about rollups. It is
// safe for concurrent use.
type Service struct {
	Config
	passes  chan struct{}            // a semaphore
	shares  map[string]chan struct{} // a semaphore for each owner; the map belongs to Run
	running sync.Map                 // jobKey to *job
}

// New returns a Service, and registers its statements with c.Engine. The caller must call Run, and serve its Handlers.
func New(c Config) *Service {
	s := &Service{Config: c, passes: make(chan struct{}, maxPasses), shares: map[string]chan struct{}{}}
	query.Handle(c.Engine, &sql.CreateStream{}, s.runCreate)
	query.Handle(c.Engine, &sql.DropStream{}, s.runDrop)
	query.Handle(c.Engine, &sql.Show{Kind: sql.ShowStreams}, s.runShow)
	query.Handle(c.Engine, &sql.Show{Kind: sql.ShowSummaries}, s.runShowSummaries)
	return s
}

// Handlers returns the handlers for the calls of other hosts, by method name.
func (s *Service) Handlers() rpc.Handlers {
	handlers := rpc.Handlers{}
	handlers.Add(methodIdentify.Serve(s.serveIdentify))
	handlers.Add(methodRemove.Serve(s.serveRemove))
	handlers.Add(methodFence.Serve(s.serveFence))
	handlers.Add(methodTags.Serve(s.serveTags))
	handlers.Add(methodProgress.Serve(s.serveProgress))
	return handlers
}

// jobKey identifies a job. A change of any field restarts it. Without a rollup, the job removes the
// records of dropped rollups from the vgroup.
type jobKey struct {
	rollup  uint64
	vnode   *vnode.Vnode
	term    id.Term
	history uint32
	crashes int
	owner   string
	writers string // the IDs of the rollups that write its source, on which its weights depend
}

// Run starts and stops jobs until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	var running jobs.Set[jobKey]
	defer running.Reconcile(ctx, nil)
	for interval := pollInterval; loop.Tick(ctx, interval) == nil; {
		view := s.Host.View()
		wanted := map[jobKey]func(context.Context){}
		for _, db := range view.Databases {
			for shard, g := range db.Groups {
				if v, ok := s.Host.Vnode(g); ok && db.Ready && v.LeaderTerm() != 0 {
					s.addJobs(view, db, shard, v, wanted)
				}
			}
		}

		running.Reconcile(ctx, wanted)
		maps.DeleteFunc(s.shares, func(owner string, _ chan struct{}) bool {
			_, exists := view.User(owner)
			return !exists
		})

		interval = pollInterval
		if len(view.Rollups()) == 0 {
			interval = time.Second
		}
	}
	return nil
}

// addJobs adds the jobs for a vgroup that this host leads to wanted.
func (s *Service) addJobs(
	view *meta.View, db meta.Database, shard int, v *vnode.Vnode, wanted map[jobKey]func(context.Context),
) {
	if len(droppedRollups(view, db.Name, v)) > 0 {
		wanted[jobKey{vnode: v}] = func(ctx context.Context) { s.forgetLoop(ctx, db.Name, v) }
	}

	for _, r := range db.Rollups {
		if view.Job(r.ID).Parked != "" {
			continue
		}

		var writers []uint64
		for _, w := range writersOf(view, r.Source) {
			writers = append(writers, w.ID)
		}
		key := jobKey{r.ID, v, v.LeaderTerm(), view.History.Number, view.Job(r.ID).Crashes, r.Owner, fmt.Sprint(writers)}
		fence := op.Fence{Shard: shard, Shards: len(db.Groups)}
		if s.shares[r.Owner] == nil {
			s.shares[r.Owner] = make(chan struct{}, maxOwnerPasses)
		}
		share := s.shares[r.Owner]
		wanted[key] = func(ctx context.Context) {
			s.Attempts.RunPart(ctx, view, r.ID, v.Group(), func(ctx context.Context) {
				s.runJob(ctx, key, &job{service: s, record: r, vnode: v, history: key.history, shard: fence, share: share})
			})
		}
	}
}

// runJob runs a job until ctx ends, and registers it for status reports.
func (s *Service) runJob(ctx context.Context, key jobKey, j *job) {
	var err error
	if j.stream, err = s.compileRecord(j.record, key.vnode.Precision()); err != nil { // for example, this host lacks the time zone
		j.stream = nil
		j.stats.Err = printable.Truncate(err.Error(), maxErrorBytes)
	}

	s.running.Store(key, j)
	defer s.running.Delete(key)
	if err == nil {
		j.run(ctx)
	}
	// A job that cannot be compiled stays registered, so that SHOW STREAMS and the alarm report its error.
	<-ctx.Done()
}

func (s *Service) compileRecord(r meta.Rollup, precision col.Precision) (*definition, error) {
	q, err := r.Statement()
	if err != nil {
		return nil, err
	}
	q.Owner = r.Owner
	return compile(q, precision, s.Zone)
}

// droppedRollups returns the records of v whose rollup was dropped, or whose super table is no longer among db.*.
func droppedRollups(view *meta.View, database string, v *vnode.Vnode) (dropped []op.RollupSource) {
	state, release, err := v.View()
	if err != nil { // the replica is closing
		return nil
	}
	defer release()

	db, _ := view.Database(database)
	for _, r := range state.Rollups() {
		// If this host's metadata is older than the record, the rollup may be missing only because it is new.
		hasSeenCreation := view.History.Number == r.History && uint64(view.Index) >= r.ID
		viewIsNewer := view.History.Number > r.History || hasSeenCreation
		isDropped := viewIsNewer && !slices.ContainsFunc(db.Rollups, func(x meta.Rollup) bool { return x.ID == r.ID })
		lacksSource := r.Wildcard && v.Stable(r.Stable) == nil
		if isDropped || lacksSource {
			dropped = append(dropped, r)
		}
	}
	return dropped
}

// forgetLoop removes the records of dropped rollups until ctx ends.
func (s *Service) forgetLoop(ctx context.Context, database string, v *vnode.Vnode) {
	for range loop.NowAndEvery(ctx, time.Second) {
		for _, rollup := range droppedRollups(s.Host.View(), database, v) {
			step := op.RollupStep{Action: op.RollupForget, RollupSource: rollup}
			if _, err := s.propose(ctx, v, op.KindRollup, step.Append(nil)); err != nil {
				// The group's alarms report why.
				s.Log.Debug("removing a dropped stream from a vgroup failed", "group", v.Group(), "err", err)
			}
		}
	}
}

func (s *Service) withMaxWait(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, s.MaxWait, outcome.ErrWaitTimeout)
}

// propose writes a statement to the log of v, and returns the index of its entry.
func (s *Service) propose(ctx context.Context, v *vnode.Vnode, kind op.Kind, body []byte) (id.Index, error) {
	ctx, cancel := s.withMaxWait(ctx)
	defer cancel()
	out, err := v.Propose(ctx, kind, body)
	return dedup.Position(out.Pos).Index(), err
}

// readable returns this host's replica of g, once it has applied all acknowledged writes.
func (s *Service) readable(ctx context.Context, g id.Group) (*vnode.Vnode, error) {
	v, ok := s.Host.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	return v, v.Read(ctx)
}

func (s *Service) fetchSchema(ctx context.Context, db meta.Database, table string) (route.Schema, error) {
	ctx, cancel := s.withMaxWait(ctx)
	defer cancel()
	return s.Router.FetchSchema(ctx, db, route.ShardOf(table, db.Groups), table)
}

// eachPage runs a query, and calls visit for each page that has rows.
func (s *Service) eachPage(ctx context.Context, session access.Session, q *sql.Select, visit func(*query.Result) error) error {
	return s.Engine.EachPage(ctx, session, q.String(), visit)
}

// firstRow runs a query for one row. Without a row, all values are NULL.
func (s *Service) firstRow(ctx context.Context, session access.Session, q *sql.Select) ([]col.Value, error) {
	row := make([]col.Value, len(q.Items))
	err := s.eachPage(ctx, session, q, func(page *query.Result) error {
		for i := range row {
			row[i] = page.Columns[i].Value(0)
		}
		return nil
	})
	return row, err
}

const methodIdentify rpc.JSON[identifyRequest, identity] = "rollup.identify"

type identifyRequest struct {
	Stable string // empty for all
}

// An identity has the catalog.Stable.Serial of one super table, or of all by their names.
type identity struct {
	Serial uint64
	All    map[string]uint64
}

// serials returns the serial of each existing super table that name stands for.
func (s *Service) serials(ctx context.Context, name sql.TableName) (map[string]uint64, error) {
	ctx, cancel := s.withMaxWait(ctx)
	defer cancel()
	db, err := s.Router.Database(ctx, name.Database)
	if err != nil {
		return nil, err
	}

	found, err := methodIdentify.Call(ctx, s.Host.Forward, route.ShardOf(name.Name, db.Groups), identifyRequest{name.Name})
	switch {
	case outcome.HasCodeOf(err, fault.ErrNoStable):
		return map[string]uint64{}, nil
	case name.IsWildcard():
		return found.All, err
	}
	return map[string]uint64{name.Name: found.Serial}, err
}

// serveIdentify serves methodIdentify.
func (s *Service) serveIdentify(ctx context.Context, g id.Group, r identifyRequest) (identity, error) {
	v, err := s.readable(ctx, g)
	if err != nil {
		return identity{}, err
	}

	if r.Stable == "" {
		all := map[string]uint64{}
		for _, stable := range v.Stables() {
			all[stable.Name] = stable.Serial
		}
		return identity{All: all}, nil
	}

	stable := v.Stable(r.Stable)
	if stable == nil {
		return identity{}, fault.ErrNoStable
	}
	return identity{Serial: stable.Serial}, nil
}
