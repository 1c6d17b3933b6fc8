package undo

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// Host is the interface to the host on which a Service runs. Package node/host documents the methods.
type Host interface {
	View() *meta.View
	Refresh(ctx context.Context) (*meta.View, error)
	Exec(ctx context.Context, c command.Command) error
	Overview() status.Overview
	Vnode(g id.Group) (*vnode.Vnode, bool)
	AnyVnode(g id.Group) (*vnode.Vnode, bool) // also of a dropped database
	Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)
}

// Config connects a Service to its host. All fields are required.
type Config struct {
	Host    Host
	Engine  *query.Engine
	Router  *route.Router
	Access  *access.Controller
	Backups *backup.Service
	// EraseRecords deletes what the change log has about an item in the trash of groups, before a user purges the item.
	EraseRecords func(ctx context.Context, groups []id.Group, item sql.Dropped) error
}

// A Service runs the statements about the trash. It is safe for concurrent use.
type Service struct {
	Config
	undeleting *memory.Gate // pages of UNDELETE, a few MiB each
	merging    *memory.Gate // pages of an UNDROP that merges, likewise
}

// New returns a Service, and registers its statements with c.Engine. The caller must serve its Handlers.
func New(c Config) *Service {
	svc := &Service{Config: c, undeleting: memory.NewGate(2), merging: memory.NewGate(2)}
	query.Handle(c.Engine, &sql.UndropOrPurge{}, svc.runUndrop)
	query.Handle(c.Engine, &sql.Undelete{}, svc.runUndelete)
	query.Handle(c.Engine, &sql.Show{Kind: sql.ShowDeletes}, svc.showDeletes)
	query.Handle(c.Engine, &sql.Show{Kind: sql.ShowDroppedDatabases}, svc.showDroppedDatabases)
	query.Handle(c.Engine, &sql.Show{Kind: sql.ShowDroppedTables}, svc.showDroppedTables)
	query.HandlePart(c.Engine, &sql.Show{Kind: sql.ShowDroppedTables}, droppedPart)
	query.HandlePart(c.Engine, &sql.UndropOrPurge{}, svc.undropOrPurgePart)
	return svc
}

// Handlers returns the handlers for the calls of other hosts, by method name.
func (svc *Service) Handlers() rpc.Handlers {
	handlers := rpc.Handlers{string(methodDeletes): route.PartHandler(svc.handleDeletes)}
	handlers.Add(methodReadTrash.Serve(svc.serveTrashPage))
	return handlers
}
