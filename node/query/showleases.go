package query

import (
	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// showLeases lists the leases in this host's metadata, oldest first. It omits those of databases
// that the account may not see.
func (e *Engine) showLeases(s access.Session) *Result {
	t := route.NewPart(varchar("name", 129), varchar("holder", 300), varchar("user", 24), column("token", sql.TypeBigInt),
		column("duration_ms", sql.TypeInt), column("since", sql.TypeTimestamp))
	u := e.access.UserOf(s)
	for _, l := range e.cluster.View().Leases {
		if database := lease.Database(l.Name); database == "" || u.MaySee(database, "", "") {
			t.AddRow(text(l.Name), text(l.Holder.Process), text(l.Holder.User), integer(int64(l.Token)),
				integer(l.Holder.Duration.Milliseconds()), timeOrNull(l.Since))
		}
	}
	return resultOf(t)
}
