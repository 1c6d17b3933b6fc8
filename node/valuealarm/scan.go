package valuealarm

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file reads a table as batches of samples: rows in which each field has its last value.

const (
	batchRows = 1024
	noTag     = -1
)

// A table is a watched table as of one moment.
type table struct {
	name        sql.TableName
	schema      route.Schema
	precision   col.Precision
	dbCreatedAt instant // when its database was created
}

func (t table) hasColumn(name string) bool {
	return slices.ContainsFunc(t.schema.Columns, func(c col.Column) bool { return c.Name == name })
}

// A reader reads one table for some rules. It lasts for one pass or statement.
type reader struct {
	service *Service
	table   table

	memory    *alloc.Allocator
	allowance memory.Allowance // pays for memory

	tags   []col.Column // tbname, and then those of the schema
	inputs []input      // the columns of a batch
	timed  []int        // the indexes of the inputs that SILENT watches

	series map[string]*series // as the last replay of each has left it
}

// An input is a field or tag that a condition reads.
type input struct {
	col.Column
	tag int // its index in reader.tags, or noTag for a field
}

// A series is a child table during a scan.
type series struct {
	name      string
	tags      []col.Value // as in reader.tags
	values    []col.Value // as in reader.inputs; the last value of each
	lastRowAt instant     // the time of its last row; zero if it has none

	valueTimes []instant // as in reader.timed; the time of the last value of each, or zero
	firstNewAt instant   // the time of its first row that no earlier pass has seen, or zero
}

// A batch holds samples. Those of one series are in time order.
type batch struct {
	*expr.Batch
	series []*series
	times  []instant
	// valueTimes has series.valueTimes of each row in turn.
	valueTimes []instant
	// settled means that each sample stands for all rows of its series before the scanned range.
	settled bool
}

// withReader calls use with a reader whose memory counts like that of a statement.
func (s *Service) withReader(ctx context.Context, t table, use func(*reader) error) (err error) {
	tags := append([]col.Column{varchar("tbname", sql.MaxName)}, t.schema.Tags...)
	r := &reader{service: s, table: t, tags: tags, series: map[string]*series{}}
	r.allowance = s.Memory.Allow(session.Account(), 0)
	r.memory = alloc.From(ctx, &r.allowance)
	defer r.release()
	defer alloc.Recover(&err)

	return use(r)
}

func (r *reader) release() {
	r.memory.Release()
	r.allowance.Release()
}

// shrink ends all charges beyond some bytes. It takes a new allowance, because the old one keeps its size, and never
// grows again once the budget has refused it.
func (r *reader) shrink(bytes int64) {
	r.release()
	r.allowance = r.service.Memory.Allow(session.Account(), 0)
	r.memory.Charge(bytes)
}

// scan visits the last sample of each series before from, and then its samples from from to to, both inclusive. It returns
// the series by name. filter is a condition on tags, or empty. No query is open while visit has a settled batch.
func (r *reader) scan(ctx context.Context, filter string, from, to instant, visit func(*batch) error) (map[string]*series, error) {
	all, err := r.seriesBefore(ctx, filter, from)
	if err != nil {
		return nil, err
	}

	b := r.newBatch()
	b.settled = true
	for _, s := range all {
		if s.lastRowAt == 0 {
			continue
		}
		if err := b.add(s, visit); err != nil {
			return nil, err
		}
	}
	if err := b.flush(visit); err != nil {
		return nil, err
	}

	b.settled = false
	inRange := r.timeCondition(">=", from) + " AND " + r.timeCondition("<=", to)
	err = r.eachRow(ctx, among(all), "%s", where(filter, inRange), func(s *series) error { return b.add(s, visit) })
	if err != nil {
		return nil, err
	}
	return all, b.flush(visit)
}

func (r *reader) newBatch() *batch {
	var columns []col.Column
	for _, in := range r.inputs {
		columns = append(columns, in.Column)
	}
	return &batch{Batch: exec.NewBatch(r.memory, columns)}
}

// add appends the current sample of s, and flushes a full batch.
func (b *batch) add(s *series, visit func(*batch) error) error {
	for i, v := range s.values {
		b.Columns[i].AppendValue(v)
	}
	b.series = append(b.series, s)
	b.times = append(b.times, s.lastRowAt)
	b.valueTimes = append(b.valueTimes, s.valueTimes...)
	b.Rows++

	if b.Rows < batchRows {
		return nil
	}
	return b.flush(visit)
}

func (b *batch) flush(visit func(*batch) error) error {
	if b.Rows == 0 {
		return nil
	}
	err := visit(b)
	exec.Reset(b.Batch)
	b.series, b.times, b.valueTimes = b.series[:0], b.times[:0], b.valueTimes[:0]
	return err
}

