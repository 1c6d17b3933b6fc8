package disk

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// fullDiskGrace is how long a full disk blocks rows before its host withdraws. It is long enough
// to release the retained WAL and to purge the trash.
const fullDiskGrace = 10 * time.Second

// A Withdrawer lets vgroups continue without this host while its disk is too full for rows
// (R52 in docs/internals/quorum.md).
type Withdrawer struct {
	Monitor *Monitor
	Host    Host
	Groups  Groups
	Log     *slog.Logger

	withdrawn atomic.Bool // some vgroups continue without this host; written by Run
}

// Run checks the disk every second until ctx ends.
func (w *Withdrawer) Run(ctx context.Context) error {
	var withdrawn []id.Group
	hadSpaceAt := time.Now()
	for loop.Tick(ctx, time.Second) == nil {
		var next []id.Group
		if w.Monitor.Level() < SpaceFull {
			hadSpaceAt = time.Now()
		} else if time.Since(hadSpaceAt) >= fullDiskGrace {
			next = w.Host.Overview().Withdrawals(withdrawn)
		}
		if !slices.Equal(next, withdrawn) {
			withdrawn = next
			w.Log.Info("vgroups that continue without this host's full disk changed", "vgroups", len(next))
			w.Groups.Withdraw(next)
			w.withdrawn.Store(len(next) > 0)
			w.Host.ReportSoon()
		}
	}
	return nil
}

// Findings returns the disk space finding of this host, which is named host, if there is one.
func (w *Withdrawer) Findings(host string) []alarm.Finding {
	if !w.withdrawn.Load() || w.Monitor.Level() != SpaceFull {
		return w.Monitor.Findings(host)
	}
	return []alarm.Finding{{
		Code: alarm.DiskFull, Object: host, Description: "the disk of " + w.Monitor.dir + " is full: vgroups continue without this host",
		Action: RemedyDeleteRows,
	}}
}
