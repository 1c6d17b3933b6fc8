package pipe

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file reads the metadata of one cluster with SQL: databases, users, grants, settings and
// table definitions. compare.go compares the results from two clusters.

// inventory holds the databases, users and settings of one cluster, but not its tables.
type inventory struct {
	host      string // names the cluster in messages
	databases map[string]database
	trash     map[string]bool   // dropped databases that UNDROP can restore
	notOwned  map[string]bool   // databases whose schema owner is another cluster
	shipped   map[string]bool   // databases that an outgoing pipe ships
	excluded  map[string]bool   // databases with REPLICATE 0
	users     map[string]string // options by user, in ALTER USER syntax
	grants    map[grant]bool
	settings  map[string]string // SHOW VARIABLES, without hostSpecificSettings
	replicas  int               // replica count for a new database

	administrators []string // the super users other than root
}

// database holds the options of one database.
type database struct {
	precision   string
	keepMinutes int64
	options     map[string]string // all options, in CREATE DATABASE syntax
}

// grant is a row of SHOW GRANTS.
type grant struct {
	user, privilege string
	on              sql.Scope
}

func (g grant) right() string { return fmt.Sprintf("%s ON %s", g.privilege, g.on) }

// hasGrant reports whether the cluster has grant g or a wider one: on the whole database, on all
// databases, or with the replication privilege.
func (inv inventory) hasGrant(g grant) bool {
	return slices.ContainsFunc([]sql.Scope{g.on, {Database: g.on.Database}, {}}, func(on sql.Scope) bool {
		return inv.grants[grant{g.user, g.privilege, on}] || inv.grants[grant{g.user, sql.Replication.String(), on}]
	})
}

// omitAdministrators removes the accounts that are administrators in inv or in other, with their grants.
// No pipe copies or changes them.
func (inv inventory) omitAdministrators(other inventory) {
	names := slices.Concat(inv.administrators, other.administrators)
	maps.DeleteFunc(inv.users, func(name, _ string) bool { return slices.Contains(names, name) })
	maps.DeleteFunc(inv.grants, func(g grant, _ bool) bool { return slices.Contains(names, g.user) })
}

// hostSpecificSettings are the settings that name a machine or its files, or matter only at its first start.
// They are not compared.
var hostSpecificSettings = strings.Fields(`firstEp secondEp fqdn bind serverPort gossipPort httpPort tlsCert tlsKey
	tlsCAKey tlsNames tlsClientCA arbitrator enrolKey dataDir logDir numOfMnodes alertCommand defaultPassword remoteAdmission plainClients`)

// reader runs a series of queries on one cluster and stops at the first error.
type reader struct {
	*cluster
	err error
}

// queryRows runs a query and returns its rows. After an error it does nothing and returns nil.
func (r *reader) queryRows(ctx context.Context, statement string) (rows []record) {
	if r.err == nil {
		rows, r.err = r.query(ctx, statement)
	}
	return rows
}

