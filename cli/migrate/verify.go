package migrate

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file looks up every value of the source in the target. Checksums of units would be faster, but
// would differ wherever collectors have already written to the target. tags.go compares the tags.

// maxExamples limits the differing units that Verify prints.
const maxExamples = 20

// A comparison is the result for some values of the source.
type comparison struct {
	missing, different int64
	example            string // describes one of them
}

func (c *comparison) add(other comparison) {
	c.missing += other.missing
	c.different += other.different
	if c.example == "" {
		c.example = other.example
	}
}

// A verifier is the state of Verify.
type verifier struct {
	*migration
	progress       *progress
	unit, total    comparison
	differingUnits int
	found          map[*measurement]int64 // the values of the source that have a counterpart
}

// Verify fails unless the target has every value of the source. It removes the units that differ from
// the checkpoint, so that Copy repairs them. It also prints how many values only the target has.
func Verify(ctx context.Context, j Job) error {
	m, err := prepare(ctx, j)
	if err != nil {
		return err
	}
	if err := errors.Join(m.obstacles...); err != nil {
		return err
	}

	all, _ := m.totals()
	v := &verifier{migration: m, progress: newProgress(j.Log, "Compared", all), found: map[*measurement]int64{}}
	p := pipeline[comparison]{source: j.Source, process: v.compare, finish: v.finish}
	err = p.run(ctx, m.measurements(), func(each *measurement) []unit { return each.units })
	if m.checkpoint.changed {
		err = errors.Join(err, m.checkpoint.save())
	}
	if err != nil {
		return err
	}

	for _, each := range m.measurements() {
		if err := v.printSurplus(ctx, each); err != nil {
			return err
		}
	}

	if v.differingUnits > 0 {
		return fmt.Errorf("of %s, the target lacks %d and has changed %d: run the command without --verify to copy those days again",
			screen.Count(v.progress.done, "value"), v.total.missing, v.total.different)
	}
	if err := m.unreadableError(); err != nil {
		return fmt.Errorf("compared %s without a difference, but %w", screen.Count(v.progress.done, "value"), err)
	}
	fmt.Fprintf(j.Out, "Compared %s in %s. All are equal.\n", screen.Count(v.progress.done, "value"), v.progress.elapsed())
	return nil
}

func (v *verifier) finish(b *batch, result comparison) error {
	v.progress.add(int64(len(b.cells)))
	v.found[b.measurement] += int64(len(b.cells)) - result.missing
	v.unit.add(result)
	if !b.last || v.unit == (comparison{}) {
		return nil
	}
	v.differingUnits++
	if v.differingUnits <= maxExamples {
		fmt.Fprintf(v.Out, "%s %s: %d missing, %d changed, such as %s\n",
			b.measurement.table(), b.unit.days(), v.unit.missing, v.unit.different, v.unit.example)
	}
	v.total.add(v.unit)
	v.unit = comparison{}
	v.checkpoint.remove(b.measurement, b.unit)
	return v.checkpoint.saveIfDue()
}

// compareAttempts allows for a failover, because the client does not repeat a result that has begun.
const compareAttempts = 3

// compare looks up the values of a batch. It may run concurrently.
func (v *verifier) compare(ctx context.Context, b *batch) (comparison, error) {
	l := newLookup(b)
	var err error
	for range compareAttempts {
		if err = l.run(ctx, v.Client); err == nil {
			return l.result(), nil
		}
	}
	return comparison{}, fmt.Errorf("read %s %s: %w", b.measurement.table(), b.unit.days(), err)
}

// A lookup finds the cells of one batch with one query, and their tags with another.
type lookup struct {
	*batch
	tables  map[string]map[int64]int // the index of each point, by child table and time
	times   span
	keys    []string       // of the cells whose column exists
	indexOf map[string]int // in keys
	states  []cellState    // for each cell

	series     map[string]*series  // by child table
	tagFaults  map[string]tagFault // by child table
	tagExample string              // of a fault that has affected a cell
}

type cellState uint8

const (
	cellMissing cellState = iota
	cellDifferent
	cellEqual
)

func newLookup(b *batch) *lookup {
	l := &lookup{
		batch: b, tables: map[string]map[int64]int{}, times: span{math.MaxInt64, math.MinInt64},
		indexOf: map[string]int{}, states: make([]cellState, len(b.cells)), series: map[string]*series{},
	}
	var points map[int64]int
	for i, p := range b.points {
		if i == 0 || p.series != b.points[i-1].series {
			points = l.pointsOf(p.series)
		}
		points[p.time] = i
		l.times = span{min(l.times.first, p.time), max(l.times.last, p.time)}
	}
	for _, c := range b.cells {
		if _, known := l.indexOf[c.key]; !known && b.measurement.columns[c.key].Name != "" {
			l.indexOf[c.key] = len(l.keys)
			l.keys = append(l.keys, c.key)
		}
	}
	return l
}

