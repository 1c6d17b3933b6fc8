package migrate

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file compares the tags of a lookup's series. The name of a child table is a hash of its first
// tags, and stays the same when ALTER changes or drops one.

// A tagFault says why the values of a child table do not count as equal.
type tagFault struct {
	state   cellState
	example string
}

// compareTags sets l.tagFaults. It ignores tags that only the target has.
func (l *lookup) compareTags(ctx context.Context, c *client.Client) error {
	m := l.measurement
	selected := []string{"tbname"}
	for _, tag := range m.storedTags {
		selected = append(selected, quoted(tag.Name))
	}
	rows, err := c.Stream(ctx, fmt.Sprintf("SELECT TAGS %s FROM %s WHERE %s", strings.Join(selected, ", "), m.table(), l.tableCondition()))
	if err != nil {
		return err
	}
	defer rows.Close()

	l.tagFaults = map[string]tagFault{}
	var keys, names []string // of the last series; most have the same
	for rows.Next() {
		row := rows.Row()
		if len(row) != len(selected) {
			return fmt.Errorf("a row has %d values for %d columns", len(row), len(selected))
		}
		table := client.Text(row[0])
		s := l.series[table]
		if s == nil {
			continue
		}

		if own := s.tagKeys(); !slices.Equal(own, keys) {
			keys, names = own, schemaless.TagColumns(own, m.storedColumns, m.storedTags)
		}
		if fault, found := m.findTagFault(table, s, names, row[1:]); found {
			l.tagFaults[table] = fault
		}
	}
	return rows.Err()
}

func (l *lookup) tableCondition() string {
	return "tbname IN ('" + strings.Join(slices.Collect(maps.Keys(l.tables)), "','") + "')"
}

func (s *series) tagKeys() []string {
	keys := make([]string, len(s.tags))
	for i, tag := range s.tags {
		keys[i] = tag.Name
	}
	return keys
}

// findTagFault compares the tags of s, which have names in the target, with the values of m.storedTags.
func (m *measurement) findTagFault(table string, s *series, names []string, stored []any) (_ tagFault, found bool) {
	for i, tag := range s.tags {
		at := slices.IndexFunc(m.storedTags, func(c col.Column) bool { return c.Name == names[i] })
		if at >= 0 && stored[at] != nil && client.Text(stored[at]) == tag.Value {
			continue
		}
		key, _ := seriesKey(m.name, s)
		example := fmt.Sprintf("the tag %.100q of %.200q", tag.Name, key)
		if at < 0 {
			return tagFault{cellMissing, example + "; if it was renamed, first restore its name with ALTER STABLE"}, true
		}
		child := sql.TableName{Database: m.policy.database, Name: table}
		value := col.Value{Type: col.TypeVarchar, Text: tag.Value}
		remedy := fmt.Sprintf("; a copy does not change a tag that has a value, so first run ALTER TABLE %s SET TAG %s = %s",
			child, quoted(names[i]), value.SQL())
		return tagFault{cellDifferent, example + remedy}, true
	}
	return tagFault{}, false
}
