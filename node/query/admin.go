package query

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/backup"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file runs the statements that change the cluster's metadata: dnodes, databases, users,
// grants, replica placement and pipes. They become commands for the mnode, which owns that state.
// Engine.Run has already authorized them.
//
// The file also answers DESCRIBE and SHOW GRANTS, and keeps grants in step with DROP TABLE, UNDROP
// and PURGE. Grants refer to tables by name, so they must not outlive the table (see dropGrants).

// administer runs a statement that changes the cluster's metadata. Statements about
// balancing and pipes return once the change is recorded, before it has taken effect.
func (e *Engine) administer(ctx context.Context, s access.Session, parsed sql.Statement) error {
	switch q := parsed.(type) {
	// Hosts and the cluster.
	case *sql.CreateDnode:
		_, err := e.cluster.CreateDnode(ctx, endPoint(q.EndPoint, conf.DefaultPort), q.Proof)
		return err
	case *sql.DropDnode:
		return e.dropDnode(ctx, q)
	case *sql.RestoreDnode:
		return e.cluster.RestoreDnode(ctx, id.Host(q.ID), q.Proof)
	case *sql.Drain:
		if q.Undo {
			return e.cluster.Exec(ctx, mnode.UndrainMachine{Dnode: id.Host(q.Dnode)})
		}
		return e.cluster.Exec(ctx, mnode.DrainMachine{Dnode: id.Host(q.Dnode)})
	case *sql.AlterSecret:
		return e.cluster.ChangeSecret(ctx)
	case *sql.TrustClock:
		return e.config.TrustClock()
	case *sql.AlterArbitrator:
		at := ""
		if q.EndPoint != (sql.EndPoint{}) {
			at = endPoint(q.EndPoint, conf.DefaultArbitratorPort)
		}
		return e.cluster.Exec(ctx, mnode.SetArbitrator{EndPoint: at})

	// Databases.
	case *sql.CreateDatabase:
		return e.createDatabase(ctx, s, q)
	case *sql.DropDatabase:
		err := e.cluster.Exec(ctx, mnode.DropDatabase{Name: q.Name, Grace: e.Grace()})
		if q.IfExists && errors.Is(err, &mnode.Error{Code: mnode.CodeNoDatabase}) {
			return nil
		}
		return err
	case *sql.AlterDatabase:
		return e.alterDatabase(ctx, q)

	// Users and grants.
	case *sql.CreateUser:
		return withGate(ctx, e.hashing, s, "account changes", func() error { return e.cluster.CreateUser(ctx, q.Name, q.Password, mnode.Account(q.Account)) })
	case *sql.AlterUser:
		return withGate(ctx, e.hashing, s, "account changes", func() error { return e.cluster.AlterUser(ctx, q.Name, q.Password, mnode.Account(q.Account)) })
	case *sql.DropUser:
		return e.cluster.Exec(ctx, mnode.DropUser{Name: q.Name})
	case *sql.Grant:
		return e.grant(ctx, q)
	case *sql.Revoke:
		return e.revoke(ctx, q)

	// Placement of replicas and leaders.
	case *sql.Balance:
		return e.cluster.Exec(ctx, mnode.BeginRound{Scope: mnode.Scope{Leaders: q.Leader, Database: q.Database, Group: id.Group(q.Vgroup)}})
	case *sql.Redistribute:
		c := mnode.MoveGroup{Group: id.Group(q.Vgroup), Reason: "REDISTRIBUTE VGROUP"}
		for _, n := range q.Dnodes {
			c.Hosts = append(c.Hosts, id.Host(n))
		}
		return e.cluster.Exec(ctx, c)
	case *sql.KillTransaction:
		return e.cluster.Exec(ctx, mnode.Kill{Number: q.ID})
	case *sql.AlterLabels:
		labels, err := mnode.ParseLabels(q.Labels)
		if err != nil {
			return err
		}
		return e.cluster.Exec(ctx, mnode.SetLabels{Dnode: id.Host(q.Dnode), Labels: labels})
	case *sql.AlterBalance:
		c := mnode.SetBalance{Switch: mnode.BalanceOff}
		if q.Default {
			c.Switch = mnode.BalanceAsConfigured
		} else if q.On {
			c.Switch = mnode.BalanceOn
		}
		return e.cluster.Exec(ctx, c)

	// Pipes.
	case *sql.CreatePipe:
		c, err := pipeChange(q.Source, q.Sink)
		if err != nil {
			return err
		}
		c.All = len(c.Databases) == 0
		return e.execEverywhere(ctx, mnode.CreatePipe{Name: q.Name, Lenient: q.IfNotExists, Change: c})
	case *sql.AlterPipe:
		c, err := pipeChange(q.Source, q.Sink)
		if err != nil {
			return err
		}
		c.All, c.Databases = q.AddAll, q.Add
		return e.execEverywhere(ctx, mnode.AlterPipe{Name: q.Name, Change: c})
	case *sql.SwitchPipe:
		return e.execEverywhere(ctx, mnode.SwitchPipe(*q))
	case *sql.RepairPipe:
		return e.cluster.Exec(ctx, mnode.RepairPipe(*q))
	case *sql.SkipPipe:
		return e.skipPipeTask(ctx, s, q)
	case *sql.DropPipe:
		return e.execEverywhere(ctx, mnode.DropPipe{Name: q.Name, Lenient: q.IfExists})
	case *sql.Replicate:
		return e.execEverywhere(ctx, mnode.SetReplicate(*q))
	case *sql.ReadOnly:
		return e.execEverywhere(ctx, mnode.SetReadOnly(*q))
	case *sql.SetSchemaOwner:
		return e.cluster.Exec(ctx, mnode.SetSchemaOwner{Database: q.Database})
	}
	return sql.Unsupported(parsed.String())
}

