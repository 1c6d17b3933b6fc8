package show

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file answers the SHOW statements about the state of the cluster. They use this host's last
// known state, so that they work without a leader. The lists of dnodes, mnodes and vgroups
// therefore have a "seen" column with the age of each row. Only SHOW BALANCE PLAN, and SHOW VGROUPS
// for a database that is unknown here, contact the mnode leader.

// formatAge formats the age of a row. A negative age means never.
func formatAge(age time.Duration) col.Value {
	switch {
	case age < 0:
		return text("never")
	case age < 50*time.Millisecond:
		return text("now")
	}
	return text(fmt.Sprintf("%.1f s ago", age.Seconds()))
}

var seenColumn = varchar("seen", 16)

func (l *Lister) showDnodes() *route.Part {
	o := l.config.Cluster.Overview()
	t := route.NewPart(column("id", col.TypeSmallInt), varchar("end_point", 134), column("vnodes", col.TypeSmallInt),
		column("cores", col.TypeSmallInt), varchar("status", 10), varchar("role", 5), column("create_time", col.TypeTimestamp),
		varchar("offline reason", 1024), varchar("version", 64), seenColumn, varchar("labels", 80))
	add := func(d *status.DnodeRow) {
		state := d.Status.String()
		if d.Status == status.DnodeReady && o.View.Drained(d.ID) {
			state = "drained"
		}
		t.AddRow(integer(int64(d.ID)), text(d.EndPoint), integer(int64(d.Vnodes)), integer(int64(d.Cores)), text(state),
			text(d.Role), timeOrNull(d.Created), text(d.Reason), text(d.Version), formatAge(d.Age), text(d.Labels.String()))
	}
	for i := range o.Dnodes {
		add(&o.Dnodes[i])
	}
	if o.Arbitrator != nil { // always last
		row := *o.Arbitrator
		row.Reason = cmp.Or(row.Reason, "-")
		add(&row)
	}
	return t
}

func (l *Lister) showArbitrators() *route.Part {
	t := route.NewPart(varchar("end_point", 134), varchar("role", 6), varchar("status", 10), column("votes", col.TypeInt),
		varchar("connected_dnodes", 1024), varchar("directory", 8), varchar("reason", 1024))
	for _, a := range l.config.Cluster.Overview().Arbitrators {
		t.AddRow(text(a.EndPoint), text(a.Role), text(a.Status.String()), integer(int64(a.Groups)),
			text(strings.Trim(fmt.Sprint(a.Connected), "[]")), text(a.UUID.Short()), text(a.Reason))
	}
	return t
}

func (l *Lister) showMnodes() *route.Part {
	t := route.NewPart(column("id", col.TypeSmallInt), varchar("end_point", 134), varchar("role", 12),
		column("role_time", col.TypeTimestamp), column("create_time", col.TypeTimestamp), seenColumn)
	failovers := l.config.Cluster.Failovers()
	for _, m := range l.config.Cluster.Overview().Mnodes {
		t.AddRow(integer(int64(m.ID)), text(m.EndPoint), text(m.Role.String()),
			timeOrNull(roleTime(m, failovers)), timeOrNull(m.Created), formatAge(m.Age))
	}
	return t
}

// roleTime returns when m last became the mnode's master or ceased to be, according to failovers,
// which are ordered newest first. If neither has happened, it returns when m was created.
func roleTime(m status.MnodeRow, failovers []meta.FailoverRow) time.Time {
	isMnode := func(l consensus.Leadership) bool { return l.Group == id.Mnode }
	for _, f := range failovers {
		involved := f.From == m.ID || f.To == m.ID
		if involved && slices.ContainsFunc(f.Ended, isMnode) && f.At.After(m.Created) {
			return f.At
		}
	}
	return m.Created
}

