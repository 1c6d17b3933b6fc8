package show

import (
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// showLeases lists the leases in this host's metadata, oldest first. It omits those of databases
// that the account may not see.
func (l *Lister) showLeases(s access.Session) *route.Part {
	t := route.NewPart(varchar("name", 129), varchar("holder", 300), varchar("user", 24), column("token", col.TypeBigInt),
		column("duration_ms", col.TypeInt), column("since", col.TypeTimestamp))
	u := l.config.Access.UserOf(s)
	for _, x := range l.config.Cluster.View().Leases {
		if database := lease.Database(x.Name); database == "" || u.MaySee(database, "", "") {
			t.AddRow(text(x.Name), text(x.Holder.Process), text(x.Holder.User), integer(int64(x.Token)),
				integer(x.Holder.Duration.Milliseconds()), timeOrNull(x.Since))
		}
	}
	return t
}
