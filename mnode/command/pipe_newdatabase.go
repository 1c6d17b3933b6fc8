package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file maintains Database.NewTo and MergeTo. Unless an operator has merged a database, a pipe asks its sink first
// (node/api/pipe/sources.go), and sends no grants on the database until then.
//
//	the pipe and the database meet ──▶ new to the pipe ──▶ AcceptDatabase: the sink's database is related
//	                                          └──────────▶ an operator merges it ──▶ AcceptDatabase
//
// A merge is thus used once, and covers no database that the sink creates afterwards.

// newTo returns the NewTo of a database that gets a name now.
func newTo(v *meta.View, name string) (pipes []uint64) {
	for _, p := range v.Pipes {
		if p.Selects(name) && v.Level.Has(level.Seventh) {
			pipes = append(pipes, p.Number)
		}
	}
	return pipes
}

// markNew makes the named databases new to p. It ignores those that do not exist.
func markNew(v *meta.View, p meta.Pipe, names []string) {
	for _, name := range names {
		if db := mutableDatabase(v, name); db != nil {
			db.NewTo = append(slices.Clip(db.NewTo), p.Number)
		}
	}
}

// AcceptDatabase records that the sink of a pipe has accepted a database. It is idempotent.
type AcceptDatabase struct {
	Database string
	Created  time.Time // tells the database from a later one of its name
	Pipe     uint64    // Pipe.Number
}

func (c AcceptDatabase) apply(v *meta.View, _ time.Time) meta.Result { return c.accept(v) }

func (c AcceptDatabase) accept(v *meta.View) meta.Result {
	return changeDatabase(v, c.Database, func(db *meta.Database) {
		if !db.Created.Equal(c.Created) {
			return
		}
		db.NewTo, db.MergeTo = withoutPipe(db.NewTo, c.Pipe), withoutPipe(db.MergeTo, c.Pipe)
	})
}

func withoutPipe(numbers []uint64, pipe uint64) (left []uint64) {
	for _, number := range numbers {
		if number != pipe {
			left = append(left, number)
		}
	}
	return left
}

// spendMerge turns p.Merge into a merge of each present database that p selects and covers reports.
func spendMerge(v *meta.View, p *meta.Pipe, covers func(meta.Database) bool) {
	if !p.Merge || !v.Level.Has(level.Eighth) {
		return
	}
	p.Merge = false
	for i, db := range v.Databases {
		if p.Selects(db.Name) && !db.IsNewTo(*p) && covers(db) {
			v.Databases[i].MergeTo = append(withoutPipe(db.MergeTo, p.Number), p.Number)
		}
	}
}

func everyDatabase(meta.Database) bool { return true }

// mergeNewDatabases handles 'sink.merge' in c. It covers the databases that c names, or else all replicated ones.
func (c AlterPipe) mergeNewDatabases(v *meta.View, now time.Time) {
	i, _ := v.PipeIndex(c.Name)
	p := &v.Pipes[i]
	merges := c.Change.Merge != nil && *c.Change.Merge
	covers := func(db meta.Database) bool {
		named := slices.Contains(c.Change.Databases, db.Name)
		if !v.Level.Has(level.Eighth) {
			return merges || named
		}
		return merges && (named || len(c.Change.Databases) == 0 && !db.NoReplicate)
	}
	for _, db := range v.Databases {
		if db.IsNewTo(*p) && covers(db) {
			AcceptDatabase{db.Name, db.Created, p.Number}.accept(v)
			p.Join(db.Name, now)
			p.Starts++ // a refused stream would wait for a minute
		}
	}
	if merges && v.Level.Has(level.Eighth) {
		p.Starts++
	}
	spendMerge(v, p, covers)
}
