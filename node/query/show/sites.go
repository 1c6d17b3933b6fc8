package show

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file answers the SHOW statements about sites. It keeps no state. Like those in
// cluster.go, they use this host's last known state, so that they work without a leader.

// showReplicationMode lists the metadata, and then the databases that the account may see.
func (l *Lister) showReplicationMode(s access.Session) *route.Part {
	t := route.NewPart(varchar("db_name", 64), varchar("mode", 12), column("progress", col.TypeInt),
		column("slowest_vgroup", col.TypeInt), varchar("degrade", 16))
	add := func(name string, r status.Replication, degrade col.Value) {
		t.AddRow(text(name), modeOrNull(r.Mode), integer(int64(100*r.Progress)), idOrNull(r.Slowest), degrade)
	}
	o, u := l.config.Cluster.Overview(), l.config.Access.UserOf(s)
	byDatabase := o.ReplicationByDatabase()
	add("(metadata)", byDatabase[""], col.Value{})
	for _, db := range o.View.Databases {
		if u.MaySee(db.Name, "", "") {
			add(db.Name, byDatabase[db.Name], text(sql.FormatDegrade(db.DegradeAfter)))
		}
	}
	return t
}

// showPlacement lists the data hosts. The counts include the metadata.
func (l *Lister) showPlacement() *route.Part {
	t := route.NewPart(column("dnode", col.TypeSmallInt), varchar("end_point", 134), varchar("site", 64), varchar("rack", 64),
		varchar("role", 8), column("masters", col.TypeInt), varchar("up_to_date", 24))
	o := l.config.Cluster.Overview()
	masters := o.Masters()
	for _, d := range o.View.CurrentDnodes() {
		var upToDate col.Value
		if d.Learner {
			replicas, groups := o.LearnerProgress(d.ID)
			upToDate = text(fmt.Sprintf("%d of %d", replicas, groups))
		}
		t.AddRow(integer(int64(d.ID)), text(d.EndPoint), text(d.Labels.Site), text(d.Labels.Rack),
			text(string(o.View.Placement.Role(d))), integer(int64(masters[d.ID])), upToDate)
	}
	return t
}
