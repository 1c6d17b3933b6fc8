package backups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements tnode restore. It walks the frames of a backup (source.go), creates the
// databases and super tables with SQL, and posts the frames that hold rows to the cluster. Here a
// part is all the data of one vgroup, and a "stable" is a super table.
//
// The goroutine of Load owns the restoreState. Up to maxInFlight other goroutines send frames and
// change only restoreState.stored. They all finish before the next part begins.

// Load restores a backup. If the backup lacks some of the chosen data or has damaged files, or
// a database cannot be created, Load restores the rest and returns an error that lists the
// missing data.
func (t *Tool) Load(ctx context.Context, from string, c Selection) error {
	in, err := t.open(from, c)
	if err != nil {
		return err
	}
	defer in.close()
	l := &restoreState{
		tool: t, selection: c, ready: map[string]bool{}, stables: map[string]backup.Stable{}, found: map[string]bool{},
		created: map[string]bool{}, defined: map[sql.TableName]*backup.Stable{}, failed: map[string]error{},
	}
	missingErr := func() error {
		err := incompleteError(in.missing, "To fill the gaps, restore another backup with --merge.")
		for _, name := range slices.Sorted(maps.Keys(l.failed)) {
			err = errors.Join(err, fmt.Errorf("skipped database %s: %w", name, l.failed[name]))
		}
		return err
	}
	if in.stream == nil {
		if err := l.check(ctx, in.parts); err != nil {
			return errors.Join(err, missingErr())
		}
	}
	err = errors.Join(l.restoreAll(ctx, in), l.wait())
	stored := l.stored.Load()
	if err != nil || len(l.failed) > 0 && len(l.ready) == 0 {
		if len(l.ready) > 0 {
			flag := "--merge"
			if c.Overwrite {
				flag = "--overwrite"
			}
			err = fmt.Errorf("%w\nThe restore stopped after %s rows, which are kept. Fix the cause, then run it again with %s to restore the remaining rows", err, formatCount(stored), flag)
		}
		return errors.Join(err, missingErr())
	}
	t.printf("Restored: %s.", rowsOfTables(stored, l.tables))
	if c.Merge {
		t.printf("The count includes rows that already existed; their values were kept.")
	}
	if stored < l.rows {
		t.printf("%s rows are older than KEEP and were skipped: to get them, lengthen it with ALTER DATABASE ... KEEP, and restore again with --merge.", formatCount(l.rows-stored))
	}
	return missingErr()
}

// restoreAll restores the chosen data, and fails if a chosen database or table is not in the backup.
func (l *restoreState) restoreAll(ctx context.Context, in *source) error {
	err := in.walk(func(f backup.Frame, p backup.Part) error { return l.frame(ctx, f, p) })
	if err != nil || len(l.failed) > 0 { // the chosen tables may be in a skipped database
		return err
	}
	if err := l.selection.validate(l.parts); err != nil {
		return err
	}
	for _, name := range l.selection.Tables {
		if !l.found[name] {
			return fmt.Errorf("table %q is not in the backup; give its name as SHOW TABLES prints it, without the database", name)
		}
	}
	return nil
}

// maxInFlight is the maximum number of frames in flight to the cluster.
const maxInFlight = 4

// restoreState is the state of one call of Load.
type restoreState struct {
	tool      *Tool
	selection Selection
	ready     map[string]bool                  // target databases known to exist
	created   map[string]bool                  // databases created by this restore
	failed    map[string]error                 // databases that could not be created, by their name in the backup
	defined   map[sql.TableName]*backup.Stable // super tables known to exist
	parts     []backup.Part                    // restored parts
	found     map[string]bool                  // names in Selection.Tables found so far

	tables, rows uint64        // numbers sent
	stored       atomic.Uint64 // rows that the cluster stored

	// State of the current part.
	skip    bool
	stables map[string]backup.Stable
	to      string // target database
	path    string
	unit    sql.Precision // timestamp precision
	senders *errgroup.Group
	sendCtx context.Context //nolint:containedctx // the context of senders
}