// endPoint formats e as host:port, the form in which hosts record their own endpoints.
// port is used if e has none.
func endPoint(e sql.EndPoint, port uint16) string {
	e.Port = cmp.Or(e.Port, port)
	return e.String() // the brackets of an IPv6 address are part of Host
}

func (e *Engine) dropDnode(ctx context.Context, q *sql.DropDnode) error {
	if q.Unsafe { // FORCE needs no handling: offline hosts are dropped without it
		return sql.Unsupported("DROP DNODE UNSAFE")
	}
	if q.ID != 0 {
		return e.cluster.DropDnode(ctx, id.Host(q.ID))
	}
	v, err := e.cluster.Refresh(ctx)
	if err != nil {
		return err
	}
	at := endPoint(q.EndPoint, conf.DefaultPort)
	d, ok := v.DnodeAt(at)
	if !ok {
		return &mnode.Error{Code: mnode.CodeNoDnode, Text: "Dnode does not exist: " + at}
	}
	return e.cluster.DropDnode(ctx, d.ID)
}

// createDatabase runs CREATE DATABASE and waits until the database is usable. With IF NOT
// EXISTS it also waits if another client has just created it.
func (e *Engine) createDatabase(ctx context.Context, s access.Session, q *sql.CreateDatabase) error {
	if keep := q.Options.KeepMinutes[2]; keep < 24*60 && !q.HasOption("duration") {
		return &sql.Error{Code: sql.CodeDatabaseOpt, Text: fmt.Sprintf(
			"Invalid database option: KEEP is only %d minutes (m is minutes, not months); if that is intended, add DURATION 1m", keep)}
	}
	all, err := sql.Apply(sql.DefaultOptions(), slices.Concat(e.config.DatabaseDefaults, q.Given))
	if err != nil {
		return err
	}
	err = e.cluster.Exec(ctx, mnode.CreateDatabase{Name: q.Name, Options: databaseOptions(q, all), Owner: s.User, NoReplicate: q.NoReplicate, Restored: q.Restored})
	if q.IfNotExists && errors.Is(err, &mnode.Error{Code: mnode.CodeDatabaseExists}) {
		_, err = e.router.Database(ctx, q.Name)
	}
	return err
}

