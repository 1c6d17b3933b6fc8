package pipe

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/conf"
)

// This file has the rules of tnode pipe check: which differences between two clusters matter,
// and which statement fixes each. For example, a user that the sink lacks yields a finding with the
// remedy CREATE USER. It covers settings, users, databases and table definitions; comparerows.go
// covers the rows.
//
// In every array of two, side 0 is the source (a) and side 1 is the sink (b), so 1-side is the
// other cluster.

// A Verdict is the result of a comparison. The overall verdict is the maximum of all findings.
type Verdict uint8

// The verdicts.
const (
	Equal     Verdict = iota + 1
	Note              // a difference that may be intentional
	Undecided         // the data changed during the comparison, or counts do not settle it
	Differs
)

// String returns the verdict in lower case.
func (v Verdict) String() string { return [...]string{"", "equal", "note", "undecided", "differs"}[v] }

// finding is one line of a check.
type finding struct {
	verdict              Verdict
	subject, description string // the object, such as "user bob", and how it differs
	remedy                      // provides side, statement and safe
	alternative          string // a statement for the other side, if the difference is intentional
}

// remedy is a statement that fixes a finding. The zero value means that there is none.
type remedy struct {
	side      int // where to run it
	statement string
	safe      bool // removes no data and grants no privilege, so --fix runs it
	resync    bool // the statement starts a resync
}

// comparison collects the findings about two clusters. It performs no I/O.
type comparison struct {
	sides [2]inventory // source and sink
	// mirror is true if each cluster must be able to replace the other. A one-way sink may have
	// its own users and KEEP.
	mirror       bool
	hasPipe      bool     // a pipe connects the clusters
	anyOrder     bool     // a different column order is only a note
	typeConflict bool     // a column or tag has different types on the two sides, which would stop a resync
	done         []remedy // remedies that --fix ran before this comparison
	findings     []finding

	apart map[string]apartness // by database; see findApart
}

// apartness says why the two sides may have unrelated databases of one name.
type apartness struct {
	verdict Verdict // of a grant that one side lacks
	cause   string
}

func (c *comparison) add(v Verdict, subject string, r remedy, format string, args ...any) {
	c.findings = append(c.findings, finding{v, subject, fmt.Sprintf(format, args...), r, ""})
}

// addAlternative adds an alternative remedy to the last finding. An object that one side lacks may have been
// removed on purpose.
func (c *comparison) addAlternative(sql string) { c.findings[len(c.findings)-1].alternative = sql }

// formatBoth formats the source's value a and the sink's value b with their hosts.
func (c *comparison) formatBoth(a, b string) string {
	return fmt.Sprintf("%s at %s, %s at %s", cmp.Or(a, "the default"), c.sides[0].host, cmp.Or(b, "the default"), c.sides[1].host)
}

// clientVisible returns the verdict for a difference that clients would notice after switching clusters.
func (c *comparison) clientVisible() Verdict {
	if c.mirror {
		return Differs
	}
	return Note
}

// keysOf returns the sorted union of the keys of a and b.
func keysOf[V any](a, b map[string]V) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}

func (c *comparison) compareSettings() {
	a, b := c.sides[0].settings, c.sides[1].settings
	for _, name := range keysOf(a, b) {
		if verdict := Note; !conf.SameValue(name, a[name], b[name]) {
			if name == "timezone" { // the same INSERT would mean another time
				verdict = c.clientVisible()
			}
			c.add(verdict, "setting "+name, remedy{}, "%s", c.formatBoth(a[name], b[name]))
		}
	}
}

// findApart notes the databases that no pipe is known to join. A GRANT on one could open the other side's own tables.
// A pipe that is not running may have yet to learn that its sink holds the database back.
func (c *comparison) findApart(streams []databaseStreams) {
	c.apart = map[string]apartness{}
	for _, db := range keysOf(c.sides[0].databases, c.sides[1].databases) {
		own := slices.DeleteFunc(slices.Clone(streams), func(f databaseStreams) bool { return f.database != db })
		excludedAt := slices.IndexFunc(c.sides[:], func(inv inventory) bool { return inv.excluded[db] })
		switch {
		case excludedAt >= 0:
			c.apart[db] = apartness{Note, db + " has REPLICATE 0 at " + c.sides[excludedAt].host}
		case len(own) == 0 && c.hasPipe:
			c.apart[db] = apartness{Note, "no pipe between these clusters replicates " + db}
		case len(own) > 0 && !slices.ContainsFunc(own, databaseStreams.delivers):
			c.apart[db] = apartness{c.clientVisible(), own[0].describe()}
		}
	}
}