// seriesBefore returns the series that pass filter by name, each with its last values before t.
func (r *reader) seriesBefore(ctx context.Context, filter string, t instant) (map[string]*series, error) {
	var tags []string
	for _, c := range r.tags {
		tags = append(tags, quoteName(c.Name))
	}

	all := map[string]*series{}
	statement := fmt.Sprintf("SELECT TAGS %s FROM %s %s", strings.Join(tags, ", "), r.table.name, where(filter))
	err := r.service.Query(ctx, statement, func(row []col.Value) {
		s := r.newSeries(slices.Clone(row))
		for _, v := range row {
			r.memory.Charge(alloc.Size[col.Value](1) + int64(len(v.Text)))
		}
		alloc.Put(r.memory, all, s.name, s)
	})
	if err != nil {
		return nil, err
	}

	before := where(filter, r.timeCondition("<", t))
	if err := r.eachRow(ctx, among(all), "LAST(%s)", before, func(*series) error { return nil }); err != nil {
		return nil, err
	}
	return all, r.readValueTimes(ctx, all, before)
}

// newSeries returns a series without rows. tags are as in reader.tags.
func (r *reader) newSeries(tags []col.Value) *series {
	s := &series{name: tags[0].Text, tags: tags}
	s.values = alloc.Make[col.Value](r.memory, len(r.inputs))
	s.valueTimes = alloc.Make[instant](r.memory, len(r.timed))
	for i, in := range r.inputs {
		if in.tag != noTag {
			s.values[i] = tags[in.tag]
		}
	}
	return s
}

// among returns a function for eachRow that finds a series in all.
func among(all map[string]*series) func(child string) *series {
	return func(child string) *series { return all[child] }
}

// readValueTimes corrects series.valueTimes after a query for the last values, which gives only the time of the last row.
func (r *reader) readValueTimes(ctx context.Context, all map[string]*series, where string) error {
	for i, field := range r.timed {
		statement := fmt.Sprintf("SELECT tbname, %s, LAST(%s) FROM %s %s PARTITION BY tbname",
			quoteName(r.table.schema.Columns[0].Name), quoteName(r.inputs[field].Name), r.table.name, where)
		err := r.service.Query(ctx, statement, func(row []col.Value) {
			if s := all[row[0].Text]; s != nil && !row[2].IsNull() {
				s.valueTimes[i] = instantIn(r.table.precision, row[1].Int)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// eachRow selects the time and the fields of each series, each in the given format. It applies each row to its
// series, and then calls visit. A series for which find returns nil is new, and is left to the next pass.
func (r *reader) eachRow(ctx context.Context, find func(child string) *series, format, where string, visit func(*series) error) error {
	items := []string{"tbname", fmt.Sprintf(format, quoteName(r.table.schema.Columns[0].Name))}
	var fields []int
	for i, in := range r.inputs {
		if in.tag == noTag {
			items = append(items, fmt.Sprintf(format, quoteName(in.Name)))
			fields = append(fields, i)
		}
	}

	var s *series
	statement := fmt.Sprintf("SELECT %s FROM %s %s PARTITION BY tbname", strings.Join(items, ", "), r.table.name, where)
	return r.service.Engine.EachPage(ctx, session, statement, func(page *query.Result) error {
		names, times, values := &page.Columns[0], &page.Columns[1], page.Columns[2:]
		for row := range page.Rows {
			if times.Nulls.Get(row) {
				continue
			}
			if s == nil || s.name != string(names.Bytes(row)) {
				s = find(string(names.Bytes(row)))
			}
			if s == nil {
				continue
			}

			s.lastRowAt = instantIn(r.table.precision, times.Ints[row])
			for i, field := range fields {
				if values[i].Nulls.Get(row) {
					continue
				}
				s.values[field] = values[i].Value(row)
				if timed := slices.Index(r.timed, field); timed >= 0 {
					s.valueTimes[timed] = s.lastRowAt
				}
			}
			if err := visit(s); err != nil {
				return err
			}
		}
		return nil
	})
}

// timeCondition compares the time of a row with t, which must be a whole number of milliseconds.
func (r *reader) timeCondition(operator string, t instant) string {
	return fmt.Sprint(quoteName(r.table.schema.Columns[0].Name), " ", operator, " ", t.in(r.table.precision))
}

// generatedName matches the name of a table that was created for a collector's series.
var generatedName = regexp.MustCompile(`^t_[0-9a-f]{32}$`)

// label returns the name of a series for people, such as "area=north, tank=3".
func (r *reader) label(s *series) string {
	var parts []string
	for i, v := range s.tags[1:] {
		if !v.IsNull() {
			parts = append(parts, formatPair(r.tags[1+i].Name, v))
		}
	}
	if !generatedName.MatchString(s.name) {
		parts = slices.Insert(parts, 0, s.name)
	}
	if len(parts) == 0 {
		return r.table.name.Name
	}
	return strings.Join(parts, ", ")
}

// where returns a WHERE clause with the conditions that are not empty.
func where(conditions ...string) string {
	if all := and(conditions...); all != "" {
		return "WHERE " + all
	}
	return ""
}

// and joins the conditions that are not empty.
func and(conditions ...string) string {
	return strings.Join(slices.DeleteFunc(conditions, func(c string) bool { return c == "" }), " AND ")
}

// isIn returns the condition that a tag has one of some texts.
func isIn(tag string, values []string) string {
	quoted := make([]string, len(values))
	for i, v := range values {
		quoted[i] = text(v).SQL()
	}
	return tag + " IN (" + strings.Join(quoted, ", ") + ")"
}

func quoteName(name string) string { return (&sql.Ref{Name: name}).String() }
