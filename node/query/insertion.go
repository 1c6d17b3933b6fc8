package query

import (
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// insertion is the memory of one INSERT, used again by the next.
type insertion struct {
	rows sql.Batches
	usings
	batches      []batch
	mentions     []mention
	destinations []destination // as this reading found them
	routes       []route       // of all of them
	stored       int64         // rows
	needs        [1]sql.Need   // of the table that is read
	// newer is what masters have said during this statement, by what was believed before. It is
	// nil until something was in doubt.
	newer map[belief]shape
}

// belief is a shape in a group. The children of a super table there share it.
type belief struct {
	group id.Group
	shape vnode.Shape
}

// usings is the memory for the USING clauses of all tables of a statement.
type usings struct {
	clauses []vnode.Using
	tags    []sql.Value
}

// using makes a clause of the tags from first on.
func (u *usings) using(stable string, first int) *vnode.Using {
	u.clauses = append(u.clauses, vnode.Using{Stable: stable, Tags: slices.Clip(u.tags[first:])})
	return &u.clauses[len(u.clauses)-1]
}

// batch is the rows of one INSERT for one group.
type batch struct {
	group  id.Group
	tables []vnode.TableRows
	places []int // where the tables stand in the statement

	// What became of them.
	stored int64 // rows
	err    error
}

// mention is one table of an INSERT, as the statement names it.
type mention struct {
	target sql.Target
	shape  shape // by which its values are read
	asked  bool  // the shape is what the master said during this statement
	group  id.Group
	shared bool // it has taken what the master said of another table
	doubt  doubt
	stored bool
}

// doubt is why the shape of a mention may be wrong.
type doubt uint8

const (
	none    doubt = iota
	misfit        // the statement does not fit it, and may be wrong itself
	refused       // the master has refused rows that were laid out by it
)

type pool struct{ p sync.Pool }

func (p *pool) get() *insertion {
	if i, ok := p.p.Get().(*insertion); ok {
		return i
	}
	return &insertion{}
}

// maxPooledTables bounds what an insertion keeps for the next.
const maxPooledTables = 1 << 14

func (p *pool) put(i *insertion) {
	if len(i.mentions) > maxPooledTables {
		return
	}
	for n := range i.batches {
		b := &i.batches[n]
		*b = batch{tables: emptied(b.tables), places: b.places[:0]}
	}
	i.rows.Reset()
	*i = insertion{
		rows: i.rows, usings: usings{emptied(i.clauses), emptied(i.tags)}, batches: i.batches[:0],
		mentions: emptied(i.mentions), destinations: emptied(i.destinations), routes: emptied(i.routes),
	}
	p.p.Put(i)
}

// emptied is the memory of a list, which keeps nothing else alive.
func emptied[T any](list []T) []T {
	clear(list)
	return list[:0]
}

// add puts the rows of the nth table of the statement into the batch of its route.
func (i *insertion) add(r *route, t vnode.TableRows, n int) {
	if r.batch == noBatch {
		r.batch = len(i.batches)
		i.batches = slices.Grow(i.batches, 1)[:r.batch+1] // with the memory of an earlier one
		i.batches[r.batch].group = r.group
	}
	b := &i.batches[r.batch]
	b.tables, b.places = append(b.tables, t), append(b.places, n)
}

// again is an insertion that knows what this one has learnt. It has memory of its
// own: after an error someone may still read the rows.
func (i *insertion) again() *insertion {
	return &insertion{mentions: i.mentions, stored: i.stored, newer: i.newer}
}

// forgetShapes forgets what groups have said that are superseded.
func (i *insertion) forgetShapes() {
	i.newer = nil
	for n := range i.mentions {
		i.mentions[n].asked, i.mentions[n].shared, i.mentions[n].doubt = false, false, none
	}
}

// partly is err with what is stored all the same.
func (i *insertion) partly(err error) error {
	var tables []string
	for _, p := range i.mentions {
		if p.stored {
			tables = append(tables, p.target.Table.Name)
		}
	}
	if len(tables) == 0 {
		return err
	}
	return &PartialError{Tables: tables, Rows: i.stored, Err: err}
}

// surely is how long a statement that does not fit what this host knows of a table
// waits for the master before it is told to be wrong.
const surely = 2 * time.Second

// learn asks the masters for the columns of the tables in doubt. It returns what
// the client is to be told, nil if the statement is to be read again. failed is how
// the last reading has ended.
func (e *Engine) learn(ctx context.Context, s Session, work *insertion, failed error) error {
	doubts := false
	for i := range work.mentions {
		p := &work.mentions[i]
		why := p.doubt
		if why == none {
			continue
		}
		doubts, p.doubt = true, none
		if why == misfit && p.asked {
			return failed
		}
		was := p.shape.id
		err := e.renew(ctx, s, work, p, why)
		switch {
		case err != nil && (why == refused || outdated(err)):
			return err
		case why == misfit && (err != nil || p.shape.id == was):
			return failed
		}
	}
	if !doubts {
		return failed
	}
	return nil
}

// renew replaces the shape of a mention. After an ALTER a statement may name thousands of tables
// whose shape is old, so each first tries what the master has said of one that had the same.
func (e *Engine) renew(ctx context.Context, s Session, work *insertion, p *mention, why doubt) error {
	was := belief{p.group, p.shape.id}
	if now, ok := work.newer[was]; ok && !p.shared && !p.asked && why != misfit {
		p.shape, p.shared = now, true
		e.shapes.replace(shapeKeyOf(p.group, &p.target), now)
		return nil
	}
	now, err := e.shapeNow(ctx, s, p, why)
	if err != nil {
		return err
	}
	if work.newer == nil {
		work.newer = map[belief]shape{}
	}
	p.shape, p.asked, work.newer[was] = now, true, now
	return nil
}

// shapeNow is the columns of a mention as its group's master has them.
func (e *Engine) shapeNow(ctx context.Context, s Session, p *mention, why doubt) (shape, error) {
	if why == misfit {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, surely)
		defer cancel()
	}
	db, err := e.database(ctx, inDatabase(s, p.target.Table))
	if err != nil {
		return shape{}, err
	}
	g := shardOf(p.target.Table.Name, db.Groups)
	e.shapes.forget(shapeKeyOf(g, &p.target))
	return e.askColumns(ctx, db, g, &p.target)
}

