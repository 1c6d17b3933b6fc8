package backups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements tnode restore. It walks the frames of a backup (source.go), creates the
// databases and super tables (stables.go), and posts the frames that hold rows to the cluster. It
// restores one vgroup at a time. As in SQL, a "stable" is a super table.
//
// The goroutine of Restore owns the restoreState. Up to maxInFlight other goroutines send frames and
// only call record. They all finish before the next vgroup begins.

// restoreState is the state of one call of Restore.
type restoreState struct {
	tool         *Tool
	selection    Selection
	ready        map[string]bool               // target databases known to exist, by their name in the cluster
	precisions   map[string]col.Precision      // of the target databases
	failed       map[string]error              // databases that could not be created, by their name in the backup
	defined      map[sql.TableName]bool        // super tables that were queued
	vgroups      []backup.PartSummary          // restored vgroups
	found        map[string]bool               // names in Selection.Tables found so far
	degrade      []*sql.AlterDatabase          // statements for setDegrade
	lacksDegrade map[string]*sql.AlterDatabase // the same for existing databases, which are only printed

	users []backup.User           // of the backup; nil for a stream
	sites map[string]*backup.Site // by database

	tables, rows uint64 // totals sent to the cluster

	mu      sync.Mutex      // guards the next two fields while senders run
	report  backup.Report   // of all frames; rows older than KEEP are not in it
	changes map[string]bool // the statements that have extended schemas

	// State of the current vgroup.
	skip      bool                     // its database is not selected, or could not be created
	stables   map[string]backup.Stable // super tables as the backup defines them, by name
	queued    []*sql.CreateTable       // super tables that must be created before the next rows
	database  string                   // target database
	apiPath   string                   // where frames are posted
	precision col.Precision            // of the backup
	senders   *errgroup.Group          // the goroutines that post frames; nil between vgroups
	defining  bool                     // they may be posting definitions of tables
	sendCtx   context.Context          //nolint:containedctx // the context of senders
}

// Restore restores a backup. If the backup lacks some of the chosen data or has damaged files, or
// a database or stream cannot be created, or rows do not fit, Restore restores the rest and returns an error
// that lists the missing data.
func (t *Tool) Restore(ctx context.Context, from string, sel Selection) error {
	in, err := t.open(from, sel)
	if err != nil {
		return err
	}
	defer in.close()
	if err := t.authenticate(in); err != nil {
		return err
	}

	r := &restoreState{
		tool:         t,
		selection:    sel,
		ready:        map[string]bool{},
		stables:      map[string]backup.Stable{},
		lacksDegrade: map[string]*sql.AlterDatabase{},
		found:        map[string]bool{},
		precisions:   map[string]col.Precision{},
		changes:      map[string]bool{},
		defined:      map[sql.TableName]bool{},
		failed:       map[string]error{},
	}
	r.users, r.sites = in.manifest.Users, map[string]*backup.Site{}
	missingErr := func() error {
		err := incompleteError(in.missing, in.gapAdvice())
		if conflicts := r.report.Err(); conflicts != nil {
			err = errors.Join(err, fmt.Errorf("%w\nRENAME the conflicting column or tag and repeat the restore, "+
				"or use --as to restore under another name", conflicts))
		}
		for _, name := range slices.Sorted(maps.Keys(r.failed)) {
			err = errors.Join(err, fmt.Errorf("skipped database %s: %w", name, r.failed[name]))
		}
		return err
	}

	if in.stream == nil { // only a directory lists its vgroups in advance
		if err := r.check(ctx, in.vgroups); err != nil {
			return errors.Join(err, missingErr())
		}
	}

	orderForStreams(in.vgroups)
	err = errors.Join(r.restoreAll(ctx, in), r.wait())
	if err != nil && sel.rebuilds {
		return err // the caller has its own advice, and creates the streams when it is repeated
	}

	complete := err == nil && missingErr() == nil
	streamsErr := errors.Join(r.createStreams(ctx, complete), r.createAlarms(ctx), r.createViews(ctx))
	r.setDegrade(ctx)
	for _, statement := range slices.Sorted(maps.Keys(r.changes)) {
		t.printf("Schema changed: %s", statement)
	}

	stored := uint64(r.report.Rows)
	allDatabasesFailed := len(r.failed) > 0 && len(r.ready) == 0
	if err != nil || allDatabasesFailed {
		if len(r.ready) > 0 {
			flag := "--merge"
			if sel.Overwrite {
				flag = "--overwrite"
			}
			err = fmt.Errorf("%w\nThe restore stopped after %s. The restored data is kept. "+
				"Fix the cause, then run it again with %s to restore the remaining rows", err, formatRows(stored), flag)
		}
		return errors.Join(err, missingErr(), streamsErr)
	}

	r.resumeSites(ctx)
	restored := rowsOfTables(stored, r.tables)
	if len(in.missing) > 0 { // salvaged tables are not counted
		restored = formatRows(stored)
	}
	t.printf("Restored: %s.", restored)
	if sel.Merge {
		t.printf("The count includes rows that already existed; their values were kept.")
	}
	if withinKeep := stored + uint64(r.report.Misfits); withinKeep < r.rows {
		t.printf("Skipped %s older than KEEP: to get all rows, lengthen it with ALTER DATABASE ... KEEP, and restore again with --merge.",
			formatRows(r.rows-withinKeep))
	}

	err = errors.Join(missingErr(), streamsErr)
	if err != nil && len(r.failed) == 0 {
		return GapsError{err}
	}
	return err
}