// readInventory reads the databases, users and settings of c. It omits the accounts that were created
// for pipes, because each exists in only one cluster.
func (c *cluster) readInventory(ctx context.Context) (inventory, error) {
	r, inv := reader{cluster: c}, inventory{
		host: c.name, databases: map[string]database{}, trash: map[string]bool{}, notOwned: map[string]bool{}, shipped: map[string]bool{},
		excluded: map[string]bool{}, users: map[string]string{}, grants: map[grant]bool{}, settings: map[string]string{},
	}

	for _, db := range r.queryRows(ctx, "SHOW DROPPED DATABASES") { // fails for an account that would see only part of the inventory
		inv.trash[db["name"]] = true
	}
	for _, db := range r.queryRows(ctx, "SHOW DATABASES") {
		if r.err == nil {
			inv.databases[db["name"]], r.err = c.readDatabase(ctx, db["name"])
		}
	}
	for _, db := range r.queryRows(ctx, "SHOW REPLICATION DATABASES") {
		inv.notOwned[db["db_name"]], inv.shipped[db["db_name"]] = db["schema_owner"] != "local", db["enabled"] == "1"
		inv.excluded[db["db_name"]] = db["replicate"] == "0"
	}

	for _, u := range r.queryRows(ctx, "SHOW USERS") {
		if !sql.IsPipeAccount(u["name"]) {
			inv.users[u["name"]] = fmt.Sprintf("ENABLE %s SYSINFO %s CREATEDB %s", u["enable"], u["sysinfo"], u["createdb"])
		}
		if u["super"] == "1" && u["name"] != superUser {
			inv.administrators = append(inv.administrators, u["name"])
		}
	}
	for _, g := range r.queryRows(ctx, "SHOW GRANTS") {
		on := sql.Scope{Database: strings.TrimPrefix(g["db_name"], "*"), Table: g["table_name"]}
		inv.grants[grant{g["user_name"], strings.ToUpper(g["privilege"]), on}] = true
	}
	maps.DeleteFunc(inv.grants, func(g grant, _ bool) bool { return sql.IsPipeAccount(g.user) })

	for _, v := range r.queryRows(ctx, "SHOW VARIABLES") {
		inv.settings[v["name"]] = v["value"]
	}
	for _, name := range hostSpecificSettings {
		delete(inv.settings, name)
	}
	inv.replicas = len(r.queryRows(ctx, "SHOW MNODES"))
	return inv, r.err
}

// readDatabase reads the options of a database.
func (c *cluster) readDatabase(ctx context.Context, name string) (database, error) {
	rows, err := c.query(ctx, "SHOW CREATE DATABASE "+quoted(name))
	if len(rows) == 0 {
		return database{}, err
	}
	return parseDatabase(rows[0]["create database"])
}

// parseDatabase parses the output of SHOW CREATE DATABASE.
func parseDatabase(statement string) (database, error) {
	parsed, err := sql.Parse(statement)
	create, ok := parsed.(*sql.CreateDatabase)
	if !ok {
		return database{}, fmt.Errorf("read %q: %w: use the tnode of the newer cluster", statement, err)
	}
	db := database{create.Options.Precision.String(), create.Options.KeepMinutes[2], map[string]string{}}
	for _, s := range create.Given {
		db.options[s.Option] = s.String()
	}
	return db, nil
}

// field is a column or a tag.
type field struct {
	name, kind string // kind is the type without its length, followed by TAG for a tag
	text       string // for display, such as "site VARCHAR(20) TAG"
}

// definitions maps each super table and plain table of a database to its fields, in order.
type definitions map[string][]field

// add appends a field to a table, given as in a row of DESCRIBE. note is "TAG" for a tag.
func (d definitions) add(table, name, typ, length, note string) {
	typ, _, _ = strings.Cut(typ, "(")
	f := field{name, typ + note, name + " " + typ}
	if strings.HasPrefix(typ, "VAR") || typ == "NCHAR" {
		f.text += "(" + length + ")"
	}
	f.text = strings.TrimSpace(f.text + " " + note)
	d[table] = append(d[table], f)
}

// readDefinitions reads the columns and tags of the super tables and plain tables in db.
func (c *cluster) readDefinitions(ctx context.Context, db string) (definitions, error) {
	r, all := reader{cluster: c}, definitions{}
	for _, s := range r.queryRows(ctx, "SHOW "+quoted(db)+".STABLES") {
		for _, f := range r.queryRows(ctx, "DESCRIBE "+quoted(db)+"."+quoted(s["stable_name"])) {
			all.add(s["stable_name"], f["field"], f["type"], f["length"], f["note"])
		}
	}
	columnsQuery := "SELECT * FROM information_schema.ins_columns WHERE table_type = 'NORMAL_TABLE' AND db_name = " + literal(db)
	for _, f := range r.queryRows(ctx, columnsQuery) {
		_, length, _ := strings.Cut(strings.TrimSuffix(f["col_type"], ")"), "(")
		all.add(f["table_name"], f["col_name"], f["col_type"], cmp.Or(length, f["col_length"]), "")
	}
	return all, r.err
}
