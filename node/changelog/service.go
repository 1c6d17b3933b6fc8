package changelog

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// session runs the package's own statements.
var session = access.Session{User: meta.Root, Address: "changes", Internal: true, WritesRecords: true}

// Host is the interface to the host on which a Service runs. Package node/host documents the methods.
type Host interface {
	View() *meta.View
	Exec(ctx context.Context, c command.Command) error
	Vnode(g id.Group) (*vnode.Vnode, bool)
	Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)
}

// Config connects a Service to its host. All fields are required.
type Config struct {
	Host      Host
	Engine    *query.Engine
	Router    *route.Router
	Writer    *ingest.Writer
	Now       func() time.Time // the cluster's time, which one wrong clock does not move
	DiskBytes func() uint64    // the size of this host's disk, or zero if it is unknown
	Log       *slog.Logger
}

// A Service writes and maintains the change log. It is safe for concurrent use.
type Service struct {
	Config
	recorder recorderState
	limits   limitState
}

// New returns a Service, and registers it with c.Engine. The caller must serve its Handlers, and call Run.
func New(c Config) *Service {
	s := &Service{Config: c}
	c.Engine.UseChangeLog(s)
	query.Handle(c.Engine, &sql.Revert{}, s.runRevert)
	query.Handle(c.Engine, &sql.SetChanges{}, s.runSetChanges)
	return s
}

// Handlers returns the handlers for the calls of other hosts, by method name.
func (s *Service) Handlers() rpc.Handlers {
	handlers := rpc.Handlers{}
	handlers.Add(methodRevert.Serve(s.serveRevert))
	handlers.Add(methodErase.Serve(s.serveErase))
	return handlers
}

// Run maintains the log until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	var both sync.WaitGroup
	both.Go(func() { s.repeat(ctx, "probe", s.probe) }) // it must not wait for a compaction of maintain
	both.Go(func() { s.repeat(ctx, "limits", s.maintain) })
	both.Wait()
	return nil
}

// checkInterval is the interval of the tasks of Run.
const checkInterval = 2 * time.Second

func (s *Service) repeat(ctx context.Context, task string, work func(context.Context) error) {
	for failing := false; loop.Tick(ctx, checkInterval) == nil; {
		err := work(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			s.Log.Warn("change log task failed", "task", task, "err", err)
		}
		failing = err != nil
	}
}

// Findings returns the problems that this host has seen.
func (s *Service) Findings(host string) []alarm.Finding {
	return append(s.unrecordedFindings(host), s.fullFindings()...)
}

// runSetChanges runs ALTER TABLE ... CHANGES.
func (s *Service) runSetChanges(ctx context.Context, c query.Call, q *sql.SetChanges) (*query.Result, error) {
	name := sql.TableName{Database: c.Session.DatabaseOf(q.Table), Name: q.Table.Name}
	db, err := s.Router.Database(ctx, name.Database)
	if err != nil {
		return nil, err
	}

	// The exemption belongs to the name, so it can be ended after the table was dropped.
	if isListed := slices.Contains(db.Changes.Exempt, name.Name); !isListed {
		if _, err := s.Router.FetchSchema(ctx, db, route.ShardOf(name.Name, db.Groups), name.Name); err != nil {
			return nil, err
		}
	}
	return &query.Result{}, s.Engine.ExecEverywhere(ctx, command.SetChanges{Database: db.Name, Table: name.Name, On: q.On})
}

// query runs a statement, and calls visit for each row of its result.
func (s *Service) query(ctx context.Context, as access.Session, statement string, visit func(row []col.Value) error) error {
	return s.Engine.EachPage(ctx, as, statement, func(page *query.Result) error {
		for _, row := range (&route.Part{Columns: page.Columns, Rows: page.Rows}).AllRows() {
			if err := visit(row); err != nil {
				return err
			}
		}
		return nil
	})
}

// leader returns this host's replica of g, once it has all acknowledged writes.
func (s *Service) leader(ctx context.Context, g id.Group) (*vnode.Vnode, error) {
	v, ok := s.Host.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	return v, v.Read(ctx)
}