// restoreAll restores the chosen data, and fails if a chosen database or table is not in the backup.
func (r *restoreState) restoreAll(ctx context.Context, in *source) error {
	r.tool.estimate = estimate{time.Now(), in.vgroups}
	err := in.walk(func(f backup.Frame, p backup.PartSummary) error {
		if f.Kind.HasTables() {
			r.tool.progress(p, in.visits)
		}
		return r.restoreFrame(ctx, f, p)
	})
	if err == nil { // a damaged vgroup may lack its last frame
		err = r.createQueued(ctx)
	}
	if err != nil || len(r.failed) > 0 { // the chosen tables may be in a skipped database
		return err
	}
	if err := r.selection.validate(r.vgroups); err != nil {
		return err
	}
	for _, name := range r.selection.Tables {
		if !r.found[name] {
			return fmt.Errorf("table %q is not in the backup; give its name as SHOW TABLES prints it, without the database", name)
		}
	}
	return nil
}

// maxInFlight is the maximum number of frames in flight to the cluster.
const maxInFlight = 4

// restoreFrame handles the next frame of the backup. The first frame of a vgroup creates the
// database, and consecutive super tables are created together. Rows are sent in the background, and the
// vgroup's last frame waits for them.
func (r *restoreState) restoreFrame(ctx context.Context, f backup.Frame, vgroup backup.PartSummary) error {
	if f.Kind != backup.KindStable {
		if err := r.createQueued(ctx); err != nil {
			return err
		}
	}
	if f.Kind == backup.KindShard {
		return r.beginVgroup(ctx, vgroup.Shard)
	}
	if r.skip {
		return nil
	}

	switch f.Kind {
	case backup.KindStable:
		s, err := f.Stable()
		if err != nil {
			return err
		}
		r.stables[s.Name] = s
		if len(r.selection.Tables) == 0 || r.markIfSelected(s.Name) {
			r.queueStable(s)
		}
	case backup.KindTables, backup.KindBlocks:
		return r.restoreRows(ctx, f, vgroup)
	case backup.KindEnd:
		if err := r.wait(); err != nil {
			return err
		}
		r.vgroups = append(r.vgroups, vgroup)
		if !r.selection.filters() {
			r.tool.printf("%s", partSummary(vgroup))
		}
	}
	return nil
}

// restoreRows sends the selected tables and rows of f in the background.
func (r *restoreState) restoreRows(ctx context.Context, f backup.Frame, vgroup backup.PartSummary) error {
	if r.sendCtx.Err() != nil { // an earlier frame has failed, or ctx has ended
		return r.wait()
	}
	if r.selection.filters() || r.rescales() {
		var err error
		if f, err = r.filterFrame(ctx, f); err != nil || f.Kind == 0 {
			return err
		}
	}
	tables, rows, err := f.Counts()
	if err != nil {
		return err
	}
	// The part of a day may be older than a SET TAG, so it must not be the one that creates a table.
	if rows > 0 && r.defining {
		if err := r.wait(); err != nil {
			return err
		}
		r.startSenders(ctx)
	}
	r.defining = r.defining || tables > 0
	r.tables, r.rows = r.tables+tables, r.rows+rows
	r.senders.Go(func() error { return r.send(r.sendCtx, f) })
	return nil
}

// send writes a frame with tables into the cluster.
func (r *restoreState) send(ctx context.Context, f backup.Frame) error {
	resp, err := r.tool.client.Post(ctx, r.apiPath, f.Append(nil))
	if err != nil {
		return fmt.Errorf("restore database %s: %w", r.database, err)
	}
	defer resp.Close()
	var report backup.Report
	if err := json.NewDecoder(resp).Decode(&report); err != nil {
		return fmt.Errorf("read the number of restored rows: %w", err)
	}
	r.record(report)
	return nil
}

