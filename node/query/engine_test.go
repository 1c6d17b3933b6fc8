package query

import (
	"log/slog"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// newEngine returns an Engine with Services of its own, assembled as in node/build.go. Its table of
// senders knows no other host.
func newEngine(config Config, cluster Cluster, log *slog.Logger) *Engine {
	c := config.WithDefaults()
	s := Services{
		Router:     route.New(cluster, c.Zone, c.Boot),
		Senders:    senders.New(senders.Config{View: cluster.View, Hosts: func() (id.Host, map[id.Host]id.UUID) { return 0, nil }}),
		Memory:     memory.New(c.Memory, c.MaxWait),
		Statements: memory.NewGate(c.Memory / 2),
	}
	s.Access = access.New(cluster, s.Router, c.MaxWait, log)
	s.Writer = ingest.New(ingest.Config{
		Cluster: cluster, Router: s.Router, Access: s.Access, Memory: s.Memory, Senders: s.Senders, Statements: s.Statements, MaxWait: c.MaxWait,
		MaxFuture: func(*meta.View) (time.Duration, bool) { return 0, true },
	})
	return New(c, cluster, s, log)
}

// backupsOf returns a backup service on the host of e.
func backupsOf(e *Engine) *backup.Service {
	c := backup.Config{MaxWait: e.config.MaxWait, Memory: e.memory, MaxFrameBytes: e.config.Memory / 2, Extend: e.ExtendSchemas}
	return backup.New(c, e.cluster, e.router, e.access, e.log)
}

func (*testHost) Overview() status.Overview { return status.Overview{} }