// pointsOf returns the element of l.tables for s.
func (l *lookup) pointsOf(s *series) map[int64]int {
	table, err := schemaless.TableName(l.measurement.name, slices.Clone(s.tags))
	if err != nil { // the series cannot have a table, so its cells stay missing
		return map[int64]int{}
	}
	if l.tables[table] == nil {
		l.tables[table] = map[int64]int{}
		l.series[table] = s
	}
	return l.tables[table]
}

// quoted returns a column name for SQL. A name cannot contain a backquote.
func quoted(name string) string { return "`" + name + "`" }

func (l *lookup) statement() string {
	m := l.measurement
	at := quoted(m.timeColumn)
	selected := []string{"tbname", "CAST(" + at + " AS BIGINT)"}
	for _, key := range l.keys {
		expression := quoted(m.columns[key].Name)
		if m.columns[key].Type == col.TypeVarchar { // JSON would alter invalid UTF-8
			expression = "MD5(" + expression + ")"
		}
		selected = append(selected, expression)
	}
	return fmt.Sprintf("SELECT %s FROM %s WHERE %s AND %s BETWEEN %d AND %d", strings.Join(selected, ", "),
		m.table(), l.tableCondition(), at, l.times.first, l.times.last)
}

// run sets l.states.
func (l *lookup) run(ctx context.Context, c *client.Client) error {
	if len(l.keys) == 0 || len(l.tables) == 0 {
		return nil
	}
	if err := l.compareTags(ctx, c); err != nil {
		return err
	}
	rows, err := c.Stream(ctx, l.statement())
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := l.match(rows.Row()); err != nil {
			return err
		}
	}
	return rows.Err()
}

// match compares a row of the statement with its point, if the batch has one.
func (l *lookup) match(row []any) error {
	const firstValue = 2 // after the table name and the time
	if len(row) != firstValue+len(l.keys) {
		return fmt.Errorf("a row has %d values for %d columns", len(row), firstValue+len(l.keys))
	}
	at, err := strconv.ParseInt(client.Text(row[1]), 10, 64)
	if err != nil {
		return err
	}

	table := client.Text(row[0])
	index, ok := l.tables[table][at]
	if !ok {
		return nil
	}

	fault, wrongTags := l.tagFaults[table]
	for i := l.points[index].from; i < l.points[index].to; i++ {
		column, exists := l.indexOf[l.cells[i].key]
		switch {
		case !exists || row[firstValue+column] == nil:
			l.states[i] = cellMissing
		case wrongTags:
			l.states[i] = fault.state
			l.tagExample = fault.example
		case l.cells[i].equals(client.Text(row[firstValue+column])):
			l.states[i] = cellEqual
		default:
			l.states[i] = cellDifferent
		}
	}
	return nil
}

// equals reports whether text, from the result of lookup.statement, is exactly v.
func (v value) equals(text string) bool {
	switch {
	case v.typ == col.TypeVarchar:
		sum := md5.Sum([]byte(v.text))
		return text == hex.EncodeToString(sum[:])
	case v.typ == col.TypeBool:
		return text == strconv.FormatBool(v.bits == 1)
	case v.typ == col.TypeUBigInt:
		return text == strconv.FormatUint(v.bits, 10)
	case v.typ.Integer():
		return text == strconv.FormatInt(int64(v.bits), 10)
	}
	x, err := strconv.ParseFloat(text, 8*v.typ.Width())
	return err == nil && math.Float64bits(x) == v.bits
}

func (l *lookup) result() (c comparison) {
	for _, p := range l.points {
		for i := p.from; i < p.to; i++ {
			switch l.states[i] {
			case cellEqual:
				continue
			case cellMissing:
				c.missing++
			case cellDifferent:
				c.different++
			}
			c.example = cmp.Or(c.example, l.tagExample)
			if c.example == "" {
				key, _ := seriesKey(l.measurement.name, p.series)
				c.example = fmt.Sprintf("%.100q of %.200q at %s", l.cells[i].key, key, time.Unix(0, p.time).UTC().Format(time.RFC3339Nano))
			}
		}
	}
	return c
}

// printSurplus prints how many values in the columns of a measurement are not in the source.
func (v *verifier) printSurplus(ctx context.Context, m *measurement) error {
	var counts []string
	for _, column := range m.columns {
		counts = append(counts, "COUNT("+quoted(column.Name)+")")
	}
	if len(counts) == 0 {
		return nil
	}

	statement := fmt.Sprintf("SELECT %s FROM %s", strings.Join(counts, ", "), m.table())
	if !v.Since.IsZero() {
		statement += fmt.Sprintf(" WHERE %s >= %d", quoted(m.timeColumn), nanoseconds(v.Since))
	}
	rows, err := v.Client.Query(ctx, statement)
	if err != nil {
		return fmt.Errorf("count the values of %s: %w", m.table(), err)
	}

	surplus := -v.found[m]
	for row := range rows.Data {
		for column := range rows.Columns {
			n, _ := rows.Int(row, column) // COUNT is an integer
			surplus += n
		}
	}
	if surplus > 0 {
		fmt.Fprintf(v.Out, "%s has %s more than the source: written only here, or deleted there.\n",
			m.table(), screen.Count(surplus, "value"))
	}
	return nil
}