// showVgroups lists the groups of a database, or of all.
func (l *Lister) showVgroups(ctx context.Context, s access.Session, q *sql.Show) (*route.Part, error) {
	name := cmp.Or(q.Database, s.Database)
	if name != "" {
		if _, known := l.config.Cluster.View().Database(name); !known {
			if _, err := l.config.Router.Database(ctx, name); err != nil {
				return nil, err
			}
		}
	}

	var rows []status.GroupRow
	replicas := 1
	u := l.config.Access.UserOf(s)
	for _, g := range l.config.Cluster.Overview().Groups {
		if (name == "" || g.Database == name) && u.MaySee(g.Database, "", "") {
			rows = append(rows, g)
			replicas = max(replicas, len(g.Members))
		}
	}

	columns := []col.Column{
		column("vgId", col.TypeInt), column("tables", col.TypeInt), varchar("status", 10), column("onlines", col.TypeInt),
	}
	for i := range replicas {
		columns = append(columns, column(fmt.Sprintf("v%d_dnode", i+1), col.TypeSmallInt), varchar(fmt.Sprintf("v%d_status", i+1), 9))
	}
	t := route.NewPart(append(columns, varchar("mode", 12), varchar("arbitrator", 9), varchar("db_name", 64),
		varchar("waits_for", 256), varchar("snapshot_progress", 64), seenColumn)...)

	for _, g := range rows {
		row := []col.Value{integer(int64(g.Group)), integer(g.Tables), text(g.Status.String()), integer(int64(g.Onlines))}
		for i := range replicas {
			if i < len(g.Members) {
				row = append(row, integer(int64(g.Members[i].Dnode)), text(g.Members[i].Role.String()))
			} else {
				row = append(row, col.Value{}, col.Value{})
			}
		}
		t.AddRow(append(row, modeOrNull(g.EffectiveMode()), text(g.Arbitrator.String()), text(g.Database),
			text(g.WaitingFor), text(snapshotProgress(g)), formatAge(g.Age))...)
	}
	return t, nil
}

// showVnodes lists the replicas on one dnode or, if only is zero, on all. The columns and roles are
// those of TDengine 3. The two times are not recorded, and are always NULL.
func (l *Lister) showVnodes(s access.Session, only id.Host) *route.Part {
	t := route.NewPart(column("dnode_id", col.TypeInt), column("vgroup_id", col.TypeInt), databaseName, varchar("status", 9),
		column("role_time", col.TypeTimestamp), column("start_time", col.TypeTimestamp), column("restored", col.TypeBool))
	u := l.config.Access.UserOf(s)
	for _, g := range l.config.Cluster.Overview().Groups {
		for _, m := range slices.Concat(g.Members, g.Learners) {
			if (only == 0 || m.Dnode == only) && u.MaySee(g.Database, "", "") {
				role, upToDate := m.Role.String(), m.Role == consensus.RoleMaster || m.Role == consensus.RoleSlave
				t.AddRow(integer(int64(m.Dnode)), integer(int64(g.Group)), text(g.Database), text(Version3Role(role)),
					col.Value{}, col.Value{}, col.Bool(upToDate))
			}
		}
	}
	return t
}

var renamedRoles = map[string]string{"master": "leader", "slave": "follower"}

// Version3Role returns the name that TDengine 3 has for a role of TDengine 2.
func Version3Role(role string) string { return cmp.Or(renamedRoles[role], role) }

// snapshotProgress describes the progress of snapshot transfers to the replicas of g.
func snapshotProgress(g status.GroupRow) string {
	var parts []string
	for _, m := range g.Members {
		if c := m.Snapshot; c.Bytes > 0 {
			parts = append(parts, fmt.Sprintf("dnode %d: %d %% of %d MB", m.Dnode, 100*c.Done/c.Bytes, (c.Bytes+999_999)/1_000_000))
		}
	}
	return strings.Join(parts, ", ")
}

// modeOrNull returns the name of m, or NULL if it is unknown.
func modeOrNull(m consensus.Mode) col.Value {
	if m == consensus.ModeUnknown {
		return col.Value{}
	}
	return text(m.String())
}

