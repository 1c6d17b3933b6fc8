package backup

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Unite gives s the columns and tags of o that it lacks, and their lengths where those are
// greater. It returns the alterations that do the same to a table.
func (s *Stable) Unite(o Stable) (steps []sql.Alteration) {
	unite := func(has, wanted []sql.Column, tag bool) []sql.Column {
		has = slices.Clone(has)
		for _, c := range wanted {
			switch i := slices.IndexFunc(has, func(h sql.Column) bool { return h.Name == c.Name }); {
			case i < 0:
				has, steps = append(has, c), append(steps, sql.Alteration{Action: sql.AlterAdd, Tag: tag, Column: c})
			case has[i].Type == c.Type && has[i].Length < c.Length:
				has[i], steps = c, append(steps, sql.Alteration{Action: sql.AlterModify, Tag: tag, Column: c})
			}
		}
		return has
	}
	s.Columns = unite(s.Columns, o.Columns[min(1, len(o.Columns)):], false) // the timestamp goes by its place
	s.Tags = unite(s.Tags, o.Tags, true)
	return steps
}
