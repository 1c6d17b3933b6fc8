package meta

import (
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// A Rollup keeps a super table equal to a query of another one. SQL calls it a stream. Its record is
// part of the database that it reads, so it goes to the trash with that database.
type Rollup struct {
	ID      uint64 // the log index of its creation, which also identifies its Job
	Name    string // unique in the cluster
	Owner   string // the account with whose rights it runs
	Created time.Time

	Source, Target sql.TableName
	Text           SQL // the complete statement, with qualified tables and a time zone

	// These identify what the query's names meant at its creation. They are equal in all vgroups.
	SourceSerial uint64         `json:",omitempty"` // catalog.Stable.Serial
	Columns      []RollupColumn `json:",omitempty"` // never modified
	TargetSerial uint64         `json:",omitempty"` // like SourceSerial; zero matches any

	// Inherited is the Since of the dropped rollup that it continues. It is zero unless it protects all results
	// that that one did.
	Inherited time.Time `json:",omitzero"`
	// HasForeignResults is set if its target has received other results while it was dropped or in the
	// trash. Its source may never have had their rows.
	HasForeignResults bool `json:",omitempty"`

	// IgnoredExpiries identifies the deletions by a shorter KEEP that preceded the rollup, for
	// catalog.Expiry.IncompleteBefore. They freeze no window, so history that was loaded since is
	// summarized. The slice is never modified.
	IgnoredExpiries []hlc.Timestamp `json:",omitempty"`
}

// A RollupColumn is a column of the source that a rollup reads.
type RollupColumn struct {
	Name  string
	Index int // among all columns that the source has ever had
}

// Since returns the time since which r or its predecessors have checked or written all results of the target.
// It also identifies them in backups.
func (r Rollup) Since() time.Time {
	if r.Inherited.IsZero() {
		return r.Created
	}
	return r.Inherited
}

const recreateRemedy = "drop the stream and create it again. If that is refused, its error explains the choices"

// CheckTarget returns an error if the super table with the name of r's target is not the one that r has
// written. That may lack results, or have results whose rows the source lacks.
func (r Rollup) CheckTarget(serial uint64) error {
	if r.HasForeignResults {
		return fmt.Errorf("the target %s has received other results while the stream was in the trash: %s", r.Target, recreateRemedy)
	}
	if r.TargetSerial != 0 && serial != r.TargetSerial {
		return fmt.Errorf("the target %s was replaced, and may lack results: %s", r.Target, recreateRemedy)
	}
	return nil
}

// CheckSource returns an error if the super table with the name of r's source, or one of its columns, is
// not the one that r has summarized. Its results would replace those of values that no longer exist.
// index is catalog.Schema.LiveIndex.
func (r Rollup) CheckSource(serial uint64, index func(column string) int) error {
	if serial != r.SourceSerial {
		return fmt.Errorf("the source %s was dropped and created again. UNDROP STABLE merges the old rows into it. With or without them, %s", r.Source, recreateRemedy)
	}
	for _, c := range r.Columns {
		if index(c.Name) != c.Index {
			return fmt.Errorf("column %s of the source was dropped or renamed. RENAME a renamed one back. For a dropped one, first restore its values if you can (docs/guides/undo-from-backup.md), then %s", c.Name, recreateRemedy)
		}
	}
	return nil
}

// Rollups returns the rollups of all databases, except those in the trash.
func (v *View) Rollups() (all []Rollup) {
	for _, db := range v.Databases {
		all = append(all, db.Rollups...)
	}
	return all
}

// StoppedRollups returns the records of the rollups that were dropped, or are in the trash.
func (v *View) StoppedRollups() (all []Rollup) {
	for _, db := range v.Databases {
		all = append(all, db.DroppedRollups...)
	}
	for _, t := range v.Trash {
		all = append(all, t.Rollups...)
		all = append(all, t.DroppedRollups...)
	}
	return all
}

// Rollup returns the rollup of this name.
func (v *View) Rollup(name string) (Rollup, bool) {
	return find(v.Rollups(), func(r Rollup) bool { return r.Name == name })
}

// Statement parses r.Text.
func (r Rollup) Statement() (*sql.CreateStream, error) {
	parsed, err := sql.Parse(string(r.Text))
	if err != nil {
		return nil, err
	}
	q, ok := parsed.(*sql.CreateStream)
	if !ok {
		return nil, Errorf(errcode.Invalid, "Invalid parameters: the text of stream %s is no CREATE STREAM", r.Name)
	}
	return q, nil
}
