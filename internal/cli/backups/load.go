package backups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Load restores a backup. If the backup lacks some of the chosen data or has damaged files, or
// a database cannot be created, Load restores the rest and returns an error that lists what
// is missing.
func (t *Tool) Load(ctx context.Context, from string, c Choice) error {
	in, err := t.open(from, c)
	if err != nil {
		return err
	}
	defer in.close()
	l := &load{
		tool: t, choice: c, ready: map[string]bool{}, stables: map[string]backup.Stable{}, found: map[string]bool{},
		created: map[string]bool{}, defined: map[sql.TableName]*backup.Stable{}, failed: map[string]error{},
	}
	lacks := func() error {
		err := incomplete(in.lacks, "To fill the gaps, restore another backup with --merge.")
		for _, name := range slices.Sorted(maps.Keys(l.failed)) {
			err = errors.Join(err, fmt.Errorf("skipped database %s: %w", name, l.failed[name]))
		}
		return err
	}
	if in.stream == nil {
		if err := l.check(ctx, in.parts); err != nil {
			return errors.Join(err, lacks())
		}
	}
	err = errors.Join(l.all(ctx, in), l.wait())
	stored := l.stored.Load()
	if err != nil || len(l.failed) > 0 && len(l.ready) == 0 {
		if len(l.ready) > 0 {
			flag := "--merge"
			if c.Overwrite {
				flag = "--overwrite"
			}
			err = fmt.Errorf("%w\nThe restore stopped after %s rows, which are kept. Fix the cause, then run it again with %s to restore the remaining rows", err, grouped(stored), flag)
		}
		return errors.Join(err, lacks())
	}
	t.say("Restored: %s.", rowsOfTables(stored, l.tables))
	if c.Merge {
		t.say("That number includes the rows that already existed; their values were kept.")
	}
	if stored < l.rows {
		t.say("%s rows are older than KEEP and were left out: to get them, create a database with a longer KEEP and restore into it with --as and --merge.", grouped(l.rows-stored))
	}
	return lacks()
}

// all restores the chosen data, and fails if a chosen database or table is not in the backup.
func (l *load) all(ctx context.Context, in *source) error {
	err := in.walk(func(f backup.Frame, p backup.Part) error { return l.frame(ctx, f, p) })
	if err != nil || len(l.failed) > 0 { // a skipped database may have what was chosen
		return err
	}
	if err := l.choice.fits(l.parts); err != nil {
		return err
	}
	for _, name := range l.choice.Tables {
		if !l.found[name] {
			return fmt.Errorf("table %q is not in the backup; give its name without the database", name)
		}
	}
	return nil
}

// atOnce is how many frames are on their way into the cluster.
const atOnce = 4

// load is one Load.
type load struct {
	tool    *Tool
	choice  Choice
	ready   map[string]bool                  // databases that are there
	created map[string]bool                  // those of them that it has made
	failed  map[string]error                 // databases that could not be created, by their name in the backup
	defined map[sql.TableName]*backup.Stable // super tables that are there
	parts   []backup.Part                    // that were put back
	found   map[string]bool                  // of Choice.Tables

	tables, rows uint64        // that were sent
	stored       atomic.Uint64 // of these rows

	// Of the part at hand:
	skip    bool
	stables map[string]backup.Stable
	to      string // the database
	path    string
	unit    sql.Precision // of its timestamps
	sending *errgroup.Group
	during  context.Context //nolint:containedctx // of sending
}

// frame puts one frame back.
func (l *load) frame(ctx context.Context, f backup.Frame, part backup.Part) error {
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
		if len(l.choice.Tables) > 0 && !l.wants(s.Name) {
			return nil
		}
		return l.stable(ctx, s)
	case backup.KindTables:
		if l.during.Err() != nil {
			return l.wait()
		}
		if l.choice.filters() {
			var err error
			if f, err = l.pick(ctx, f); err != nil || f.Kind == 0 {
				return err
			}
		}
		tables, rows, err := f.Counts()
		if err != nil {
			return err
		}
		l.tables, l.rows = l.tables+tables, l.rows+rows
		l.sending.Go(func() error { return l.send(l.during, f) })
		l.tool.progress(part)
	case backup.KindEnd:
		if err := l.wait(); err != nil {
			return err
		}
		if l.parts = append(l.parts, part); !l.choice.filters() {
			l.tool.say("%s", line(part))
		}
	}
	return nil
}