// databaseOptions converts the options of a new database. all is q's options with the
// defaults filled in. Of those without effect, only the ones that q gives are stored.
func databaseOptions(q *sql.CreateDatabase, all sql.DatabaseOptions) mnode.Options {
	o := mnode.DefaultOptions()
	o.Replica = int(all.Replica)
	o.ImplicitReplica = o.Replica == 1 && !q.HasOption("replica")
	o.Vgroups = int(all.VGroups)
	o.KeepMinutes = all.KeepMinutes[2]
	o.DurationMinutes = all.DurationMinutes
	o.Precision = all.Precision.String()
	o.Strict = all.Strict != "off"
	for _, s := range q.Given {
		switch s.Option {
		case "replica", "vgroups", "keep", "duration", "precision", "strict":
			continue
		}
		o.Others = append(o.Others, mnode.Option{Name: s.Option, Value: settingText(s)})
	}
	return o
}

// settingText returns the value of an option other than KEEP, which may have several.
func settingText(s sql.Setting) string {
	if len(s.Ints) == 0 {
		return s.Text
	}
	return strconv.FormatInt(s.Ints[0], 10)
}

func (e *Engine) alterDatabase(ctx context.Context, q *sql.AlterDatabase) error {
	if len(q.Given) == 1 && q.Given[0].Option == "replica" {
		return e.cluster.Exec(ctx, mnode.AlterReplica{Name: q.Name, Replica: int(q.Given[0].Ints[0])})
	}
	if len(q.Given) == 1 && q.Given[0].Option == "wal_retention_size" {
		return e.cluster.Exec(ctx, mnode.AlterRetention{Name: q.Name, KiB: q.Given[0].Ints[0]})
	}
	if len(q.Given) == 1 && q.Given[0].Option == "vgroups" {
		return e.cluster.Exec(ctx, mnode.SplitDatabase{Name: q.Name, Vgroups: int(q.Given[0].Ints[0])})
	}
	if q.KeepMinutes() == 0 {
		return sql.Unsupported("ALTER DATABASE of anything but one of REPLICA, VGROUPS, KEEP and WAL_RETENTION_SIZE")
	}
	db, err := e.router.Database(ctx, q.Name)
	if err != nil {
		return err
	}
	return e.define(ctx, db, mnode.Define{Text: mnode.SQL(q.String()), KeepMinutes: q.KeepMinutes(), Grace: e.Grace()})
}

// describe answers DESCRIBE.
func (e *Engine) describe(ctx context.Context, s access.Session, q *sql.Describe) (*Result, error) {
	leave, err := access.Enter(ctx, e.describing, s, 1, "table metadata queries")
	if err != nil {
		return nil, err
	}
	defer leave()
	db, err := e.router.Database(ctx, s.DatabaseOf(q.Table))
	if err != nil {
		return nil, err
	}
	schema, err := e.router.FetchSchema(ctx, db, route.ShardOf(q.Table.Name, db.Groups), q.Table.Name)
	if err != nil {
		return nil, err
	}
	t := route.NewPart(varchar("field", 64), varchar("type", 20), column("length", sql.TypeInt), varchar("note", 12))
	for _, c := range schema.Columns {
		t.AddRow(text(c.Name), text(c.Type.String()), integer(int64(c.DisplayLength())), text(""))
	}
	for _, c := range schema.Tags {
		t.AddRow(text(c.Name), text(c.Type.String()), integer(int64(c.DisplayLength())), text("TAG"))
	}
	return resultOf(t), nil
}

