package query

import (
	"context"
	"iter"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Result is the answer to one statement, or the first rows of a long one. A handler
// writes them out at its own speed, asks for Next until there is no more, and closes
// the result.
type Result struct {
	// Columns are the columns of the answer, all of Rows values. Nil for a
	// statement that changes something.
	Columns []sql.Values
	Rows    int
	// Precision is the unit of every TIMESTAMP column.
	Precision sql.Precision
	// Affected counts the rows that an INSERT wrote; zero for other statements
	// that change something.
	Affected int64

	work *work  // memory that the rows take; nil: little
	rest supply // nil: there are no more rows
}

// supply is the rows of a result that follow.
type supply interface {
	// next is some of them; nil: there are no more.
	next(ctx context.Context) (*part, error)
}

// Next replaces the rows by those that follow. False: there are none. After an error
// the answer is not whole, which whoever reads it must not take it for.
func (r *Result) Next(ctx context.Context) (bool, error) {
	if r.rest == nil {
		return false, nil
	}
	r.Columns, r.Rows = nil, 0 // before the next ones are made
	r.work.share.Progress()
	p, err := r.rest.next(ctx)
	if err != nil || p == nil {
		r.rest = nil
		return false, err
	}
	r.Columns, r.Rows = p.columns, p.rows
	return true, nil
}

// OnEnd runs do if the answer is given up while it is written, because others need its
// memory. The writer has to be woken then. stop ends that.
func (r *Result) OnEnd(do func()) (stop func() bool) {
	if r.work == nil {
		return func() bool { return true }
	}
	return context.AfterFunc(r.work.life, do)
}

// Close gives back what the result holds.
func (r *Result) Close() {
	if r.work != nil {
		r.work.close()
	}
}

// Changed reports whether the statement was one that changes something and
// answers with a count instead of rows.
func (r *Result) Changed() bool { return r.Columns == nil }

// newTable returns a part with these columns and no rows.
func newTable(columns ...sql.Column) *part {
	p := &part{columns: make([]sql.Values, len(columns))}
	for i, c := range columns {
		p.columns[i].Column = c
	}
	return p
}

// add appends one row. A missing value at the end of the row is NULL. It is meant
// for small results, such as those of SHOW; scans append whole columns.
func (p *part) add(row ...sql.Value) {
	for i := range p.columns {
		if i < len(row) {
			p.columns[i].AppendValue(row[i])
		} else {
			p.columns[i].AppendNull()
		}
	}
	p.rows++
}

// values iterates over the rows of p. It reuses the slice for each row.
func (p *part) values() iter.Seq2[int, []sql.Value] {
	return func(yield func(int, []sql.Value) bool) {
		row := make([]sql.Value, len(p.columns))
		for i := range p.rows {
			for c := range row {
				row[c] = p.columns[c].Value(i)
			}
			if !yield(i, row) {
				return
			}
		}
	}
}

// declarations returns the names and types of columns.
func declarations(columns []sql.Values) []sql.Column {
	list := make([]sql.Column, len(columns))
	for i := range columns {
		list[i] = columns[i].Column
	}
	return list
}

// result returns a Result with the rows of p.
func (p *part) result() *Result {
	return &Result{Columns: p.columns, Rows: p.rows, Precision: p.precision}
}

// The values and columns that the answers of SHOW are made of.
func text(s string) sql.Value    { return sql.Value{Type: sql.TypeVarchar, Text: s} }
func integer(n int64) sql.Value  { return sql.Value{Type: sql.TypeBigInt, Int: n} }
func instant(ts int64) sql.Value { return sql.Value{Type: sql.TypeTimestamp, Int: ts} }

func varchar(name string, length int) sql.Column {
	return sql.Column{Name: name, Type: sql.TypeVarchar, Length: length}
}

func column(name string, t sql.Type) sql.Column {
	return sql.Column{Name: name, Type: t, Length: t.Width()}
}