// send writes a frame with tables into the cluster.
func (l *load) send(ctx context.Context, f backup.Frame) error {
	answer, err := l.tool.client.Post(ctx, l.path, f.Append(nil))
	if err != nil {
		return fmt.Errorf("restore database %s: %w", l.to, err)
	}
	defer answer.Close()
	var stored struct {
		Rows uint64 `json:"rows"`
	}
	if err := json.NewDecoder(answer).Decode(&stored); err != nil {
		return fmt.Errorf("read how many rows were put back: %w", err)
	}
	l.stored.Add(stored.Rows)
	return nil
}

// wants reports whether a name is one of those that are wanted.
func (l *load) wants(name string) bool {
	wanted := slices.Contains(l.choice.Tables, name)
	l.found[name] = l.found[name] || wanted
	return wanted
}

// pick returns a frame with the chosen tables and rows of f, or the zero Frame if there are
// none. It also creates their super tables.
func (l *load) pick(ctx context.Context, f backup.Frame) (backup.Frame, error) {
	tables, err := f.Tables()
	if err != nil {
		return f, err
	}
	if len(l.choice.Tables) > 0 {
		tables = slices.DeleteFunc(tables, func(t backup.Table) bool { return !l.wants(t.Name) && !l.wants(t.Stable) })
	}
	for i := range tables {
		t := &tables[i]
		t.Clip(l.choice.span(l.unit))
		if t.Stable != "" {
			if err := l.stable(ctx, l.stables[t.Stable]); err != nil {
				return f, err
			}
		}
	}
	if len(tables) == 0 {
		return backup.Frame{}, nil
	}
	return backup.Pack(tables)
}

// wait waits for what is on its way.
func (l *load) wait() error {
	if l.sending == nil {
		return nil
	}
	err := l.sending.Wait()
	l.sending = nil
	return err
}

// begin makes sure that the database of a part is there. If it cannot be created, its parts are skipped.
func (l *load) begin(ctx context.Context, s backup.Shard) error {
	if l.skip = !l.choice.takes(s.Database) || l.failed[s.Database] != nil; l.skip {
		return nil
	}
	if l.choice.As != "" && (len(l.failed) > 0 || len(l.parts) > 0 && l.parts[0].Shard.Database != s.Database) {
		return errSeveral
	}
	q, err := l.choice.target(s)
	if err == nil && !l.ready[q.Name] {
		err = l.create(ctx, q)
	}
	if err != nil {
		l.skip, l.failed[s.Database] = true, err
		return ctx.Err()
	}
	l.to, l.ready[q.Name], l.unit = q.Name, true, q.Options.Precision
	l.path = "/api/v1/restore/" + url.PathEscape(l.to)
	if l.choice.Overwrite {
		l.path += "?overwrite"
	}
	l.sending, l.during = errgroup.WithContext(ctx)
	l.sending.SetLimit(atOnce)
	return nil
}

// stable makes sure that a super table is there. Every part has all of its database.
func (l *load) stable(ctx context.Context, s backup.Stable) error {
	name := sql.TableName{Database: l.to, Name: s.Name}
	if l.defined[name] != nil {
		return l.unite(ctx, name, s)
	}
	q := sql.CreateTable{Table: name, Columns: s.Columns, Tags: s.Tags, IfNotExists: true}
	if _, err := l.tool.client.Exec(ctx, q.String()); err != nil {
		return fmt.Errorf("super table %s: %w", name, err)
	}
	l.defined[name] = &s
	return nil
}

// unite gives a super table what a later part has more: it was altered while the backup was taken.
// One that was there before is left alone, as its writers count on its columns.
func (l *load) unite(ctx context.Context, name sql.TableName, s backup.Stable) error {
	if !l.created[name.Database] {
		return nil
	}
	for _, step := range l.defined[name].Unite(s) {
		q := &sql.AlterTable{Table: name, Stable: true, Alteration: step}
		l.tool.say("%s was altered while the backup was taken: %s", name, q)
		if _, err := l.tool.client.Exec(ctx, q.String()); err != nil {
			return fmt.Errorf("super table %s: %w", name, err)
		}
	}
	return nil
}
