package plan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// foldDays evaluates the constants of a fragment in which a day does not have 24 hours, such as TODAY() - 1d
// after a change of the clocks. Leaders do not apply that rule; see sql.TimeContext.FixedDays.
func (p *planner) foldDays(f *sql.Select) {
	f.Where = p.withDaysFolded(f.Where)
	for i, item := range f.Items {
		f.Items[i].Expr = p.withDaysFolded(item.Expr)
	}
	f.PartitionBy = slices.Clone(f.PartitionBy) // the query shares it
	for i, key := range f.PartitionBy {
		f.PartitionBy[i] = p.withDaysFolded(key)
	}
}

// withDaysFolded is foldDays for one expression, which may be nil.
func (p *planner) withDaysFolded(e sql.Expr) sql.Expr {
	if !contains(addsDays, e) {
		return e
	}
	onLeader := *p.env
	onLeader.Time.FixedDays = true
	return sql.Rewrite(e, func(e sql.Expr) sql.Expr {
		p.env.Memory.Charge(copyBytes(e))
		if !addsDays(e) || contains(isName, e) {
			return nil
		}
		value, _ := constant(p.env, e)
		if value.Type != col.TypeTimestamp {
			return nil
		}
		if fixed, _ := constant(&onLeader, e); fixed == value {
			return e
		}
		timestamp := col.Column{Type: col.TypeTimestamp, Length: col.TypeTimestamp.Width()}
		return &sql.Call{Name: "cast", Args: []sql.Expr{integer(value.Int)}, Type: timestamp}
	})
}

// addsDays reports whether e is an operation with a duration in days or weeks.
func addsDays(e sql.Expr) bool {
	inDays := func(operand sql.Expr) bool {
		d, _ := operand.(sql.Duration)
		_, ok := d.Days()
		return ok
	}
	b, ok := e.(*sql.Binary)
	return ok && (inDays(b.X) || inDays(b.Y))
}