// execEverywhere runs a command that changes replication or write access. It returns once
// all reachable hosts have applied it.
func (e *Engine) execEverywhere(ctx context.Context, c mnode.Command) error {
	if err := e.cluster.Exec(ctx, c); err != nil {
		return err
	}
	e.config.Pipes.Announce(ctx)
	return nil
}

func pipeChange(source sql.PipeSource, sink sql.PipeSink) (mnode.PipeChange, error) {
	if ca := sink.CA; ca != nil && *ca != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(*ca)) {
		return mnode.PipeChange{}, &sql.Error{Code: sql.CodeInvalid, Text: "Invalid parameters: 'sink.ssl.ca' contains no certificate: give the contents of the PEM file, not its name"}
	}
	return mnode.PipeChange{
		Databases: source.Databases, Forwarding: source.Forwarding, Users: source.Users,
		Hosts: sink.Hosts, User: sink.User, Password: sink.Password, CA: sink.CA,
	}, nil
}

// skipPipeTask skips the entries of a task only if the sink currently rejects them. A mistyped or
// already delivered task therefore loses no rows.
func (e *Engine) skipPipeTask(ctx context.Context, s access.Session, q *sql.SkipPipe) error {
	view, err := e.cluster.Refresh(ctx)
	if err != nil {
		return err
	}
	p, err := view.Pipe(q.Name)
	if err != nil {
		return err
	}
	matchesTask := func(k mnode.Skip) bool {
		return k.Number == p.Number && uint64(k.Group) == q.Vgroup && uint64(k.First) == q.Index
	}
	switch k := e.config.Pipes.Refused(ctx, p.Number, id.Group(q.Vgroup)); {
	case matchesTask(k):
		k.User = s.User
		return e.cluster.Exec(ctx, mnode.SkipEntries{Skip: k})
	case slices.ContainsFunc(view.Skips, matchesTask):
		return nil
	}
	return &sql.Error{Code: sql.CodeInvalid, Text: fmt.Sprintf(
		"Invalid parameters: task '%d-%d' of pipe %s has not failed, or skipping would not help: see SHOW REPLICATION TASKS for the statement to run", q.Vgroup, q.Index, p.Name)}
}

// grant runs GRANT. The table must exist; otherwise a mistyped name would grant access to
// a table that is created later.
func (e *Engine) grant(ctx context.Context, q *sql.Grant) error {
	g, exists, err := e.grantOn(ctx, q.On, q.Privilege)
	if err != nil {
		return err
	}
	if !exists {
		return route.NoTableError(q.On.Table)
	}
	return e.cluster.Exec(ctx, mnode.GrantRights{User: q.User, Grant: g})
}

// revoke runs REVOKE. The table need not exist.
func (e *Engine) revoke(ctx context.Context, q *sql.Revoke) error {
	g, _, err := e.grantOn(ctx, q.On, q.Privilege)
	if err != nil {
		return err
	}
	return e.cluster.Exec(ctx, mnode.RevokeRights{User: q.User, Grant: g})
}

// grantOn converts a scope and privilege to a Grant, and looks up the table's super table.
func (e *Engine) grantOn(ctx context.Context, on sql.Scope, p sql.Privilege) (g mnode.Grant, exists bool, err error) {
	g = mnode.Grant{Database: on.Database, Table: on.Table}.With(p)
	if on.Table == "" {
		return g, true, nil
	}
	g.Of, exists, err = e.router.LookupSuperTable(ctx, on.Database, on.Table)
	return g, exists, err
}