// outdated reports whether a master has refused rows, all of them, because the
// table, or its database, is not the one that they were laid out for.
func outdated(err error) bool {
	code, _ := outcome.Describe(err) // of a refusal by another host nothing else arrives
	return slices.ContainsFunc([]error{vnode.ErrSchemaChanged, vnode.ErrNoTable, vnode.ErrNoStable, vnode.ErrSuperseded, outcome.ErrDropped}, func(known error) bool {
		of, _ := outcome.Describe(known)
		return code == of
	})
}

// How rows travel to the host that leads their group.

// encodeInsert: version:1 boot:8 seq:8 tables:uvarint table*
//
//	table = name shape:uvarint stable tags rows:uvarint column*   (the timestamp first)
//	tags  = a column of one row for each tag
func encodeInsert(who vnode.StatementID, b *batch) []byte {
	out := append(make([]byte, 0, 128*(1+len(b.tables))), requestVersion)
	out = appendID(out, who)
	out = binary.AppendUvarint(out, uint64(len(b.tables)))
	var scratch sql.Values
	for i := range b.tables {
		out = appendTable(out, &b.tables[i], &scratch)
	}
	return out
}

func appendTable(out []byte, t *vnode.TableRows, scratch *sql.Values) []byte {
	out = appendText(out, t.Table)
	out = binary.AppendUvarint(out, uint64(t.Shape))
	var stable string
	var tags []sql.Value
	if t.Using != nil {
		stable, tags = t.Using.Stable, t.Using.Tags
	}
	out = appendText(out, stable)
	out = binary.AppendUvarint(out, uint64(len(tags)))
	for _, v := range tags {
		scratch.Reset()
		scratch.Column = sql.Column{Type: v.Type}
		scratch.AppendValue(v)
		out = appendColumn(out, scratch)
	}
	from, to := t.Span()
	out = binary.AppendUvarint(out, uint64(to-from))
	out = binary.AppendUvarint(out, uint64(len(t.Rows.Columns)))
	time := sql.Values{Column: column("", sql.TypeTimestamp), Ints: t.Rows.Timestamps[from:to]}
	out = appendColumn(out, &time)
	for i := range t.Rows.Columns {
		c := &t.Rows.Columns[i]
		if to-from < t.Rows.Len() {
			scratch.Reset()
			scratch.Column = c.Column
			scratch.Append(c, from, to)
			c = scratch
		}
		out = appendColumn(out, c)
	}
	return out
}

