package query

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// showBalancePlan asks the mnode master: nobody else knows the plan.
func (e *Engine) showBalancePlan(ctx context.Context, s Session) (*Result, error) {
	rows, err := e.cluster.BalancePlan(ctx)
	if err != nil {
		return nil, err
	}
	t := newTable(varchar("kind", 8), column("vgroup_id", sql.TypeInt), varchar("db_name", 64), column("from_dnode", sql.TypeSmallInt),
		column("to_dnode", sql.TypeSmallInt), column("bytes", sql.TypeBigInt), varchar("from_load", 16), varchar("to_load", 16),
		varchar("reason", 256), varchar("status", 256))
	v, u := e.cluster.View(), e.userOf(s)
	for _, r := range rows {
		var database sql.Value
		if g, _ := v.Group(r.Group); g.Database != "" && u.MaySee(g.Database, "", "") {
			database = text(g.Database)
		}
		t.add(text(r.Kind), numberOf(r.Group), database, numberOf(r.From), numberOf(r.To), integer(int64(r.Bytes)),
			text(r.FromLoad), text(r.ToLoad), text(r.Reason), text(r.Status))
	}
	return t.result(), nil
}

// numberOf is the number of something; NULL for zero, which names nothing.
func numberOf[N id.Group | id.Host | uint64](n N) sql.Value {
	if n == 0 {
		return sql.Value{}
	}
	return integer(int64(n))
}

// inForce is the keys of this host with what ALTER CLUSTER BALANCE has said.
func inForce(list []conf.Variable, s mnode.Switch) []conf.Variable {
	i := slices.IndexFunc(list, func(v conf.Variable) bool { return v.Name == "balance" })
	if i < 0 || s == mnode.BalanceAsConfigured {
		return list
	}
	list = slices.Clone(list)
	list[i].Value, list[i].Info = "0", "set by ALTER CLUSTER BALANCE; this host's configuration says "+list[i].Value
	if s == mnode.BalanceOn {
		list[i].Value = "1"
	}
	return list
}