// compareUsers adds a finding for each account or grant that differs or that one side lacks.
func (c *comparison) compareUsers() {
	c.sides[0].omitAdministrators(c.sides[1])
	c.sides[1].omitAdministrators(c.sides[0])
	a, b, before := c.sides[0].users, c.sides[1].users, len(c.findings)
	for _, name := range keysOf(a, b) {
		if side := slices.Index([]string{a[name], b[name]}, ""); side >= 0 {
			create := fmt.Sprintf("CREATE USER %s PASS <password> %s", quoted(name), cmp.Or(a[name], b[name]))
			c.add(c.clientVisible(), "user "+name, remedy{side: side, statement: create},
				"missing at %s; a pipe with --users replicates a new user within seconds, unless it was dropped there", c.sides[side].host)
			c.addAlternative("DROP USER " + quoted(name))
		} else if a[name] != b[name] {
			c.add(c.clientVisible(), "user "+name, remedy{
				side:      1,
				statement: "ALTER USER " + quoted(name) + " " + a[name],
			}, "%s", c.formatBoth(a[name], b[name]))
			c.addAlternative("ALTER USER " + quoted(name) + " " + b[name])
		}
	}

	order := func(g, h grant) int { return cmp.Or(cmp.Compare(g.user, h.user), cmp.Compare(g.right(), h.right())) }
	for side, inv := range c.sides {
		for _, g := range slices.SortedFunc(maps.Keys(c.sides[1-side].grants), order) {
			apart, isApart := c.apart[g.on.Database]
			switch {
			case inv.hasGrant(g):
			case isApart:
				c.add(apart.verdict, "user "+g.user, remedy{}, "has other privileges on %s at %s: %s", g.on.Database, inv.host, apart.cause)
			default:
				c.add(c.clientVisible(), "user "+g.user, remedy{side: side, statement: "GRANT " + g.right() + " TO " + quoted(g.user)},
					"lacks %s at %s; a pipe with --users replicates a new privilege within seconds, "+
						"unless it was revoked there or removed by a DROP, or each cluster has created the account itself",
					g.right(), inv.host)
				c.addAlternative("REVOKE " + g.right() + " FROM " + quoted(g.user))
			}
		}
	}

	if len(c.findings) == before {
		c.add(Equal, "users", remedy{}, "the same accounts and privileges; passwords are not compared")
	}
}

// compareDatabase compares the options of a database and reports whether its tables can be compared.
// wanted[i] is true if the database of side i should also exist on the other side.
func (c *comparison) compareDatabase(name string, wanted [2]bool) bool {
	a, b, subject := c.sides[0].databases[name], c.sides[1].databases[name], "database "+name
	stopReplicating := "ALTER DATABASE " + quoted(name) + " REPLICATE 0"

	// Every database has a precision, so an empty one marks the side that lacks the database.
	switch missingSide := slices.Index([]string{a.precision, b.precision}, ""); {
	case missingSide >= 0 && c.sides[missingSide].trash[name]:
		verdict := Note
		if wanted[1-missingSide] {
			verdict = Differs
		}
		c.add(verdict, subject, remedy{
			side:      missingSide,
			statement: "UNDROP DATABASE " + quoted(name),
		}, "dropped at %s only: dropping a database is not replicated", c.sides[missingSide].host)
		c.addAlternative(stopReplicating)
	case missingSide >= 0 && wanted[1-missingSide]:
		create := c.sides[1-missingSide].databases[name].createStatement(name, c.sides[missingSide].replicas)
		// A pipe creates the database itself, unless it was dropped or the account lacks the privilege.
		c.add(Differs, subject, remedy{side: missingSide, statement: create, safe: !c.hasPipe}, "missing at %s", c.sides[missingSide].host)
		c.addAlternative(stopReplicating)
	case missingSide >= 0:
		c.add(Note, subject, remedy{}, "only at %s, and not replicated", c.sides[1-missingSide].host)
	case !wanted[0] && !wanted[1]:
		c.add(Note, subject, remedy{}, "on both sides, but not replicated, so not compared")
	case a.precision != b.precision:
		c.add(Differs, subject, remedy{}, "%s: databases with different precisions cannot be replicated",
			c.formatBoth(a.options["precision"], b.options["precision"]))
	default:
		c.compareOptions(name, a, b)
		return true
	}
	return false
}

