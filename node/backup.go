package node

import (
	"context"
	"fmt"
	"io"
	"slices"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/data/schedule"
	"github.com/tarbitrator/tarbitrator/node/disk"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file adds the host-wide checks around backups: it stops a restore before it fills a disk,
// and exports a metric for overdue backups. It keeps no state. The time of each
// database's last backup is in the cluster metadata.

// backupService serves backups and restores. It keeps a restore from filling a disk.
type backupService struct {
	*backup.Service
	overview func() status.Overview
}

// Restore refuses rows once a host of the database has raised DISK_NEARLY_FULL. That is well
// before the host purges its trash or refuses ordinary writes. The error is not temporary,
// so the tool stops.
func (b backupService) Restore(ctx context.Context, s access.Session, r backup.RestoreRequest) (format.Report, error) {
	if d := b.overview().ShortOfSpace(r.Database); d != 0 {
		return format.Report{}, &outcome.CodedError{Code: errcode.Uncoded, Text: fmt.Sprintf(
			"the disk of %s is nearly full, and the rest is reserved for new rows and the trash: %s", status.DnodeName(d), disk.RemedyFreeDisk)}
	}
	return b.Service.Restore(ctx, s, r)
}

// executeBackup implements schedule.Runner.Execute. It first waits until this host serves.
func (n *Node) executeBackup(ctx context.Context, j schedule.Job) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-n.host.Started():
	}
	j.DataDir = n.config.DataDir
	return j.Run(ctx, n.config.BackupSocket, io.Discard)
}

// collectBackups writes the time of the least recently saved database. It names no database,
// because /metrics needs no account.
func (n *Node) collectBackups(t *api.Scrape) {
	databases := n.host.View().Databases
	if len(databases) == 0 {
		return
	}
	oldest := slices.MinFunc(databases, func(a, b meta.Database) int { return a.BackedUp.Compare(b.BackedUp) })
	t.Gauge("tnode_backup_end_time_seconds", "Time of the last backup of the least recently backed up database; 0 if a database has no backup.").Sample(float64(max(0, oldest.BackedUp.Unix())))
}