// The bounds of a forwarded INSERT.
const (
	maxTables       = 1 << 20
	maxRows         = 4 << 20
	leastTableBytes = 11 // no names, tags, rows or columns
)

// insertReader reads forwarded rows. Neighbours with the same columns share their Rows again.
type insertReader struct {
	reader
	usings
	names  strings.Builder // of all tables
	single sql.Values      // a tag, or timestamps
	next   *sql.Rows       // memory for the table at hand; nil: none yet
	last   *sql.Rows       // of the table before
}

func decodeInsert(body []byte) (vnode.StatementID, *batch, error) {
	r := &insertReader{reader: newReader(body, requestVersion)}
	who := r.id()
	n := r.Count(maxTables, leastTableBytes)
	b := &batch{tables: make([]vnode.TableRows, 0, n)}
	for range n {
		if r.Err() != nil {
			break
		}
		b.tables = append(b.tables, r.table())
	}
	return who, b, r.end()
}

func (r *insertReader) name() string {
	first := r.names.Len()
	r.names.Write(r.Bytes(r.UpTo(maxNameBytes)))
	return r.names.String()[first:]
}

func (r *insertReader) table() vnode.TableRows {
	t := vnode.TableRows{Table: r.name(), Shape: vnode.Shape(r.UpTo(math.MaxUint64))}
	stable, first := r.name(), len(r.tags)
	for range r.UpTo(vnode.MaxTags) {
		if r.columnInto(&r.single, 1); r.Err() != nil {
			return t
		}
		r.tags = append(r.tags, r.single.Value(0))
	}
	if stable != "" {
		t.Using = r.using(stable, first)
	}
	if r.next == nil {
		r.next = &sql.Rows{}
	}
	if r.rowsInto(r.next); r.Err() != nil {
		return t
	}
	if r.last != nil && r.last.Len() > 0 && r.next.Len() > 0 && sameColumns(r.last, r.next) {
		t.From = r.last.Len()
		r.last.Append(r.next, 0, r.next.Len())
	} else {
		r.last, r.next = r.next, nil
	}
	t.Rows, t.To = r.last, r.last.Len()
	return t
}

// rowsInto reads the rows of one table, into the memory that rows has.
func (r *insertReader) rowsInto(rows *sql.Rows) {
	n, columns := int(r.UpTo(maxRows)), int(r.UpTo(vnode.MaxColumns))
	if r.columnInto(&r.single, n); r.single.Type != sql.TypeTimestamp {
		r.fail("rows without a timestamp")
	}
	rows.Timestamps, r.single.Ints = r.single.Ints, rows.Timestamps
	rows.Columns = rows.Columns[:0]
	for i := 0; i < columns && r.Err() == nil; i++ {
		rows.Columns = slices.Grow(rows.Columns, 1)[:i+1]
		r.columnInto(&rows.Columns[i], n)
	}
}

func sameColumns(a, b *sql.Rows) bool {
	return slices.EqualFunc(a.Columns, b.Columns, func(a, b sql.Values) bool { return a.Column == b.Column })
}
