package migrate

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file makes and prints the plan, which is immutable once prepare has returned.

// A policy is a retention policy of the source, and the database that receives it.
type policy struct {
	name          string
	isDefault     bool
	retention     time.Duration // zero if it is unlimited
	shardDuration time.Duration
	shardGroups   []span
	measurements  []*measurement // those that have values
	fieldCount    int            // towards maxFields

	database string
	created  string // the creation time of the database; empty if it does not exist
}

// A measurement is one of a policy, and the super table that receives it.
type measurement struct {
	policy *policy
	name   string
	fields map[string]*field // by key
	units  []unit            // in ascending order

	unreadable []string // its keys among reservedKeys; fields omits them

	superTable string
	timeColumn string                // empty if the super table does not exist
	columns    map[string]col.Column // the existing ones, by the key that place returns

	storedColumns, storedTags []col.Column // all those of the super table
}

// A field has one type in each shard group of the source.
type field struct {
	key    string
	types  []col.Type
	column col.Type // of the existing column, or else from newColumnType
}

// place returns the key under which a value is written, and converts the value to the type of that
// column. A field keeps its key for the values of one type, and for integers that this type holds
// exactly. Other values move to KEY_TYPE. Floats all move, so that 2.0 stays with 2.5.
func (m *measurement) place(key string, v value) (string, value) {
	f := m.fields[key]
	if f == nil || f.column == v.typ { // nil if the field is newer than the plan
		return key, v
	}
	if v.typ.Integer() && f.column.Numeric() {
		if bits, exact := fit.Number(v.bits, v.typ, f.column); exact {
			return key, value{typ: f.column, bits: bits}
		}
	}
	return m.movedKey(key, v.typ), v
}

func (m *measurement) movedKey(key string, typ col.Type) string {
	moved := key + "_" + typeNames[typ]
	for m.fields[moved] != nil {
		moved += "_"
	}
	return moved
}

func (m *measurement) sortedKeys() []string { return slices.Sorted(maps.Keys(m.fields)) }

// prepare reads the checkpoint, the source and the target, and changes none of them.
func prepare(ctx context.Context, j Job) (_ *migration, err error) {
	m := &migration{Job: j}
	if m.checkpoint, err = readCheckpoint(j.Checkpoint); err != nil {
		return nil, err
	}
	policies, err := j.Source.policies(ctx)
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(j.Log, "Counting the values in %s\n", j.Source)
	for _, p := range policies {
		p.database = m.databaseOf(p)
		if err := m.countPolicy(ctx, p); err != nil {
			return nil, err
		}
		if len(p.measurements) == 0 && !p.isDefault {
			continue
		}
		if err := m.inspectTarget(ctx, p); err != nil {
			return nil, err
		}
		m.policies = append(m.policies, p)
	}
	return m, nil
}

// countPolicy sets the measurements of p, with their units.
func (m *migration) countPolicy(ctx context.Context, p *policy) error {
	all, err := m.Source.measurements(ctx, p)
	if err != nil {
		return err
	}

	spans := disjoint(p.shardGroups, nanoseconds(m.Since))
	printed := time.Now()
	for i, each := range all {
		err := m.countUnits(ctx, each, spans, func(within span) {
			if time.Since(printed) >= progressInterval {
				printed = time.Now()
				fmt.Fprintf(m.Log, "Counting measurement %d of %d in retention policy %q, at %s\n",
					i+1, len(all), p.name, date(within.first))
			}
		})
		if err != nil {
			return err
		}

		for _, key := range each.unreadable {
			name := fmt.Sprintf("field %q of measurement %.200q in retention policy %q", key, each.name, p.name)
			m.unreadable = append(m.unreadable, name)
		}

		m.unitCount += len(each.units)
		if m.unitCount > maxUnits {
			return fmt.Errorf("the plan needs more than %d queries to read the values: limit them with --since", maxUnits)
		}
		if len(each.units) > 0 {
			p.measurements = append(p.measurements, each)
		}
	}
	return nil
}

// disjoint cuts the groups at each other's ends, and returns the spans from since onwards in
// ascending order. Shard groups can overlap after their duration was changed.
func disjoint(groups []span, since int64) (spans []span) {
	var cuts []int64
	for _, g := range groups {
		cuts = append(cuts, max(g.first, since), max(g.last+1, since))
	}
	slices.Sort(cuts)
	cuts = slices.Compact(cuts)
	for i := 1; i < len(cuts); i++ {
		piece := span{cuts[i-1], cuts[i] - 1}
		if slices.ContainsFunc(groups, func(g span) bool { return g.contains(piece) }) {
			spans = append(spans, piece)
		}
	}
	return spans
}

func (s span) contains(other span) bool { return s.first <= other.first && other.last <= s.last }

// chooseTypes sets the column type of each field of each, and its existing columns. columns and tags
// are those of its super table, if that exists. An existing column decides, so that all runs agree (M3).
func (m *migration) chooseTypes(ctx context.Context, each *measurement, columns, tags []col.Column) (err error) {
	keys := each.sortedKeys()
	for _, key := range each.sortedKeys() {
		for _, typ := range each.fields[key].types {
			keys = append(keys, each.movedKey(key, typ))
		}
	}

	each.columns = map[string]col.Column{}
	each.storedColumns, each.storedTags = columns, tags
	if len(columns) > 0 {
		each.timeColumn = columns[0].Name
		for i, name := range schemaless.FieldColumns(keys, columns, tags) {
			if at := slices.IndexFunc(columns, func(c col.Column) bool { return c.Name == name }); at > 0 {
				each.columns[keys[i]] = columns[at]
			}
		}
	}

	for _, f := range each.fields {
		switch column, exists := each.columns[f.key]; {
		case exists:
			f.column = column.Type
		case len(f.types) == 1:
			f.column = f.types[0]
		default:
			if f.column, err = m.Source.newColumnType(ctx, each, f); err != nil {
				return err
			}
		}
	}
	return nil
}