// showTransactions lists the cluster changes in progress and the reason that each is waiting.
func (l *Lister) showTransactions(s access.Session) *route.Part {
	t := route.NewPart(column("id", col.TypeInt), column("create_time", col.TypeTimestamp), varchar("stage", 12), varchar("oper", 20),
		varchar("db", 64), varchar("stable", 192), column("failed_times", col.TypeInt), column("last_exec_time", col.TypeTimestamp),
		varchar("last_action_info", 256), column("vgId", col.TypeInt), column("dnode", col.TypeSmallInt), column("attempts", col.TypeInt),
		varchar("sql", MaxSQLBytes))
	o, u, mask := l.config.Cluster.Overview(), l.config.Access.UserOf(s), l.config.Cluster.View().Masker(s.User).Text
	work := o.View.StoredWork()

	for _, task := range withParkedJobs(o.Tasks, o.View) {
		stage, job := "running", o.View.Job(task.ID)
		if job.Parked != "" {
			stage = "parked"
			work[task.ID] = job.Work
		} else if task.Waiting != "" {
			stage = "waiting"
		}

		var database, stable, statement col.Value
		if g, ok := o.View.Group(task.Group); ok && g.Database != "" && u.MaySee(g.Database, "", "") {
			database = text(g.Database)
		}
		if task.Database != "" && u.MaySee(task.Database, "", "") {
			database = text(task.Database)
		}
		if task.Table != "" && u.MaySee(task.Database, task.Table, "") {
			stable = text(task.Table)
		}

		if w := work[task.ID]; w.Kind == meta.JobDelete {
			task.Since = time.Unix(0, w.Delete.Now)
			if u.Super { // as in SHOW QUERIES: the statement may be that of another account
				statement = text(printable.Truncate(string(w.Text), MaxSQLBytes))
			}
		}

		t.AddRow(idOrNull(task.ID), timeOrNull(task.Since), text(stage), text(task.What), database, stable,
			integer(int64(job.Failures)), col.Value{}, text(mask(task.Waiting)), idOrNull(task.Group), idOrNull(task.Dnode),
			integer(int64(job.Attempts)), statement)
	}
	return t
}

// withParkedJobs returns the reported tasks and one for each parked job. It replaces the tasks that were
// reported before their job was parked.
func withParkedJobs(reported []plan.Task, v *meta.View) []plan.Task {
	tasks := slices.DeleteFunc(slices.Clone(reported), func(t plan.Task) bool { return v.Job(t.ID).Parked != "" })
	for _, j := range v.ParkedJobs() {
		w := j.Work
		tasks = append(tasks, plan.Task{
			ID:       j.ID,
			What:     string(w.Kind),
			Database: w.Database,
			Table:    w.Table,
			Group:    w.Group,
			Waiting:  j.Parked,
		})
	}
	return tasks
}

func (l *Lister) showAlive() *route.Part {
	t := route.NewPart(column("status", col.TypeInt))
	t.AddRow(integer(int64(l.config.Cluster.Overview().Alive)))
	return t
}

// tableCounts returns the number of tables in each vgroup.
func (l *Lister) tableCounts() map[id.Group]int64 {
	counts := map[id.Group]int64{}
	for _, g := range l.config.Cluster.Overview().Groups {
		counts[g.Group] = g.Tables
	}
	return counts
}

// showAlarms runs SHOW ALARMS, which TDengine does not have.
func (l *Lister) showAlarms(s access.Session) *route.Part {
	t := route.NewPart(varchar("code", 32), varchar("level", 8), varchar("object", 96), column("since", col.TypeTimestamp),
		varchar("description", 512), varchar("action", 512))
	masker := l.config.Cluster.View().Masker(s.User)
	for _, a := range l.config.Cluster.Alarms() {
		mask := masker.ForAlarm(a.Code)
		t.AddRow(text(string(a.Code)), text(a.Level.String()), text(mask(a.Object)), timeOrNull(a.Since),
			text(mask(a.Description)), text(mask(a.Action)))
	}
	return t
}

