package migrate

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// A query that covers several shard groups converts the values of a field to one type. It rounds large
// integers, and neither returns nor counts values that it cannot convert. The units of a measurement with
// such a field therefore end where a shard group does. That is not enough where groups overlap, which
// happens after their duration was changed. This file reads such a span by asking for each type of each
// field separately.

// mayMixTypes reports whether a query of the span may meet a field with two types.
func (m *measurement) mayMixTypes(within span) bool {
	groups := 0
	for _, g := range m.policy.shardGroups {
		if g.contains(within) {
			groups++
		}
	}
	return groups > 1 && m.hasMixedField()
}

func (m *measurement) hasMixedField() bool {
	for _, f := range m.fields {
		if len(f.types) > 1 {
			return true
		}
	}
	return false
}

// A typedField selects the values of one type. InfluxDB adds those of other numeric types, converted.
type typedField struct {
	key string
	typ col.Type
}

func (f typedField) String() string { return identifier(f.key) + "::" + typeNames[f.typ] }

type typedFields []typedField

func (m *measurement) typedFields() (list typedFields) {
	for _, key := range m.sortedKeys() {
		for _, typ := range m.fields[key].types {
			list = append(list, typedField{key, typ})
		}
	}
	return list
}

// floatTwin returns the index of the field that also returns the integers of field i, or -1.
func (list typedFields) floatTwin(i int) int {
	if !list[i].typ.Integer() {
		return -1
	}
	return slices.Index(list, typedField{list[i].key, col.TypeDouble})
}

// counts returns the expressions whose sum is the number of values.
func (list typedFields) counts() string {
	var counts []string
	for i, f := range list {
		if list.floatTwin(i) < 0 {
			counts = append(counts, fmt.Sprintf("COUNT(%s)", f))
		}
	}
	return strings.Join(counts, ", ")
}

func (list typedFields) selection() string {
	texts := make([]string, len(list))
	for i, f := range list {
		texts[i] = f.String()
	}
	return strings.Join(texts, ", ")
}

// merging passes the rows of selection to onRow, with the keys as columns and each number only once.
// It keeps the integer if that explains the float. A float such as 2.0 thus becomes an equal integer.
func (list typedFields) merging(onRow rowFunc) rowFunc {
	columns := []string{"time"}
	twins := make([]int, len(list))
	for i, f := range list {
		columns = append(columns, f.key)
		twins[i] = list.floatTwin(i)
	}
	return func(s *series, row []value) error {
		if len(row) != len(columns) {
			return fmt.Errorf("InfluxDB returned %d columns of measurement %q instead of %d", len(row), s.name, len(columns))
		}
		s.columns = columns
		for i, twin := range twins {
			if twin < 0 || row[1+i].typ == col.TypeNull {
				continue
			}
			integer, float := &row[1+i], &row[1+twin]
			if math.Float64bits(float64(int64(integer.bits))) == float.bits {
				*float = value{}
			} else {
				*integer = value{}
			}
		}
		return onRow(s, row)
	}
}