// frame restores one frame.
func (l *restoreState) frame(ctx context.Context, f backup.Frame, part backup.Part) error {
	if f.Kind == backup.KindShard {
		return l.begin(ctx, part.Shard)
	}
	if l.skip {
		return nil
	}
	switch f.Kind {
	case backup.KindStable:
		s, err := f.Stable()
		if err != nil {
			return err
		}
		l.stables[s.Name] = s
		if len(l.selection.Tables) > 0 && !l.wants(s.Name) {
			return nil
		}
		return l.ensureStable(ctx, s)
	case backup.KindTables:
		if l.sendCtx.Err() != nil {
			return l.wait()
		}
		if l.selection.filters() {
			var err error
			if f, err = l.filterFrame(ctx, f); err != nil || f.Kind == 0 {
				return err
			}
		}
		tables, rows, err := f.Counts()
		if err != nil {
			return err
		}
		l.tables, l.rows = l.tables+tables, l.rows+rows
		l.senders.Go(func() error { return l.send(l.sendCtx, f) })
		l.tool.progress(part)
	case backup.KindEnd:
		if err := l.wait(); err != nil {
			return err
		}
		if l.parts = append(l.parts, part); !l.selection.filters() {
			l.tool.printf("%s", partSummary(part))
		}
	}
	return nil
}

// send writes a frame with tables into the cluster.
func (l *restoreState) send(ctx context.Context, f backup.Frame) error {
	resp, err := l.tool.client.Post(ctx, l.path, f.Append(nil))
	if err != nil {
		return fmt.Errorf("restore database %s: %w", l.to, err)
	}
	defer resp.Close()
	var stored struct {
		Rows uint64 `json:"rows"`
	}
	if err := json.NewDecoder(resp).Decode(&stored); err != nil {
		return fmt.Errorf("read the number of restored rows: %w", err)
	}
	l.stored.Add(stored.Rows)
	return nil
}

// wants reports whether name is in Selection.Tables, and records it as found if so.
func (l *restoreState) wants(name string) bool {
	wanted := slices.Contains(l.selection.Tables, name)
	l.found[name] = l.found[name] || wanted
	return wanted
}

// filterFrame returns a frame with the chosen tables and rows of f, or the zero Frame if there are
// none. It also creates their super tables.
func (l *restoreState) filterFrame(ctx context.Context, f backup.Frame) (backup.Frame, error) {
	tables, err := f.Tables()
	if err != nil {
		return f, err
	}
	if len(l.selection.Tables) > 0 {
		tables = slices.DeleteFunc(tables, func(t backup.Table) bool { return !l.wants(t.Name) && !l.wants(t.Stable) })
	}
	for i := range tables {
		t := &tables[i]
		t.Clip(l.selection.span(l.unit))
		if t.Stable != "" {
			if err := l.ensureStable(ctx, l.stables[t.Stable]); err != nil {
				return f, err
			}
		}
	}
	if len(tables) == 0 {
		return backup.Frame{}, nil
	}
	return backup.Pack(tables)
}

// wait waits for the frames in flight and returns the first error.
func (l *restoreState) wait() error {
	if l.senders == nil {
		return nil
	}
	err := l.senders.Wait()
	l.senders = nil
	return err
}

// begin starts a part and creates its database if necessary. If the database cannot be created,
// all its parts are skipped.
func (l *restoreState) begin(ctx context.Context, s backup.Shard) error {
	if l.skip = !l.selection.includes(s.Database) || l.failed[s.Database] != nil; l.skip {
		return nil
	}
	if l.selection.As != "" && (len(l.failed) > 0 || len(l.parts) > 0 && l.parts[0].Shard.Database != s.Database) {
		return errMultipleDatabases
	}
	q, err := l.selection.target(s)
	if err == nil && !l.ready[q.Name] {
		err = l.create(ctx, q)
	}
	if err != nil {
		l.skip, l.failed[s.Database] = true, err
		return ctx.Err()
	}
	l.to, l.ready[q.Name], l.unit = q.Name, true, q.Options.Precision
	l.path = "/api/v1/restore/" + url.PathEscape(l.to)
	if l.selection.Overwrite {
		l.path += "?overwrite"
	}
	l.senders, l.sendCtx = errgroup.WithContext(ctx)
	l.senders.SetLimit(maxInFlight)
	return nil
}

// ensureStable creates a super table if necessary. Every part repeats all super tables of its database.
func (l *restoreState) ensureStable(ctx context.Context, s backup.Stable) error {
	name := sql.TableName{Database: l.to, Name: s.Name}
	if l.defined[name] != nil {
		return l.mergeSchema(ctx, name, s)
	}
	q := sql.CreateTable{Table: name, Columns: s.Columns, Tags: s.Tags, IfNotExists: true}
	if _, err := l.tool.client.Exec(ctx, q.String()); err != nil {
		return fmt.Errorf("super table %s: %w", name, err)
	}
	l.defined[name] = &s
	return nil
}