// showFailovers lists the changes of master and the blackouts, the newest first.
func (l *Lister) showFailovers() *route.Part {
	t := route.NewPart(column("time", col.TypeTimestamp), column("from_dnode", col.TypeSmallInt), column("to_dnode", col.TypeSmallInt),
		varchar("cause", 16), column("vgId", col.TypeInt), column("groups", col.TypeInt), column("last_contact", col.TypeTimestamp),
		column("detection_ms", col.TypeBigInt), column("vote_ms", col.TypeBigInt), column("first_write_ms", col.TypeBigInt),
		varchar("mode", 12), varchar("info", 256))
	for _, f := range l.config.Cluster.Failovers() {
		lastContact, detection, write := f.Times()
		var detectionMs col.Value
		if !lastContact.IsZero() {
			detectionMs = integer(detection.Milliseconds())
		}
		t.AddRow(timeOrNull(f.At), idOrNull(f.From), idOrNull(f.To), text(f.CauseName()), integer(int64(f.Name.Group)),
			integer(int64(f.Groups)), timeOrNull(lastContact), detectionMs, integer(f.Vote.Milliseconds()),
			firstWrite(write), modeOrNull(f.Mode), text(f.Info()))
	}
	return t
}

// firstWrite returns d in milliseconds, or NULL if it is unknown, or there has been no write yet.
func firstWrite(d time.Duration) col.Value {
	if d == 0 {
		return col.Value{}
	}
	return integer(max(1, d.Milliseconds()))
}

// showBalancePlan fetches the plan from the mnode leader, the only host that has it.
func (l *Lister) showBalancePlan(ctx context.Context, s access.Session) (*route.Part, error) {
	rows, err := l.config.Cluster.BalancePlan(ctx)
	if err != nil {
		return nil, err
	}
	t := route.NewPart(varchar("kind", 8), column("vgroup_id", col.TypeInt), varchar("db_name", 64), column("from_dnode", col.TypeSmallInt),
		column("to_dnode", col.TypeSmallInt), column("bytes", col.TypeBigInt), varchar("from_load", 16), varchar("to_load", 16),
		varchar("reason", 256), varchar("status", 256))
	v, u, mask := l.config.Cluster.View(), l.config.Access.UserOf(s), l.config.Cluster.View().Masker(s.User).Text
	for _, r := range rows {
		var database col.Value
		if g, _ := v.Group(r.Group); g.Database != "" && u.MaySee(g.Database, "", "") {
			database = text(g.Database)
		}
		t.AddRow(text(r.Kind), idOrNull(r.Group), database, idOrNull(r.From), idOrNull(r.To), integer(int64(r.Bytes)),
			text(r.FromLoad), text(r.ToLoad), text(mask(r.Reason)), text(mask(r.Status)))
	}
	return t, nil
}

func (l *Lister) showCluster() *route.Part {
	v := l.config.Cluster.View()
	c := v.Cluster
	t := route.NewPart(column("id", col.TypeBigInt), varchar("name", 64), column("uptime", col.TypeInt),
		column("create_time", col.TypeTimestamp), varchar("version", 10), column("level", col.TypeInt))
	t.AddRow(integer(int64(c.ID)), text(c.Name), integer(int64(time.Since(c.Created).Seconds())), timeOrNull(c.Created),
		text(strings.SplitN(expr.ServerVersion, "-", 2)[0]), integer(int64(v.Level)))
	return t
}

// showClusterDatabases returns the detailed database list for operators.
func (l *Lister) showClusterDatabases(s access.Session) *route.Part {
	t := route.NewPart(varchar("name", 64), column("create_time", col.TypeTimestamp), column("vgroups", col.TypeInt),
		column("ntables", col.TypeBigInt), column("replica", col.TypeTinyInt), varchar("strict", 4), varchar("duration", 10),
		varchar("keep", 32), varchar("precision", 2), varchar("status", 10), replicateColumn)
	tables := l.tableCounts()
	for _, db := range l.Databases(s) {
		o, status := db.Options, "ready"
		if !db.Ready {
			status = "creating"
		}
		var n int64
		for _, g := range db.Groups {
			n += tables[g]
		}
		keep := meta.FormatMinutes(o.KeepMinutes)
		t.AddRow(text(db.Name), timeOrNull(db.Created), integer(int64(len(db.Groups))), integer(n), integer(int64(o.Replica)),
			text(onOff(o.Strict)), text(meta.FormatMinutes(o.DurationMinutes)), text(strings.Join([]string{keep, keep, keep}, ",")),
			text(o.Precision), text(status), zeroOrOne(!db.NoReplicate))
	}
	return t
}

func onOff(b bool) string {
	if b {
		return "on"
	}
	return "off"
}
