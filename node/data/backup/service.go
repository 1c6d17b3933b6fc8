package backup

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file defines the Service, of which a host has one, and the calls that it serves for other
// hosts. The Service has no lock: its two mutable fields synchronize themselves.

// Cluster is a Service's interface to its host. See route.Cluster for the first three methods.
type Cluster interface {
	View() *meta.View
	Vnode(g id.Group) (*vnode.Vnode, bool)
	Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)
	Overview() status.Overview
	// Exec changes the metadata, and waits until View includes the change.
	Exec(ctx context.Context, c command.Command) error
}

// Config holds the limits of a Service. It is immutable after New.
type Config struct {
	MaxWait       time.Duration  // how long to wait for a leader or for admission
	Memory        *memory.Budget // shared with the host's statements
	MaxFrameBytes int64          // the most memory that is reserved for restoring one frame
	// Throttle blocks until workBytes may be processed and sentBytes sent. If it is nil, there is no limit.
	Throttle func(ctx context.Context, workBytes, sentBytes int) error
	// Extend runs statements that create, add or widen, in s.Database. It ignores those that a concurrent
	// change has made redundant.
	Extend func(ctx context.Context, s access.Session, steps []sql.Statement) error
}

// Service serves backups, restores and checksums. It is safe for concurrent use.
type Service struct {
	config  Config
	cluster Cluster
	router  *route.Router
	access  *access.Controller
	log     *slog.Logger

	relays    sync.Map     // exports that other hosts read: *relayedExport, by the reader's random key
	transfers *memory.Gate // limits the concurrent backup, restore and checksum requests
}

// transferKinds names the requests that share Service.transfers, for the error of one that times out.
const transferKinds = "backups, restores and checksum requests"

// New returns a Service. The caller must register its Handlers.
func New(config Config, cluster Cluster, router *route.Router, rights *access.Controller, log *slog.Logger) *Service {
	return &Service{config: config, cluster: cluster, router: router, access: rights, log: log, transfers: memory.NewGate(16)}
}

// The RPC methods between hosts. Their names are part of the wire protocol.
const (
	methodNewest  = "query.newest"  // the latest HLC timestamp of a group
	MethodRelay   = "query.relay"   // a chunk of a group's backup
	MethodRestore = "query.restore" // tables of a backup, for one group
)

// methodChecksum returns a page of the checksum of a group.
const methodChecksum rpc.JSON[ChecksumRequest, ChecksumPage] = "query.summary"

// Handlers returns the handlers for RPCs from other hosts, by method name.
func (b *Service) Handlers() rpc.Handlers {
	handlers := rpc.Handlers{
		methodNewest:  route.PartHandler(b.handleNewest),
		MethodRelay:   b.handleRelay,
		MethodRestore: route.PartHandler(b.handleRestore),
	}
	handlers.Add(methodChecksum.Serve(b.handleChecksum))
	return handlers
}