// mergeSchema merges s, the definition in a later part, into an existing super table. The two
// differ if the table was altered during the backup. It changes nothing in a database that existed
// before the restore, because its writers rely on the columns.
func (l *restoreState) mergeSchema(ctx context.Context, name sql.TableName, s backup.Stable) error {
	if !l.created[name.Database] {
		return nil
	}
	for _, step := range l.defined[name].Merge(s) {
		q := &sql.AlterTable{Table: name, Stable: true, Alteration: step}
		l.tool.printf("%s was altered while the backup was taken: %s", name, q)
		if _, err := l.tool.client.Exec(ctx, q.String()); err != nil {
			return fmt.Errorf("super table %s: %w", name, err)
		}
	}
	return nil
}

// check detects, before anything is written, errors that would abort the restore of parts.
func (l *restoreState) check(ctx context.Context, parts []backup.Part) error {
	if err := l.selection.validate(parts); err != nil {
		return err
	}
	for _, p := range parts {
		q, err := l.selection.target(p.Shard)
		if err != nil {
			continue // begin skips this database
		}
		if _, err := l.exists(ctx, q); err != nil {
			return err
		}
	}
	return nil
}

// exists reports whether a database exists. It fails if the restore may not use or create it.
func (l *restoreState) exists(ctx context.Context, q *sql.CreateDatabase) (bool, error) {
	names, err := l.tool.client.Query(ctx, "SHOW DATABASES")
	if err != nil {
		return false, err
	}
	if !slices.ContainsFunc(names.Data, func(row []any) bool { return row[0] == q.Name }) {
		return false, l.checkPipes(ctx, q)
	}
	if !l.selection.Merge && !l.selection.Overwrite {
		return true, fmt.Errorf("database %s exists and was not changed: use --as to restore under another name, --merge to add missing data or resume an interrupted restore, or --overwrite to replace values written since the backup", q.Name)
	}
	shown, err := l.tool.client.Query(ctx, (&sql.Show{Kind: sql.ShowCreateDatabase, Database: q.Name}).String())
	if err != nil {
		return true, err
	}
	// Timestamps are integers, so a different precision would change their meaning.
	if _, has, _ := strings.Cut(shown.Text(0, 1), " PRECISION '"); !strings.HasPrefix(has, q.Options.Precision.String()) {
		return true, fmt.Errorf("database %s has precision %.2s, but the backup has %s: use --as to restore under another name", q.Name, has, q.Options.Precision)
	}
	return true, nil
}

// checkPipes refuses to create a database that a pipe would ship or fill. Restored rows, tags
// and columns are new writes, so they would win over the newer data of the other cluster.
func (l *restoreState) checkPipes(ctx context.Context, q *sql.CreateDatabase) error {
	if q.NoReplicate {
		return nil
	}
	pipes, err := l.tool.client.Query(ctx, "SHOW PIPES")
	if err != nil {
		return err
	}
	const nameColumn, databasesColumn = 0, 5
	for row := range pipes.Data {
		databases := strings.Split(pipes.Text(row, databasesColumn), ",")
		if slices.Contains(databases, q.Name) || databases[0] == "*" && q.Name != "log" && q.Name != "audit" {
			return fmt.Errorf(pipedAdvice, q.Name, pipes.Text(row, nameColumn), q)
		}
	}
	sources, err := l.tool.client.Query(ctx, "SHOW REPLICATION SOURCES")
	if err != nil {
		return err
	}
	const sourceColumn, databaseColumn = 2, 3
	for row := range sources.Data {
		if sources.Text(row, databaseColumn) == q.Name {
			return fmt.Errorf(sinkAdvice, q.Name, sources.Text(row, sourceColumn), q)
		}
	}
	return nil
}

const sinkAdvice = `database %[1]s was not restored: %[2]s replicates it to this cluster, and the backup would override its newer data.
Create an empty database, which the pipe will fill:
  %[3]s
If that cluster has lost the data too, restore it there. To read the backup only, use --as`

const pipedAdvice = `database %[1]s was not restored: pipe %[2]s would replicate the backup, overwriting newer data in the other cluster.
Create an empty database:
  %[3]s
If the other cluster has the data, resync from it:
  tnode replica start -f OTHER_HOST -t THIS_HOST %[1]s
If neither cluster has it, repeat this restore with --merge. To read the backup only, use --as`

const codeFewDnodes = 0x0334

// create creates a database, unless it exists and the restore may use it.
func (l *restoreState) create(ctx context.Context, q *sql.CreateDatabase) error {
	if found, err := l.exists(ctx, q); found || err != nil {
		return err
	}
	q.Restored = true // set late: errors from exists print q as the statement for an empty database
	_, err := l.tool.client.Exec(ctx, q.String())
	l.created[q.Name] = err == nil
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Code == codeFewDnodes {
		return fmt.Errorf("create database %s: %w; --replica 1 restores it with one replica", q.Name, err)
	}
	return err
}