func (r *restoreState) record(report backup.Report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Add(report)
	for _, statement := range report.Changes {
		r.changes[statement] = true
	}
}

// markIfSelected reports whether name is in Selection.Tables, and records it as found if so.
func (r *restoreState) markIfSelected(name string) bool {
	wanted := slices.Contains(r.selection.Tables, name)
	r.found[name] = r.found[name] || wanted
	return wanted
}

// filterFrame returns a frame with the chosen tables and rows of f, or the zero Frame if there are
// none. The result has no blocks. It also creates their super tables, and converts timestamps.
func (r *restoreState) filterFrame(ctx context.Context, f backup.Frame) (backup.Frame, error) {
	tables, err := f.Tables(&r.tool.blocks)
	if err != nil {
		return f, err
	}
	if len(r.selection.Tables) > 0 {
		tables = slices.DeleteFunc(tables, func(t backup.Table) bool { return !r.markIfSelected(t.Name) && !r.markIfSelected(t.Stable) })
	}

	for i := range tables {
		t := &tables[i]
		t.Clip(r.selection.span(r.precision))
		if t.Stable != "" {
			r.queueStable(r.stables[t.Stable])
		}
	}
	if err := r.createQueued(ctx); err != nil {
		return f, err
	}

	if r.rescales() {
		var inexact backup.Report
		tables, inexact = backup.Rescale(tables, r.precision, r.precisions[r.database], r.database)
		// The rejected rows are never sent, so count them here. Restore subtracts all misfits from r.rows to find
		// the rows older than KEEP.
		r.rows += uint64(inexact.Misfits)
		r.record(inexact)
	}

	if len(tables) == 0 {
		return backup.Frame{}, nil
	}
	return backup.Pack(tables)
}

// rescales reports whether the current database has another precision than its backup.
func (r *restoreState) rescales() bool {
	live, existed := r.precisions[r.database]
	return existed && live != r.precision
}

// wait waits for the frames in flight and returns the first error.
func (r *restoreState) wait() error {
	if r.senders == nil {
		return nil
	}
	err := r.senders.Wait()
	r.senders = nil
	return err
}

// beginVgroup starts a vgroup and creates its database if necessary. If the database cannot be
// created, all its vgroups are skipped.
func (r *restoreState) beginVgroup(ctx context.Context, s backup.Shard) error {
	r.skip = !r.selection.includesVgroup(s) || r.failed[s.Database] != nil
	if r.skip {
		return nil
	}
	if len(r.selection.Databases) == 0 && isChangeLog(s) {
		users, err := r.tool.client.Query(ctx, "SHOW USERS") // any other account sees only itself
		if err != nil {
			return err
		}
		r.skip = !slices.ContainsFunc(users.Data, func(row []any) bool { return client.Text(row[users.Index("super")]) == "1" })
		if r.skip {
			r.tool.printf("Skipped %s, which only a super user may restore.", s.Database)
			return nil
		}
	}

	// --as allows only one database. In a stream, a second one is not known until it arrives.
	isSecondDatabase := len(r.failed) > 0 || len(r.vgroups) > 0 && r.vgroups[0].Shard.Database != s.Database
	if r.selection.As != "" && isSecondDatabase {
		return errMultipleDatabases
	}

	q, err := r.selection.target(s)
	if err == nil && !r.ready[q.Name] {
		r.noteSite(s, q.Name)
		err = r.create(ctx, q)
	}
	if err != nil {
		r.skip, r.failed[s.Database] = true, err
		// The other databases can still be restored, so only a cancellation ends the restore.
		return ctx.Err()
	}

	r.database, r.ready[q.Name], r.precision = q.Name, true, q.Options.Precision
	if _, known := r.precisions[q.Name]; !known { // tnode salvage may save a dropped database and its successor under one name
		r.precisions[q.Name] = r.precision
	}
	r.apiPath = "/api/v1/restore/" + url.PathEscape(r.database) + "?partial"
	if r.sites[r.database] != nil {
		r.apiPath += "&site"
	}
	if r.selection.Overwrite {
		r.apiPath += "&overwrite"
	}
	r.startSenders(ctx)
	return nil
}

// startSenders allows frames to be sent. None may be in flight.
func (r *restoreState) startSenders(ctx context.Context) {
	r.senders, r.sendCtx = errgroup.WithContext(ctx)
	r.senders.SetLimit(maxInFlight)
	r.defining = false
}
