// Package show answers the SHOW statements about the state of the cluster: its hosts, vgroups, disks,
// sites, pipes, leases and alarms. It changes nothing. The caller has authorized the statement; this
// package omits or masks the databases that the account may not see.
package show

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/disk"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
)

const (
	// MaxSQLBytes bounds the text of a statement in a result and in the log.
	MaxSQLBytes = 1024
	// AskTimeout is how long SHOW and KILL QUERY wait for another host.
	AskTimeout = 2 * time.Second
)

// Cluster is a Lister's interface to its host.
type Cluster interface {
	View() *meta.View
	// Self identifies this host.
	Self() id.UUID
	// Ask calls a method once on another host.
	Ask(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error)
	// Overview returns the last known state of the cluster without blocking.
	Overview() status.Overview
	// Failovers returns the leader changes and blackouts, newest first, without blocking.
	Failovers() []meta.FailoverRow
	// BalancePlan returns the moves that the mnode leader has planned.
	BalancePlan(ctx context.Context) ([]plan.BalanceRow, error)
	// Alarms returns the active alarms, most urgent first, without blocking.
	Alarms() []alarm.Alarm
}

// Pipes queries all hosts about their streams. It skips hosts that do not respond promptly.
type Pipes interface {
	// ClusterStatus returns the replication status, with metrics for the given window, or for all time
	// if window is zero. It includes finished tasks if tasks is true.
	ClusterStatus(ctx context.Context, window time.Duration, tasks bool) client.Replication
}

// Config connects a Lister to its host. All fields are required.
type Config struct {
	Cluster Cluster
	Router  *route.Router
	Access  *access.Controller
	Pipes   Pipes
	Senders *senders.Table
	Listing *memory.Gate // limits the concurrent SHOW SENDERS
	// DiskUsage returns the last measurement of this host's disk, or nil.
	DiskUsage func() *disk.Usage
	Log       *slog.Logger
}

// A Lister answers the statements. It is safe for concurrent use.
type Lister struct{ config Config }

// New returns a Lister. The caller must serve MethodDiskUsage with its HandleDiskUsage.
func New(config Config) *Lister { return &Lister{config: config} }

// Show returns the result of q, or an error if q is not about the state of the cluster.
func (l *Lister) Show(ctx context.Context, s access.Session, q *sql.Show) (*route.Part, error) {
	switch q.Kind {
	case sql.ShowClusterDatabases:
		return l.showClusterDatabases(s), nil
	case sql.ShowDnodes:
		return l.showDnodes(), nil
	case sql.ShowMnodes:
		return l.showMnodes(), nil
	case sql.ShowVgroups:
		return l.showVgroups(ctx, s, q)
	case sql.ShowVnodes:
		return l.showVnodes(s, id.Host(q.Dnode)), nil
	case sql.ShowDiskUsage:
		return l.showDiskUsage(ctx, s), nil
	case sql.ShowClusterAlive:
		return l.showAlive(), nil
	case sql.ShowTransactions:
		return l.showTransactions(s), nil
	case sql.ShowBalancePlan:
		return l.showBalancePlan(ctx, s)
	case sql.ShowCluster:
		return l.showCluster(), nil
	case sql.ShowReplicationMode:
		return l.showReplicationMode(s), nil
	case sql.ShowArbitrators:
		return l.showArbitrators(), nil
	case sql.ShowPlacement:
		return l.showPlacement(), nil
	case sql.ShowFailovers:
		return l.showFailovers(), nil
	case sql.ShowPipes, sql.ShowReplicationStreams, sql.ShowReplicationTasks, sql.ShowReplicationMetrics,
		sql.ShowReplicationSkips, sql.ShowReplicationDatabases, sql.ShowReplicationSources, sql.ShowReplicationSites:
		return l.showReplication(ctx, s, q)
	case sql.ShowAlarms:
		return l.showAlarms(s), nil
	case sql.ShowSenders:
		return l.showSenders(ctx, s)
	case sql.ShowLeases:
		return l.showLeases(s), nil
	}
	return nil, sql.Unsupported(q.String())
}

// Databases returns the databases that the account may see.
func (l *Lister) Databases(s access.Session) []meta.Database {
	u := l.config.Access.UserOf(s)
	return slices.DeleteFunc(slices.Clone(l.config.Cluster.View().Databases), func(db meta.Database) bool {
		return !u.MaySee(db.Name, "", "")
	})
}
