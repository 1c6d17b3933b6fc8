package backup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// A Report is the result of restoring one or more frames. Its JSON form is part of the HTTP API.
type Report struct {
	Rows    int64    `json:"rows"`              // restored, or present already
	Changes []string `json:"changes,omitempty"` // the statements that have extended schemas
	// Conflicts holds one reason for each table or super table that does not fit, up to maxConflicts.
	Conflicts map[string]string `json:"conflicts,omitempty"`
	Misfits   int64             `json:"misfits,omitempty"` // rows that conflicts have left out
}

const maxConflicts = 100

// Reject records that rows of a table or super table are left out.
func (r *Report) Reject(table sql.TableName, rows int, reason error) {
	r.Add(Report{Misfits: int64(rows), Conflicts: map[string]string{table.String(): reason.Error()}})
}

// Add adds the counts and conflicts of o.
func (r *Report) Add(o Report) {
	r.Rows += o.Rows
	r.Misfits += o.Misfits
	for table, reason := range o.Conflicts {
		if r.Conflicts == nil {
			r.Conflicts = map[string]string{}
		}
		if len(r.Conflicts) < maxConflicts {
			r.Conflicts[table] = reason
		}
	}
}

// Err returns an error that lists the conflicts, or nil if there are none.
func (r *Report) Err() error {
	if len(r.Conflicts) == 0 {
		return nil
	}
	var list []string
	for _, table := range slices.Sorted(maps.Keys(r.Conflicts)) {
		list = append(list, table+": "+r.Conflicts[table])
	}
	return fmt.Errorf("rows left out because they do not fit: %d (%s)", r.Misfits, strings.Join(list, "; "))
}

// MaxStablesBytes bounds the statements with which one request of a restore creates several super tables.
const MaxStablesBytes = 64 << 10

// SchemaName returns the name of the super table, or that of a plain table.
func (t *Table) SchemaName(database string) sql.TableName {
	return sql.TableName{Database: database, Name: cmp.Or(t.Stable, t.Name)}
}

// Rescale converts all TIMESTAMP values of tables in place to the precision of a database, and returns
// the tables that remain. Rounding could merge rows, so it rejects those that do not convert exactly.
func Rescale(tables []Table, from, to col.Precision, database string) (kept []Table, r Report) {
	inexact := fmt.Errorf("precision %s cannot hold the saved timestamps, which have precision %s", to, from)
	for _, t := range tables {
		// A tag belongs to all rows of its table, so one inexact tag rejects the whole table.
		tagsFit := true
		for i := range t.Values {
			if v := &t.Values[i]; v.Type == col.TypeTimestamp {
				tagsFit = tagsFit && rescale(&v.Int, from, to)
			}
		}
		if !tagsFit {
			r.Reject(t.SchemaName(database), t.Rows.Len(), inexact)
			continue
		}

		var misfits col.Bitmap
		convert := func(times []int64, nulls col.Bitmap) {
			for row := range times {
				if !nulls.Get(row) && !rescale(&times[row], from, to) {
					misfits.Set(row)
				}
			}
		}
		convert(t.Rows.Timestamps, nil)
		for _, c := range t.Rows.Columns {
			if c.Type == col.TypeTimestamp {
				convert(c.Ints, c.Nulls)
			}
		}

		if n := t.Remove(misfits); n > 0 {
			r.Reject(t.SchemaName(database), n, inexact)
		}
		kept = append(kept, t)
	}
	return kept, r
}

func rescale(ts *int64, from, to col.Precision) (exact bool) {
	old := *ts
	if factor := int64(from.Unit() / to.Unit()); factor > 0 {
		*ts *= factor
		return *ts/factor == old
	}
	divisor := int64(to.Unit() / from.Unit())
	*ts /= divisor
	return old%divisor == 0
}

// KeepMargin is how close to the end of KEEP a restore skips rows, which could expire before they are written.
const KeepMargin = time.Minute
