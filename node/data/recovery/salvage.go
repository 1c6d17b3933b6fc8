package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"os"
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

// This file implements tnode salvage, which takes a backup of the rows that a stopped host cannot serve.
// It applies each log to its end, because the stored commit index may be too low. It flushes the result
// only in a directory that cannot run again without tnode recover, which does the same.
//
// StoppedHost.groups lacks a replica that was replaced, or whose WAL is damaged. Such old files are saved
// with the entries that are readable after them. They follow the current replica in the backup, newest
// first, because a merge keeps the first value.

// Salvaged is the outcome of Salvage.
//
// Invariant: each directory of a selected database has a part in Manifest, or is in Failed or Omitted.
type Salvaged struct {
	Manifest format.Manifest
	Failed   []error  // one for each directory that could not be saved
	Omitted  []string // directories that a DROP DATABASE or a split has made obsolete
	Dropped  []string // databases that were saved although they were dropped
}

// Salvage writes rows of a stopped host as a backup stream. It saves the old files of replaced
// replicas. If the host is stale, diverged or abandoned, or has lost its WAL or its metadata, it also saves the current replicas.
// An empty list of databases means all. It calls lost with a description of each loss that it finds.
// Unless it returns an error, the stream is valid, even if some directories have failed.
func Salvage(ctx context.Context, config conf.Config, databases []string, to io.Writer, lost func(string)) (r Salvaged, err error) {
	h := &StoppedHost{config: config, log: slog.New(slog.DiscardHandler)}
	defer func() { err = errors.Join(err, h.Close()) }()
	sources, err := h.openForSalvage()
	if err != nil {
		return r, err
	}

	for _, s := range h.selectSources(sources, databases, &r) {
		lostHere := func(what string) { lost(fmt.Sprintf("%s, vgroup %d: %s", s.db.Name, s.Group, what)) }
		part, err := h.salvageReplica(ctx, s.db, s, to, lostHere)
		if errors.Is(err, errSkipped) {
			r.Failed = append(r.Failed, err)
			continue
		}
		if err != nil {
			return r, fmt.Errorf("save vgroup %d of database %s: %w", s.Group, s.db.Name, err)
		}
		r.Manifest.Parts = append(r.Manifest.Parts, part)
	}

	if len(r.Manifest.Parts) == 0 {
		return r, errors.Join(errors.New("this host has no vgroup to save"), errors.Join(r.Failed...))
	}
	r.Manifest.Taken = time.Now().UTC()
	b, err := r.Manifest.Append(nil)
	if err == nil {
		_, err = to.Write(b)
	}
	return r, err
}

// selectSources returns the sources to save, grouped by database. It records in r those that have no database.
func (h *StoppedHost) selectSources(sources []source, databases []string, r *Salvaged) (selected []source) {
	for _, s := range sources {
		if s.Group == id.Mnode {
			continue
		}

		// Dropped rows must not return. After a recovery, however, the operator may have dropped a database that only looked empty.
		// A stale directory may have been restored for just such a database.
		db, exists := databaseOf(h.view.Databases, s.Group)
		wasRemoved := !exists && s.Group < h.view.NextGroup
		if wasRemoved && !s.AwaitsSalvage(h.record) && !s.IsOfPredecessor(h.record) {
			r.Omitted = append(r.Omitted, s.Dir)
			continue
		}
		if !exists {
			var err error
			db, err = h.formerDatabase(s)
			if err != nil {
				r.Failed = append(r.Failed, fmt.Errorf("%w %s: %w", errSkipped, s.Dir, err))
				continue
			}
		}

		named := slices.ContainsFunc(databases, func(name string) bool { return name == db.Name || h.view.DatabaseName(name) == db.Name })
		if !named && len(databases) > 0 {
			continue
		}
		if wasRemoved && !slices.Contains(r.Dropped, db.Name) {
			r.Dropped = append(r.Dropped, db.Name)
		}
		s.db = db
		selected = append(selected, s)
	}

	slices.SortStableFunc(selected, func(a, b source) int { return cmp.Compare(a.db.Name, b.db.Name) })
	return selected
}

// formerDatabase finds the database of s in the trash, or in the View that was set aside with s.
func (h *StoppedHost) formerDatabase(s source) (meta.Database, error) {
	if trashed := h.view.TrashedWith(s.Group); trashed != nil {
		return trashed.Database, nil
	}
	then, err := record.LoadView(s.Dir)
	if db, found := databaseOf(then.Databases, s.Group); found {
		return db, nil
	}
	return meta.Database{}, cmp.Or(err, errors.New("the definition of its database is lost"))
}

func databaseOf(databases []meta.Database, g id.Group) (meta.Database, bool) {
	for _, db := range databases {
		if slices.Contains(db.Groups, g) {
			return db, true
		}
	}
	return meta.Database{}, false
}

// A source is a directory with rows of a vgroup.
type source struct {
	host.OldFiles
	current bool          // it is the replica whose log is in StoppedHost.wal
	db      meta.Database // set by selectSources
}

