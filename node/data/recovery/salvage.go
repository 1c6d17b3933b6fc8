package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file implements tnode salvage, which takes a backup of a stopped host that can no longer
// serve. It applies each log to its end, because the stored commit index may be too low. That is
// safe only for a directory that cannot run again without tnode recover, which does the same.
//
// If the WAL is damaged, or was set aside for that reason, StoppedHost.groups lacks the replicas. Each then
// consists of its files and of the entries that are readable after them.

// Salvage writes the rows of a data directory that is diverged or abandoned, or whose WAL is damaged, as a backup
// stream, and returns its manifest. An empty list of databases means all.
// It omits the vgroups of other hosts. It calls lost with a description of each loss that it finds.
func Salvage(ctx context.Context, config conf.Config, databases []string, to io.Writer, lost func(string)) (m format.Manifest, err error) {
	h := &StoppedHost{config: config, log: slog.New(slog.DiscardHandler)}
	defer func() { err = errors.Join(err, h.Close()) }()
	if err := h.openForSalvage(); err != nil {
		return m, err
	}
	for _, db := range h.view.Databases {
		named := slices.ContainsFunc(databases, func(name string) bool { return h.view.DatabaseName(name) == db.Name })
		selected := named || len(databases) == 0
		for _, g := range db.Groups {
			local := slices.ContainsFunc(h.record.Replicas(), func(e record.Entry) bool { return e.Group == g && e.Phase == record.PhaseCreated })
			if !local || !selected {
				continue
			}
			part, err := h.salvageReplica(ctx, db, g, to, func(what string) { lost(fmt.Sprintf("%s, vgroup %d: %s", db.Name, g, what)) })
			if err != nil {
				return m, fmt.Errorf("save vgroup %d of database %s: %w", g, db.Name, err)
			}
			m.Parts = append(m.Parts, part)
		}
	}
	if len(m.Parts) == 0 {
		return m, errors.New("this host has no vgroup to save")
	}
	m.Taken = time.Now().UTC()
	b, err := m.Append(nil)
	if err == nil {
		_, err = to.Write(b)
	}
	return m, err
}

// openForSalvage opens the data directory, and reads its newest metadata.
func (h *StoppedHost) openForSalvage() (err error) {
	switch err := h.open(); {
	case errors.As(err, new(*wal.DamageError)), errors.Is(err, record.ErrStaleWAL):
	case err != nil:
		return err
	case slices.ContainsFunc(h.record.Replicas(), h.hasLostLog):
	case !h.record.Diverged() && h.record.StaleCause() != peer.Abandoned:
		return errors.New("this host has not stopped as diverged or abandoned, and its WAL is usable: start it, and use tnode backup")
	}
	if _, ok := h.groupState(id.Mnode); ok {
		h.view, err = h.readView()
	} else {
		h.view, err = record.LoadView(h.config.DataDir)
	}
	return err
}

// hasLostLog reports whether the WAL lacks a replica that was created.
func (h *StoppedHost) hasLostLog(e record.Entry) bool {
	_, inLog := h.groupState(e.Group)
	return e.Phase == record.PhaseCreated && !inLog
}

// damagedWAL returns the WAL that has the entries of the replicas whose log is lost.
func (h *StoppedHost) damagedWAL() (wal.FS, error) {
	dir, err := host.SetAsideWAL(h.config.DataDir)
	if err != nil {
		return nil, err
	}
	if h.wal == nil || dir == "" { // it is still in its place
		dir = filepath.Join(h.config.DataDir, "wal")
	}
	return wal.DirFS(dir)
}

// salvageReplica opens one replica, applies the rest of its log, and writes its rows.
func (h *StoppedHost) salvageReplica(ctx context.Context, db meta.Database, group id.Group, to io.Writer, lost func(string)) (_ format.PartSummary, err error) {
	g, inLog := h.groupState(group)
	if !inLog {
		g.Group, g.Checkpoint = group, math.MaxUint64 // selects the newest state
	}
	v, err := h.openReplica(db, g)
	if err != nil {
		return format.PartSummary{}, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	switch {
	case !inLog:
		err = h.replayReadable(v, lost)
	case max(v.Applied(), 1) < g.Checkpoint:
		err = fmt.Errorf("its files end at entry %d, but were durable up to entry %d", v.Applied(), g.Checkpoint)
	default:
		go func() { _ = v.Run(ctx) }() // flushes during a long replay; Close ends it
		err = h.replay(v, group, g.Checkpoint, g.Last.Index)
	}
	if err == nil {
		err = skipDamagedRows(ctx, v, lost)
	}
	if err != nil {
		return format.PartSummary{}, err
	}
	return backup.WriteReplica(ctx, h.record.Identity().Cluster, db, v, to)
}

// replayReadable applies the entries that a damaged WAL still has for v. It skips the others, as tnode skip-entry does.
func (h *StoppedHost) replayReadable(v *vnode.Vnode, lost func(string)) error {
	files, err := h.damagedWAL()
	if err != nil {
		return err
	}
	after := max(v.Applied(), 1) // entry 1 is the initial record
	stored, err := wal.Salvage(files, v.Group(), after)
	if err != nil || len(stored) == 0 {
		return err
	}
	if missing := int(stored[len(stored)-1].Index-after) - len(stored); missing > 0 {
		lost(fmt.Sprintf("%d of the %d entries since the last flush; if they created or altered a table, also its later rows", missing, missing+len(stored)))
	}
	if err := applyStored(v, stored); err != nil {
		lost(fmt.Sprint("the entries from this one on: ", err))
	}
	return nil
}

// skipDamagedRows reads all rows of v, and gives up those that are unreadable.
func skipDamagedRows(ctx context.Context, v *vnode.Vnode, lost func(string)) error {
	for {
		_, err := v.Digest(ctx)
		d := v.Damage()
		if err == nil || d.Ranges == 0 {
			return err
		}
		lost(d.Rows())
		if err := v.AcceptLoss(ctx); err != nil {
			return err
		}
	}
}