// newColumnType chooses the column for a field with several types. It takes the newest, which collectors
// still send. Integers and floats share a DOUBLE, unless that could round an integer.
func (s Source) newColumnType(ctx context.Context, m *measurement, f *field) (col.Type, error) {
	newest, err := s.newestType(ctx, m, f)
	if err != nil || !newest.Integer() || !slices.Contains(f.types, col.TypeDouble) {
		return newest, err
	}
	if large, err := s.hasLargeInteger(ctx, m, f); err != nil || large {
		return newest, err
	}
	return col.TypeDouble, nil
}

// measurements returns those of all policies.
func (m *migration) measurements() (list []*measurement) {
	for _, p := range m.policies {
		list = append(list, p.measurements...)
	}
	return list
}

// pending returns the units of each that need to be copied.
func (m *migration) pending(each *measurement) []unit {
	return slices.DeleteFunc(slices.Clone(each.units), func(u unit) bool { return m.checkpoint.has(each, u) })
}

func countValues(units []unit) (n int64) {
	for _, u := range units {
		n += u.values
	}
	return n
}

// totals returns the number of all values, and of those that need to be copied.
func (m *migration) totals() (all, pending int64) {
	for _, each := range m.measurements() {
		all += countValues(each.units)
		pending += countValues(m.pending(each))
	}
	return all, pending
}

func (m *migration) printPlan(continuousQueries []string) {
	var page screen.Page
	for _, p := range m.policies {
		state := "existing"
		if p.created == "" {
			state = fmt.Sprintf("new, KEEP %dd", p.keepDays())
		}
		page.Printf("Retention policy %q goes to database %s (%s).\n", p.name, p.database, state)
		for _, each := range p.measurements {
			var fields []string
			for _, key := range each.sortedKeys() {
				fields = append(fields, fmt.Sprintf("%s %s", printable.Escape(key), each.fields[key].column))
			}
			first, last := each.units[0], each.units[len(each.units)-1]
			page.Printf("  %s: %s from %s to %s\n",
				each.table(), screen.Count(countValues(each.units), "value"), date(first.first), date(last.last))
			page.Wrapped("    ", strings.Join(fields, ", "))
		}
		page.Printf("\n")
	}

	if len(continuousQueries) > 0 {
		page.Printf("These continuous queries are not copied, only their past results. Each needs a stream:\n")
		for _, text := range continuousQueries {
			page.Printf("  %s\n", printable.Escape(text))
		}
		page.Printf("For example, this stream replaces mean(*) INTO forever.:MEASUREMENT for the measurement pumps:\n")
		page.Printf("  CREATE STREAM hourly INTO %s.pumps SUBTABLE(tbname) "+
			"AS SELECT _wstart, AVG(flow) AS mean_flow FROM %s.pumps PARTITION BY tbname INTERVAL(1h)\n",
			sql.TableName{Name: schemaless.PolicyDatabase(m.Database, "forever")}, sql.TableName{Name: m.Database})
		page.Printf("Dashboards keep working if it writes to the database of the query's policy, " +
			"and names each result as the query did.\n\n")
	}

	fmt.Fprint(m.Out, page.String())
	m.printNotes()
	all, pending := m.totals()
	fmt.Fprintf(m.Out, "%d of %d values need to be copied. Nothing was changed.\n", pending, all)
}

// unreadableError returns an ErrRejected if the source has fields that no query returns.
func (m *migration) unreadableError() error {
	if len(m.unreadable) == 0 {
		return nil
	}
	return fmt.Errorf("%w %s that InfluxQL cannot read, such as %s: see tnode help data/influxdb#if-something-differs",
		ErrRejected, screen.Count(int64(len(m.unreadable)), "field"), m.unreadable[0])
}

// printNotes names the fields that are left out, and the values that place moves.
func (m *migration) printNotes() {
	for _, name := range m.unreadable {
		fmt.Fprintf(m.Out, "InfluxQL cannot read %s, so it is not copied.\n", name)
	}

	for _, each := range m.measurements() {
		for _, key := range each.sortedKeys() {
			f := each.fields[key]
			for _, typ := range f.types {
				if typ == f.column {
					continue
				}
				which := typeNames[typ] + " values"
				if typ.Integer() && f.column.Numeric() {
					which += " that do not fit exactly"
				}
				fmt.Fprintf(m.Out, "Field %q of %s is %s. Its %s go to %q.\n", key, each.table(), f.column, which, each.movedKey(key, typ))
				if column := each.columns[key]; column.Type.Integer() && typ == col.TypeDouble {
					fmt.Fprintf(m.Out, "  For one column, if no integer exceeds 2^53: "+
						"run ALTER STABLE %s MODIFY COLUMN %s DOUBLE, then --verify, and copy again.\n",
						each.table(), quoted(column.Name))
				}
			}
		}
	}
}