// openForSalvage opens the data directory, and reads its newest metadata. It returns the directories to save.
func (h *StoppedHost) openForSalvage() (sources []source, _ error) {
	if err := h.openRecord(); err != nil {
		return nil, err
	}
	err := h.openLog()
	lacksWAL := errors.As(err, new(*wal.DamageError)) || errors.Is(err, record.ErrStaleWAL)
	if err != nil && !lacksWAL {
		return nil, err
	}
	setAside, err := host.ListOldFiles(h.config.DataDir)
	if err != nil {
		return nil, err
	}

	// A replica of the mnode that replaces another may still be incomplete. tnode recover then cannot use this host.
	logged, logErr := h.readView()
	cached, cacheErr := record.LoadView(h.config.DataDir)
	h.view = logged
	cacheIsNewer := logErr == nil && cacheErr == nil && cached.After(logged)
	lacksMetadata := len(setAside) > 0 && (logErr != nil || cacheIsNewer)
	if logErr != nil || lacksMetadata {
		if cacheErr != nil {
			return nil, errors.Join(logErr, cacheErr)
		}
		h.view = cached
	}

	isStale := h.record.StaleReason() != "" // also if it is diverged or abandoned
	if lacksWAL || lacksMetadata || isStale || slices.ContainsFunc(h.record.Replicas(), h.hasLostLog) {
		for _, g := range slices.Sorted(maps.Keys(newInventory(h.record, h.groups).Replicas)) {
			sources = append(sources, source{OldFiles: host.OldFiles{Dir: host.ReplicaDir(h.config.DataDir, g), Group: g}, current: true})
		}
	}
	for _, old := range h.withStoppedReplicas(setAside) {
		sources = append(sources, source{OldFiles: old})
	}
	if len(sources) == 0 {
		return nil, errors.New("this host is not marked as stale, diverged or abandoned, has a usable WAL, " +
			"and has no files of a replaced replica: start it, and use tnode backup; if it then reports a stale data directory, try again")
	}
	return sources, nil
}

// isExcluded reports whether the host cannot run again without tnode recover.
func (h *StoppedHost) isExcluded() bool {
	return h.record.Diverged() || h.record.StaleCause() == peer.Abandoned
}

// OldFiles returns the directories with rows that a recovery does not use, newest first. Salvage saves those rows.
func (h *StoppedHost) OldFiles() ([]host.OldFiles, error) {
	setAside, err := host.ListOldFiles(h.config.DataDir)
	return h.withStoppedReplicas(setAside), err
}

// withStoppedReplicas returns the replicas of vgroups in setAside, after those that are not set aside yet.
func (h *StoppedHost) withStoppedReplicas(setAside []host.OldFiles) (list []host.OldFiles) {
	lostWAL := filepath.Join(h.config.DataDir, "wal")
	if h.wal != nil && len(setAside) > 0 { // otherwise it is still in its place
		lostWAL = cmp.Or(setAside[0].WAL, lostWAL)
	}
	for _, e := range h.record.Replicas() {
		dir := host.ReplicaDir(h.config.DataDir, e.Group)
		_, err := os.Stat(dir)
		awaitsMove := e.SetAside && err == nil
		if awaitsMove || h.hasLostLog(e) {
			list = append(list, host.OldFiles{Dir: dir, Group: e.Group, WAL: lostWAL})
		}
	}
	return slices.DeleteFunc(append(list, setAside...), func(old host.OldFiles) bool { return old.Group <= id.Mnode })
}

// hasLostLog reports whether the WAL lacks a replica that was created.
func (h *StoppedHost) hasLostLog(e record.Entry) bool {
	_, inLog := h.groupState(e.Group)
	return e.Phase == record.PhaseCreated && !inLog
}

// errSkipped means that nothing of a directory was written, so the stream can continue with the others.
var errSkipped = errors.New("skipped")

// salvageReplica opens one replica, applies the rest of its log, and writes its rows.
func (h *StoppedHost) salvageReplica(
	ctx context.Context, db meta.Database, s source, to io.Writer, lost func(string),
) (_ format.PartSummary, err error) {
	g, _ := h.groupState(s.Group)
	if !s.current {
		g.Group, g.Checkpoint = s.Group, math.MaxUint64 // selects the newest state
	}
	v, err := h.openReplica(db, g, s.Dir)
	if err != nil && !s.current { // this may be why it was replaced, and the other directories may be intact
		return format.PartSummary{}, fmt.Errorf("%w %s: %w", errSkipped, s.Dir, err)
	}
	if err != nil {
		return format.PartSummary{}, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()

	switch {
	case !s.current:
		err = replayReadable(v, s.LogDir(), lost)
	case max(v.Applied(), 1) < g.Checkpoint:
		err = fmt.Errorf("its files end at entry %d, but were durable up to entry %d", v.Applied(), g.Checkpoint)
	default:
		if h.isExcluded() {
			go func() { _ = v.Run(ctx) }() // flushes during a long replay; Close ends it
		}
		err = h.replay(v, s.Group, g.Checkpoint, g.Last.Index)
	}
	if err == nil {
		err = skipDamagedRows(ctx, v, lost)
	}
	if err != nil {
		return format.PartSummary{}, err
	}
	return backup.WriteReplica(ctx, h.record.Identity().Cluster, db, v, to)
}

// replayReadable applies the entries that the WAL in dir, if any, still has for v. It skips the others, as tnode skip-entry does.
func replayReadable(v *vnode.Vnode, dir string, lost func(string)) error {
	if dir == "" {
		return nil
	}
	files, err := wal.DirFS(dir)
	if err != nil {
		return err
	}
	after := max(v.Applied(), 1) // entry 1 is the initial record
	stored, err := wal.Salvage(files, v.Group(), after)
	if err != nil || len(stored) == 0 {
		return err
	}
	if missing := int(stored[len(stored)-1].Index-after) - len(stored); missing > 0 {
		lost(fmt.Sprintf("%d of the %d entries since the last flush; if they created or altered a table, also its later rows",
			missing, missing+len(stored)))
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