// createStatement returns the statement that creates db with the given name and replica count.
func (db database) createStatement(name string, replicas int) string {
	statement := fmt.Sprintf("CREATE DATABASE IF NOT EXISTS %s REPLICA %d", quoted(name), replicas)
	for _, option := range keysOf(db.options, nil) {
		if option != "replica" {
			statement += " " + db.options[option]
		}
	}
	return statement
}

func (c *comparison) compareOptions(name string, a, b database) {
	for _, option := range keysOf(a.options, b.options) {
		if a.options[option] == b.options[option] {
			continue
		}
		verdict, r := Note, remedy{}
		if option == "keep" { // always propose the longer KEEP; the shorter would delete rows
			if a.keepMinutes > b.keepMinutes {
				r.side = 1
			}
			verdict, r.statement = c.clientVisible(), "ALTER DATABASE "+quoted(name)+" "+c.sides[1-r.side].databases[name].options[option]
		}
		c.add(verdict, "database "+name, r, "%s", c.formatBoth(a.options[option], b.options[option]))
	}
}

// maxTables limits how many differing tables of a database are listed. The checksums cover all.
const maxTables = 10

// compareTables adds a finding for each table whose definitions differ:
//
//   - A column or tag has two types. Only a rename resolves that, and it must run on the side that
//     owns the schema of the database.
//   - Only the order differs. No statement can fix that.
//   - Anything else, such as a missing column, may still be delivered by a pipe. It gets the
//     verdict pending, and at most maxTables such tables are listed.
func (c *comparison) compareTables(db string, sides [2]definitions, pending Verdict) {
	listed, owner := 0, 1 // owner is the side that may rename a column
	if c.sides[1].notOwned[db] {
		owner = 0
	}

	for _, name := range keysOf(sides[0], sides[1]) {
		a, b, subject := sides[0][name], sides[1][name], "table "+db+"."+name
		if slices.Equal(a, b) {
			continue
		}

		texts := c.formatBoth(describe(a), describe(b))
		ownerFields := sides[owner][name]
		conflictAt := slices.IndexFunc(ownerFields, func(f field) bool {
			return slices.ContainsFunc(sides[1-owner][name], func(g field) bool { return f.name == g.name && f.kind != g.kind })
		})
		onlyOrderDiffers := len(a) == len(b) && !slices.ContainsFunc(a, func(f field) bool { return !slices.Contains(b, f) })
		switch {
		case conflictAt >= 0:
			c.typeConflict = true
			c.add(Differs, subject, remedy{
				side:      owner,
				statement: renameStatement(db, name, ownerFields[conflictAt]),
			}, "%s: %s has two types", texts, ownerFields[conflictAt].name)
		case onlyOrderDiffers:
			verdict := c.clientVisible()
			if c.anyOrder {
				verdict = Note
			}
			c.add(verdict, subject, remedy{}, "%s: the order differs, so clients must name their columns; pass --any-order if they do",
				texts)
		case listed < maxTables:
			listed++
			c.add(pending, subject, remedy{}, "%s", texts)
		}
	}
}

func describe(fields []field) string {
	if len(fields) == 0 {
		return "missing"
	}
	var texts []string
	for _, f := range fields {
		texts = append(texts, f.text)
	}
	return "(" + strings.Join(texts, ", ") + ")"
}

// renameStatement returns the statement that renames a conflicting column or tag and keeps its values.
func renameStatement(db, table string, f field) string {
	role := "COLUMN"
	if strings.HasSuffix(f.kind, "TAG") {
		role = "TAG"
	}
	return fmt.Sprintf("ALTER TABLE %s.%s RENAME %s %s %s", quoted(db), quoted(table), role, quoted(f.name), quoted(f.name+"_2"))
}
