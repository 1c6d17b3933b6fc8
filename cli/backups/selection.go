package backups

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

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
}

func (c *Selection) includes(database string) bool {
	return len(c.Databases) == 0 || slices.Contains(c.Databases, database)
}

// includesDay reports whether a day overlaps [From, To).
func (c *Selection) includesDay(d backup.Day) bool {
	start := d.Start()
	return (c.To.IsZero() || start.Before(c.To)) && (c.From.IsZero() || start.Add(24*time.Hour).After(c.From))
}

// span returns From and To as timestamps.
func (c *Selection) span(p sql.Precision) (from, to int64) {
	from, to = math.MinInt64, math.MaxInt64
	if !c.From.IsZero() {
		from = p.Of(c.From)
	}
	if !c.To.IsZero() {
		to = p.Of(c.To)
	}
	return from, to
}

// filters reports whether only some tables or rows of a database are chosen.
func (c *Selection) filters() bool { return len(c.Tables) > 0 || !c.From.IsZero() || !c.To.IsZero() }

var errMultipleDatabases = errors.New("--as applies to one database, but the backup has several: select one with --database")

// validate returns an error if parts lack a chosen database, or span several databases while As is set.
func (c *Selection) validate(parts []backup.Part) error {
	has := map[string]bool{}
	for _, p := range parts {
		has[p.Shard.Database] = true
	}
	for _, name := range c.Databases {
		if !has[name] {
			return fmt.Errorf("the backup has no database %s: tnode backup verify lists its databases", name)
		}
	}
	if c.As != "" && len(has) > 1 {
		return errMultipleDatabases
	}
	return nil
}

// target returns the statement that creates the database for a part.
func (c *Selection) target(s backup.Shard) (*sql.CreateDatabase, error) {
	parsed, err := sql.Parse("CREATE DATABASE d " + s.Options)
	if err != nil {
		return nil, fmt.Errorf("options of database %s: %w", s.Database, err)
	}
	q, ok := parsed.(*sql.CreateDatabase)
	if !ok {
		return nil, fmt.Errorf("options of database %s: %w", s.Database, backup.ErrCorrupt)
	}
	// A copy under another name is for this cluster only. Pipes must not ship it.
	q.Name = cmp.Or(c.As, s.Database)
	q.NoReplicate = q.NoReplicate || q.Name != s.Database
	if c.Replica != 0 && !q.HasOption("replica") {
		q.Given = append(q.Given, sql.Setting{Option: "replica", Ints: []int64{int64(c.Replica)}})
	}
	for _, g := range q.Given {
		switch {
		case c.Replica == 0:
		case g.Option == "replica":
			g.Ints[0] = int64(c.Replica)
		case g.Option == "quorum":
			g.Ints[0] = min(g.Ints[0], int64(c.Replica))
		}
	}
	return q, nil
}
