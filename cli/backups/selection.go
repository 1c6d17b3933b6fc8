package backups

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file defines the options of a restore: which databases, tables and times to restore, and
// under which name. A part is the data of one vgroup in the backup.

// A Selection specifies the data to restore and its destination. Names must match exactly.
type Selection struct {
	Databases []string // databases to restore; empty means all
	Tables    []string // names of tables or super tables; empty means all
	As        string   // new name for a single database
	Replica   int      // replica count of created databases; zero keeps the original
	// Only rows with timestamps in [From, To) are restored. A zero time is no bound.
	From, To time.Time
	// An existing database is not changed unless Merge or Overwrite is set.
	Merge     bool // only absent cells are written
	Overwrite bool // the backup's values replace existing ones

	rebuilds bool      // the restore is a part of Tool.Rebuild
	streams  *[]string // if not nil, the statements that replace those of the backup
	alarms   *[]string // likewise
	// manifestSum, if it is not nil, identifies the manifest that the recovery key has authenticated.
	manifestSum []byte
}

func (sel *Selection) includes(database string) bool {
	return len(sel.Databases) == 0 || slices.Contains(sel.Databases, database)
}

// includesVgroup is like includes. The change log belongs to a restore of everything, or to one that names it.
func (sel *Selection) includesVgroup(s backup.Shard) bool {
	isPartial := len(sel.Databases) == 0 && (sel.As != "" || sel.filters())
	return sel.includes(s.Database) && (!isPartial || !isChangeLog(s))
}

func isChangeLog(s backup.Shard) bool {
	q, err := new(Selection).target(s)
	return err == nil && createsChangeLog(q)
}

func createsChangeLog(q *sql.CreateDatabase) bool {
	return meta.IsChangeLogName(q.Name) && q.Changes.DiskPercent != 0
}

// includesDay reports whether a day overlaps [From, To).
func (sel *Selection) includesDay(d backup.Day) bool {
	start := d.Start()
	return (sel.To.IsZero() || start.Before(sel.To)) && (sel.From.IsZero() || start.Add(24*time.Hour).After(sel.From))
}

// span returns From and To as timestamps.
func (sel *Selection) span(p col.Precision) (from, to int64) {
	from, to = math.MinInt64, math.MaxInt64
	if !sel.From.IsZero() {
		from = p.Of(sel.From)
	}
	if !sel.To.IsZero() {
		to = p.Of(sel.To)
	}
	return from, to
}

// filters reports whether only some tables or rows of a database are chosen.
func (sel *Selection) filters() bool {
	return len(sel.Tables) > 0 || !sel.From.IsZero() || !sel.To.IsZero()
}

var errMultipleDatabases = errors.New("--as applies to one database, but the backup has several: select one with --database")

// validate returns an error if parts lack a chosen database, or span several databases while As is set.
func (sel *Selection) validate(parts []backup.PartSummary) error {
	has := map[string]bool{}
	for _, p := range parts {
		has[p.Shard.Database] = true
	}
	for _, name := range sel.Databases {
		if !has[name] {
			return fmt.Errorf("the backup has no database %s: tnode backup verify lists its databases", name)
		}
	}
	if sel.As != "" && len(has) > 1 {
		return errMultipleDatabases
	}
	return nil
}

// target returns the statement that creates the database for a part.
func (sel *Selection) target(s backup.Shard) (*sql.CreateDatabase, error) {
	parsed, err := sql.Parse("CREATE DATABASE d " + s.Options)
	if err != nil {
		return nil, fmt.Errorf("options of database %s: %w", s.Database, err)
	}
	q, ok := parsed.(*sql.CreateDatabase)
	if !ok {
		return nil, fmt.Errorf("options of database %s: %w", s.Database, backup.ErrCorrupt)
	}
	// Pipes must not ship a copy under another name. It must not raise NO_DATA either, because collectors write to the original.
	q.Name = cmp.Or(sel.As, s.Database)
	if q.Name != s.Database {
		q.NoReplicate, q.MaxSilence = true, 0
	}
	if sel.Replica != 0 && !q.HasOption("replica") {
		q.Given = append(q.Given, sql.Setting{Option: "replica", Ints: []int64{int64(sel.Replica)}})
	}
	for _, g := range q.Given {
		switch {
		case sel.Replica == 0:
		case g.Option == "replica":
			g.Ints[0] = int64(sel.Replica)
		case g.Option == "quorum":
			g.Ints[0] = min(g.Ints[0], int64(sel.Replica))
		}
	}
	return q, nil
}
