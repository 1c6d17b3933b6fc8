package migrate

import (
	"context"
	"slices"
	"time"
)

// This file divides a measurement into units. Each query has a fixed cost, and each unit takes memory.
// Days with few values are therefore counted and read together.

// A unit is the part of a measurement that one query reads, and that the checkpoint records.
type unit struct {
	span
	values int64 // by the source's count
}

const (
	// A unit takes no further day once it has unitValues. One late point repeats the whole unit.
	unitValues = 100_000
	// maxUnits keeps the plan and the checkpoint below about 100 MB.
	maxUnits = 500_000

	// InfluxDB holds a block in memory for each field of each series in each shard of a query. These
	// limits keep a query of several shard groups small.
	maxSeriesFields = 256
	groupsPerCount  = 32
)

// mayCrossGroups reports whether one query of m may cover several shard groups. overlap.go explains why
// a field with two types forbids that.
func (s Source) mayCrossGroups(ctx context.Context, m *measurement) (bool, error) {
	if m.hasMixedField() {
		return false, nil
	}
	series, err := s.countSeries(ctx, m, maxSeriesFields+1)
	return series*len(m.fields) <= maxSeriesFields, err
}

// countUnits sets the fields and units of each. pieces is a result of disjoint. onQuery follows each count,
// with its first piece.
func (m *migration) countUnits(ctx context.Context, each *measurement, pieces []span, onQuery func(span)) error {
	if err := m.Source.readFields(ctx, each); err != nil || len(each.fields) == 0 {
		return err
	}

	crosses, err := m.Source.mayCrossGroups(ctx, each)
	if err != nil {
		return err
	}
	step := 1
	if crosses {
		step = groupsPerCount
	}

	today := nanoseconds(time.Now().Truncate(day))
	for chunk := range slices.Chunk(pieces, step) {
		days, err := m.Source.count(ctx, each, chunk...)
		if err != nil {
			return err
		}

		for i, next := range days {
			oneQuery := crosses || i > 0
			complete := next.first < today // the next run would repeat the days that are joined with today
			if oneQuery && complete && m.mayExtend(each, next) {
				last := &each.units[len(each.units)-1]
				last.last = next.last
				last.values += next.values
			} else {
				each.units = append(each.units, next)
			}
		}
		onQuery(chunk[0])
	}
	return nil
}

// mayExtend reports whether the last unit of each may take the next day. It keeps the bounds of the
// units in the checkpoint, so that late or expired points in one unit do not shift all others.
func (m *migration) mayExtend(each *measurement, next unit) bool {
	if len(each.units) == 0 || m.checkpoint.hasUnitAt(each, next.first) {
		return false
	}
	last := each.units[len(each.units)-1]
	return last.values < unitValues && !m.checkpoint.has(each, last)
}

func (s span) withinDay() bool { return date(s.first) == date(s.last) }

// halves cuts a span of several days at a midnight near its middle.
func (s span) halves() []span {
	first, last := time.Unix(0, s.first).Truncate(day), time.Unix(0, s.last).Truncate(day)
	midnight := nanoseconds(first.Add(last.Sub(first) / 2).Truncate(day).Add(day))
	return []span{{s.first, midnight - 1}, {midnight, s.last}}
}

// days names the days of s in a message.
func (s span) days() string {
	if s.withinDay() {
		return "on " + date(s.first)
	}
	return "from " + date(s.first) + " to " + date(s.last)
}