// dropGrants removes the grants on the tables of db that a DROP TABLE names, so that they do not
// apply to a later table with the same name. It runs before the drop: a crash between the two
// steps then leaves rights missing, never extra. It runs again afterwards, for a concurrent GRANT.
func (e *Engine) dropGrants(ctx context.Context, db mnode.Database, q *sql.DropTable, grace mnode.Grace) error {
	var granted []string
	for _, t := range q.Tables {
		name := t.Table.Name
		if cmp.Or(t.Table.Database, db.Name) != db.Name || !e.cluster.View().Granted(db.Name, []string{name}) {
			continue
		}
		// A drop that is going to fail for lack of a master must leave the grants alone.
		if _, _, err := e.router.CurrentSuperTable(ctx, db.Name, name); err != nil {
			return err
		}
		granted = append(granted, name)
	}
	if len(granted) == 0 {
		return nil
	}
	return e.cluster.Exec(ctx, mnode.ForgetTables{Database: db.Name, Tables: granted, Grace: grace})
}

// RestoreGrants restores the saved grants of a table that a pipe has undropped. dropped is its id in the trash.
func (e *Engine) RestoreGrants(ctx context.Context, database, table string, dropped int64) error {
	db, _ := e.cluster.View().Database(database)
	return e.releaseGrants(ctx, db, sql.UndropOrPurge{Dropped: sql.Dropped{Object: sql.TableName{Name: table}, ID: dropped}})
}

// releaseGrants restores or discards the saved grants of a table after its UNDROP or PURGE.
func (e *Engine) releaseGrants(ctx context.Context, db mnode.Database, u sql.UndropOrPurge) error {
	c := mnode.ReleaseGrants{Database: db.Name, Table: u.Object.Name, Dropped: u.ID, Purge: u.Purge, As: u.As}
	found := false
	for _, s := range e.cluster.View().SavedGrants {
		if !s.EndedBy(db, c.Table, c.Dropped) {
			continue
		}
		if found = true; u.Purge || s.Table == c.Table {
			continue
		}
		// A child table stays in the trash if another table has its name.
		stable, _, err := e.router.CurrentSuperTable(ctx, db.Name, s.Table)
		if err != nil {
			return err
		}
		if stable != c.Table {
			c.Except = append(c.Except, s.Table)
		}
	}
	if !found {
		return nil
	}
	return e.cluster.Exec(ctx, c)
}

// showGrants returns one row per privilege. A super user sees all accounts, and any other
// user only their own.
func (e *Engine) showGrants(s access.Session) *Result {
	t := route.NewPart(varchar("user_name", 24), varchar("privilege", 10), varchar("db_name", 64), varchar("table_name", 192))
	for _, u := range e.visibleUsers(s) {
		if u.Super {
			t.AddRow(text(u.Name), text("all"), text("*"), text(""))
		}
		for _, g := range u.Grants {
			for _, p := range []struct {
				has  bool
				name string
			}{{g.Read, "read"}, {g.Write, "write"}, {g.Replicate, "replicate"}} {
				if p.has {
					t.AddRow(text(u.Name), text(p.name), text(cmp.Or(g.Database, "*")), text(g.Table))
				}
			}
		}
	}
	return resultOf(t)
}

// visibleUsers returns all accounts for a super user, and otherwise the session's own account.
func (e *Engine) visibleUsers(s access.Session) []mnode.User {
	v := e.cluster.View()
	u, ok := v.User(s.User)
	switch {
	case u.Super:
		return v.Users
	case ok:
		return []mnode.User{u}
	}
	return nil
}

// CheckOptions returns an error unless CREATE DATABASE can give o, whatever its number of
// replicas. A backup stores options as SQL, so no others could be restored.
func CheckOptions(o mnode.Options) error {
	o.Replica, o.ImplicitReplica = mnode.MaxReplica, false
	parsed, err := sql.Parse("CREATE DATABASE d " + backup.OptionsText(o))
	if err != nil {
		return fmt.Errorf("options of the database: %w", err)
	}
	if q, ok := parsed.(*sql.CreateDatabase); ok {
		if back := databaseOptions(q, q.Options); back.String() == o.String() && slices.Equal(back.Others, o.Others) {
			return nil
		}
	}
	return &sql.Error{Code: sql.CodeDatabaseOpt, Text: "Invalid database option: CREATE DATABASE cannot set these options"}
}
