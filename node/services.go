package node

import (
	"context"
	"maps"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api/rest"
	"github.com/tarbitrator/tarbitrator/node/changelog"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/data/undo"
	"github.com/tarbitrator/tarbitrator/node/delivery"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/rollup"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/node/valuealarm"
)

// Services are the components of a host that execute statements, whichever protocol carries them.
type Services struct {
	Config   query.Config // of the Engine, with its defaults
	Cluster  Cluster
	Memory   *memory.Budget // of all statements
	Router   *route.Router
	Access   *access.Controller
	Writer   *ingest.Writer
	Engine   *query.Engine // executes SQL
	Backups  *backup.Service
	Rollups  *rollup.Service
	Alarms   *valuealarm.Service
	Delivery *delivery.Service
	Changes  *changelog.Service
	Undo     *undo.Service

	// Calls names every method that the host serves on its port for other machines. It is set only for Config.Built.
	Calls []string
}

// Handlers returns the calls that the services answer for other hosts.
func (s *Services) Handlers() rpc.Handlers {
	handlers := s.Engine.Handlers()
	maps.Copy(handlers, s.Backups.Handlers())
	maps.Copy(handlers, s.Undo.Handlers())
	maps.Copy(handlers, s.Changes.Handlers())
	maps.Copy(handlers, s.Rollups.Handlers())
	maps.Copy(handlers, s.Alarms.Handlers())
	return handlers
}

// buildStatementServices creates n.services, and registers their calls between hosts.
func (n *Node) buildStatementServices(cluster Cluster, config query.Config) {
	c := config.WithDefaults()
	statements := memory.NewGate(c.Memory / 2)
	s := &Services{Config: c, Cluster: cluster, Memory: memory.New(c.Memory, c.MaxWait), Router: route.New(cluster, c.Zone, c.Boot)}
	s.Access = access.New(cluster, s.Router, c.MaxWait, n.log)
	s.Writer = ingest.New(ingest.Config{
		Cluster: cluster, Router: s.Router, Access: s.Access, Memory: s.Memory, Senders: n.senders,
		Statements: statements, MaxWait: c.MaxWait,
		Now:       func() time.Time { return n.clockGuard.Now().Time() },
		MaxFuture: n.resolver.MaxFuture, ClockInDoubt: n.clockGuard.InDoubt,
	})

	s.Backups = backup.New(backup.Config{
		MaxWait: c.MaxWait, Memory: s.Memory, MaxFrameBytes: c.Memory / 2, Throttle: n.groups.ThrottleWork,
		// The Engine does not exist yet, so a method value would bind nil.
		Extend: func(ctx context.Context, session access.Session, steps []sql.Statement) error {
			return s.Engine.ExtendSchemas(ctx, session, steps)
		},
	}, cluster, s.Router, s.Access, n.log)
	s.Engine = query.New(c, cluster, query.Services{
		Router: s.Router, Access: s.Access, Writer: s.Writer, Senders: n.senders, Memory: s.Memory, Statements: statements,
	}, n.log)

	s.Rollups = rollup.New(rollup.Config{
		Host: cluster, Engine: s.Engine, Router: s.Router, Access: s.Access, Writer: s.Writer, Attempts: n.attempts, Memory: s.Memory,
		Now: n.clock.Now, Zone: c.Zone, MaxWait: c.MaxWait, Log: n.log,
	})
	leads := func() bool { return n.host.AlertDuty().Leads() }
	s.Alarms = valuealarm.New(valuealarm.Config{
		Host: cluster, Engine: s.Engine, Router: s.Router, Access: s.Access, Writer: s.Writer, Memory: s.Memory,
		Leads: leads, Now: n.clock.Now, Zone: c.Zone, Log: n.log,
	})
	s.Delivery = delivery.New(delivery.Config{
		Host: cluster, Engine: s.Engine, Alarms: s.Alarms, Leads: leads, Targets: n.alertTargets, ConsoleURL: n.url(),
		WriteCSV: rest.WriteCSV, Now: n.clock.Now, Zone: c.Zone, Log: n.log,
	})
	s.Alarms.Outbox = s.Delivery
	s.Changes = changelog.New(changelog.Config{
		Host: cluster, Engine: s.Engine, Router: s.Router, Writer: s.Writer, Log: n.log,
		Now:       func() time.Time { return n.clockGuard.Now().Time() },
		DiskBytes: func() uint64 { return n.disk.Usage().DiskBytes },
	})
	s.Undo = undo.New(undo.Config{
		Host: cluster, Engine: s.Engine, Router: s.Router, Access: s.Access, Backups: s.Backups, EraseRecords: s.Changes.EraseTrashed,
	})

	for method, h := range s.Handlers() {
		n.host.Handle(method, h)
	}
	n.services = s
}

// alertTargets returns the targets that this host can use.
func (n *Node) alertTargets() []notify.Target {
	targets, _ := n.alerts.Targets() // ALERT_FAILS reports the error
	return targets
}
