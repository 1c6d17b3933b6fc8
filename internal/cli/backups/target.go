package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Choice says what is put back, and where. Names are taken letter for letter.
type Choice struct {
	Databases []string // of those in the backup; none: all
	Tables    []string // of those, by their own name or that of their super table; none: all
	As        string   // another name, of one database
	Replica   int      // of databases that are created; zero: as they had
	// Only rows with timestamps in [From, To) are restored. A zero time is no bound.
	From, To time.Time
	// Without one of these a database that exists is left alone.
	Merge     bool // only absent cells are written
	Overwrite bool // the rows of the backup win
}

func (c *Choice) takes(database string) bool {
	return len(c.Databases) == 0 || slices.Contains(c.Databases, database)
}

// takesDay reports whether a day overlaps [From, To).
func (c *Choice) takesDay(d backup.Day) bool {
	start := d.Start()
	return (c.To.IsZero() || start.Before(c.To)) && (c.From.IsZero() || start.Add(24*time.Hour).After(c.From))
}

// span returns From and To as timestamps.
func (c *Choice) span(p sql.Precision) (from, to int64) {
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
func (c *Choice) filters() bool { return len(c.Tables) > 0 || !c.From.IsZero() || !c.To.IsZero() }

var errSeveral = errors.New("--as names one database, and the backup has several: --database says which")

// fits reports why these parts are not what was chosen.
func (c *Choice) fits(parts []backup.Part) error {
	has := map[string]bool{}
	for _, p := range parts {
		has[p.Shard.Database] = true
	}
	for _, name := range c.Databases {
		if !has[name] {
			return fmt.Errorf("the backup has no database %s: tnode backup verify lists those that it has", name)
		}
	}
	if c.As != "" && len(has) > 1 {
		return errSeveral
	}
	return nil
}

// target is the statement that creates the database for a part.
func (c *Choice) target(s backup.Shard) (*sql.CreateDatabase, error) {
	parsed, err := sql.Parse("CREATE DATABASE d " + s.Options)
	if err != nil {
		return nil, fmt.Errorf("options of database %s: %w", s.Database, err)
	}
	q, ok := parsed.(*sql.CreateDatabase)
	if !ok {
		return nil, fmt.Errorf("options of database %s: %w", s.Database, backup.ErrDamaged)
	}
	// A copy under another name is for this cluster only. Pipes must not ship it.
	q.Name = cmp.Or(c.As, s.Database)
	q.Unpiped = q.Unpiped || q.Name != s.Database
	if c.Replica != 0 && !q.Gives("replica") {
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

// check finds what would stop a restore of these parts halfway.
func (l *load) check(ctx context.Context, parts []backup.Part) error {
	if err := l.choice.fits(parts); err != nil {
		return err
	}
	for _, p := range parts {
		q, err := l.choice.target(p.Shard)
		if err != nil {
			continue // begin skips this database
		}
		if _, err := l.exists(ctx, q); err != nil {
			return err
		}
	}
	return nil
}

// exists reports whether a database is there. It fails if the restore may not use or create it.
func (l *load) exists(ctx context.Context, q *sql.CreateDatabase) (bool, error) {
	names, err := l.tool.client.Query(ctx, "SHOW DATABASES")
	if err != nil {
		return false, err
	}
	if !slices.ContainsFunc(names.Data, func(row []any) bool { return row[0] == q.Name }) {
		return false, l.checkPipes(ctx, q)
	}
	if !l.choice.Merge && !l.choice.Overwrite {
		return true, fmt.Errorf("database %s exists, and was left alone: --as puts the backup beside it under another name, --merge adds what it lacks (also to go on with a restore that was interrupted), --overwrite replaces what was written since", q.Name)
	}
	shown, err := l.tool.client.Query(ctx, (&sql.Show{Kind: sql.ShowCreateDatabase, Database: q.Name}).String())
	if err != nil {
		return true, err
	}
	// Timestamps are numbers: in another precision they would be other times.
	if _, has, _ := strings.Cut(shown.Text(0, 1), " PRECISION '"); !strings.HasPrefix(has, q.Options.Precision.String()) {
		return true, fmt.Errorf("database %s has the precision %.2s, the backup %s: --as puts the backup beside it under another name", q.Name, has, q.Options.Precision)
	}
	return true, nil
}

// checkPipes refuses to create a database that a pipe would ship or fill. Restored rows, tags
// and columns are new writes, so they would win over the newer data of the other cluster.
func (l *load) checkPipes(ctx context.Context, q *sql.CreateDatabase) error {
	if q.Unpiped {
		return nil
	}
	pipes, err := l.tool.client.Query(ctx, "SHOW PIPES")
	if err != nil {
		return err
	}
	const nameColumn, databasesColumn = 0, 5
	for row := range pipes.Data {
		takes := strings.Split(pipes.Text(row, databasesColumn), ",")
		if slices.Contains(takes, q.Name) || takes[0] == "*" && q.Name != "log" && q.Name != "audit" {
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

const sinkAdvice = `database %[1]s was not restored: %[2]s ships it to this cluster, and the backup would win over its newer data.
Create the database empty, and the pipe fills it:
  %[3]s
If that cluster has lost the data too, restore it there. To read the backup only, use --as`

const pipedAdvice = `database %[1]s was not restored: pipe %[2]s would ship the backup over the newer data of the other cluster.
Create the database empty:
  %[3]s
If the other cluster has the data, resync from it:
  tnode replica start -f OTHER_HOST -t THIS_HOST %[1]s
If neither cluster has it, repeat this restore with --merge. To read the backup only, use --as`

const codeFewDnodes = 0x0334

// create creates a database, or finds that it may use the one there is.
func (l *load) create(ctx context.Context, q *sql.CreateDatabase) error {
	if there, err := l.exists(ctx, q); there || err != nil {
		return err
	}
	q.Restored = true // only now: the refusals above print q as the statement for an empty database
	_, err := l.tool.client.Exec(ctx, q.String())
	l.created[q.Name] = err == nil
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Code == codeFewDnodes {
		return fmt.Errorf("create database %s: %w; --replica 1 restores it with one copy", q.Name, err)
	}
	return err
}
