package query

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file runs CREATE TABLE and DROP TABLE, which may name many tables:
//
//  1. The coordinator, the host that received the statement, allocates one statement ID for each
//     table. It sends the whole statement and the first ID to each vgroup involved
//     (createOrDropTables).
//  2. Each vgroup's leader writes one operation for each table that hashes to it (vgroupDDL).
//  3. If a split has replaced the vgroup, its leader passes the remaining tables on to the new
//     vgroups (forwardToSuccessors).
//
// For example, DROP TABLE a, b, c gets the IDs 10 to 12. A vgroup that holds a and c drops them
// under the IDs 10 and 12. It remembers recent IDs, so a resent request repeats no operation.
//
// A statement with several tables is not atomic. Once any table has changed, an error must not
// claim that nothing was run; route.UnknownIfPartial ensures that. No state outlives a request.

// createOrDropTables runs CREATE TABLE and DROP TABLE. A table lives in the vgroup that its name hashes
// to. A super table lives in every vgroup of its database; see Define.
func (e *Engine) createOrDropTables(
	ctx context.Context, s access.Session, parsed sql.Statement, m sql.TimeContext, text string,
) (*Result, error) {
	if q, ok := parsed.(*sql.CreateTable); ok && len(q.Tags) > 0 {
		return &Result{}, e.createStable(ctx, s, q)
	}
	if q, ok := parsed.(*sql.DropTable); ok && q.Stable {
		return &Result{}, e.dropStables(ctx, s, q)
	}

	if q, ok := parsed.(*sql.CreateChildTables); ok {
		for _, t := range q.Tables {
			if err := t.Using.CheckDatabase(s.DatabaseOf(t.Table), t.Table); err != nil {
				return nil, err
			}
		}
	}

	byDatabase, err := e.findTargets(ctx, s, parsed)
	if err != nil {
		return nil, err
	}
	if len(byDatabase) > 1 {
		text = qualify(s, parsed)
	}

	idCount := 0 // ids are offsets in the whole statement, so each database needs the full range
	for _, t := range byDatabase {
		idCount += t.tables
	}
	for i, t := range byDatabase {
		r := &route.Request{Database: t.db.Name, Time: m, Text: text, Parsed: parsed, ID: e.router.AllocateIDs(idCount)}
		if drop, ok := parsed.(*sql.DropTable); ok {
			err = e.dropTables(ctx, t, drop, r)
		} else {
			_, err = e.FetchParts(ctx, r, t.groups)
		}
		if err != nil {
			return nil, route.UnknownIfPartial(i > 0, err)
		}
	}
	return &Result{}, nil
}

// qualify adds the database to every table name of a statement, and returns the new text.
// A group would read an unqualified name as one in its own database.
func qualify(s access.Session, parsed sql.Statement) string {
	for _, t := range sql.TableNames(parsed) {
		t.Database = s.DatabaseOf(*t)
	}
	return parsed.String()
}

// dropTables runs DROP TABLE in one database. The vgroups drop the ordinary tables and report
// which names are super tables. It then attempts to drop each of those, even if one fails.
// Grants are removed before the drop, and again afterwards in case of a concurrent GRANT.
func (e *Engine) dropTables(ctx context.Context, target ddlTarget, q *sql.DropTable, r *route.Request) error {
	r.Grace, r.Piped = e.Grace(), e.cluster.View().Piped(target.db.Name)
	if err := e.dropGrants(ctx, target.db, q, r.Grace); err != nil {
		return err
	}

	responses, err := e.FetchParts(ctx, r, target.groups)
	if err != nil {
		return err
	}

	found, super := foundIn(responses)
	var errs []error
	anyDropped := false
	for _, name := range slices.Sorted(maps.Keys(found)) { // q may repeat a name, or use it in another database
		dropped := true
		if super[name] {
			err := e.dropStable(ctx, target.db, name, true, r.Grace)
			errs = append(errs, err)
			dropped = err == nil
		}
		anyDropped = anyDropped || dropped
	}
	if err := route.MostSevere(errs); err != nil {
		return route.UnknownIfPartial(anyDropped, err)
	}

	if err := e.dropGrants(ctx, target.db, q, r.Grace); err != nil {
		return route.UnknownIfPartial(anyDropped, err)
	}
	return checkAllFound(q, target, found)
}

// ddlTarget holds the vgroups of one database that a statement affects.
type ddlTarget struct {
	db     meta.Database
	groups []id.Group
	tables int // number of tables named in this database
}

// findTargets returns the vgroups that a statement affects, by database.
func (e *Engine) findTargets(ctx context.Context, s access.Session, parsed sql.Statement) ([]ddlTarget, error) {
	var found []ddlTarget
	for _, t := range sql.TableNames(parsed) {
		db, err := e.router.Database(ctx, s.DatabaseOf(*t))
		if err != nil {
			return nil, err
		}
		at := slices.IndexFunc(found, func(x ddlTarget) bool { return x.db.Name == db.Name })
		if at < 0 {
			at = len(found)
			found = append(found, ddlTarget{db: db})
		}
		target := &found[at]
		target.tables++
		if g := route.ShardOf(t.Name, target.db.Groups); !slices.Contains(target.groups, g) {
			target.groups = append(target.groups, g)
		}
	}
	return found, nil
}

// tablesPart runs this vgroup's share of a CREATE TABLE or DROP TABLE on the local replica.
func (e *Engine) tablesPart(ctx context.Context, v *vnode.Vnode, r *route.Request) (*route.Part, error) {
	db, err := e.router.Database(ctx, r.Database)
	if err != nil {
		return nil, err
	}
	d := &vgroupDDL{v: v, db: db, r: r}
	if d.db.Groups, err = route.Siblings(db, r.Group); err != nil {
		return nil, err
	}
	p, err := d.run(ctx)
	if route.IsSuperseded(err) {
		return e.forwardToSuccessors(ctx, d)
	}
	if err == nil { // a retry may have proposed nothing
		err = v.ConfirmCopies(ctx)
	}
	return p, err
}

// run executes the statement for the tables of this vgroup. Only DROP TABLE returns rows.
func (d *vgroupDDL) run(ctx context.Context) (*route.Part, error) {
	// The read barrier makes all previously created tables visible.
	err := d.v.Read(ctx)
	if err != nil {
		return nil, err
	}
	switch q := d.r.Parsed.(type) {
	case *sql.CreateTable:
		err = d.createTable(ctx, q)
	case *sql.CreateChildTables:
		err = d.createChildren(ctx, q.Tables)
	case *sql.DropTable:
		return d.drop(ctx, q)
	}
	return &route.Part{}, err
}

// vgroupDDL is the state of a CREATE TABLE or DROP TABLE in one vgroup.
type vgroupDDL struct {
	v  *vnode.Vnode  // the local replica, which must be the leader
	db meta.Database // Groups is the list that contains this vgroup, even during a split
	r  *route.Request

	anySucceeded bool // at least one operation has succeeded
}

// write proposes one operation.
func (d *vgroupDDL) write(ctx context.Context, change op.Op, position int) error {
	_, err := d.v.Write(ctx, op.Statement{ID: d.statementID(position), Op: change})
	err = route.UnknownIfPartial(d.anySucceeded, err)
	d.anySucceeded = d.anySucceeded || err == nil
	return err
}

// statementID derives an operation's id from its position in the statement, so that a retry is
// deduplicated against the first attempt.
func (d *vgroupDDL) statementID(position int) op.StatementID {
	stmtID := d.r.ID
	stmtID.Seq += uint64(position)
	return stmtID
}

// earlierAttempt reports whether this vgroup has already applied the operation at position, and
// whether that created or dropped a table.
func (d *vgroupDDL) earlierAttempt(position int) (applied, changed bool) {
	result, applied := d.v.Outcome(d.statementID(position))
	noOp := result.Existed // also set by DROP IF EXISTS of a missing table
	return applied, applied && !noOp
}

// owns reports whether t belongs to this vgroup.
func (d *vgroupDDL) owns(t sql.TableName) bool {
	return (t.Database == "" || t.Database == d.db.Name) && route.ShardOf(t.Name, d.db.Groups) == d.r.Group
}

func (d *vgroupDDL) createTable(ctx context.Context, q *sql.CreateTable) error {
	if !d.owns(q.Table) {
		return nil
	}
	if d.v.Stable(q.Table.Name) != nil {
		return fault.ErrStableExists
	}
	return d.write(ctx, op.CreateTable{Name: q.Table.Name, Columns: q.Columns, IfNotExists: q.IfNotExists, TTLDays: q.TTLDays}, 0)
}

// drop drops the named tables that belong to this vgroup, except super tables. It returns one
// row for each name that it found, with a flag for super tables.
func (d *vgroupDDL) drop(ctx context.Context, q *sql.DropTable) (*route.Part, error) {
	// If the database has a pipe to another cluster, the drops must be replicated through it.
	if err := d.v.EnsureRemovalsReplicate(ctx, d.r.Piped); err != nil {
		return nil, err
	}
	found := newFoundPart()
	for i, t := range q.Tables {
		name := t.Table.Name
		switch {
		case !d.owns(t.Table): // another vgroup handles it
		case d.v.Stable(name) != nil:
			found.AddRow(text(name), col.Bool(true))
		case d.v.Table(name) != nil:
			op := op.Trash{Name: name, IfExists: true, Grace: catalog.Grace(d.r.Grace)}
			if err := d.write(ctx, op, i); err != nil {
				return nil, err
			}
			found.AddRow(text(name), col.Bool(false))
		default:
			// The table is missing. It counts as found if an earlier attempt of this request dropped it.
			if _, changed := d.earlierAttempt(i); changed {
				found.AddRow(text(name), col.Bool(false))
			}
		}
	}
	return found, nil
}

// newFoundPart returns an empty response to DROP TABLE, which gets a row for each table found.
func newFoundPart() *route.Part {
	return route.NewPart(varchar("name", catalog.MaxNameBytes), column("super", col.TypeBool))
}

// foundIn returns the tables that the vgroups found, and which of them are super tables.
func foundIn(responses []*route.Part) (found, super map[string]bool) {
	found, super = map[string]bool{}, map[string]bool{}
	for _, p := range responses {
		for i := range p.Rows {
			name := p.Columns[0].Value(i).Text
			found[name], super[name] = true, p.Columns[1].Value(i).Int != 0
		}
	}
	return found, super
}

// checkAllFound returns an error for the first table without IF EXISTS that was not found.
func checkAllFound(q *sql.DropTable, t ddlTarget, found map[string]bool) error {
	for _, d := range q.Tables {
		here := d.Table.Database == "" || d.Table.Database == t.db.Name
		if here && !d.IfExists && !found[d.Table.Name] {
			return route.NoTableError(d.Table.Name)
		}
	}
	return nil
}

// maxChildrenPerBatch bounds the tables created in one batch, which delays the vgroup's inserts.
const maxChildrenPerBatch = 1024

// createChildren creates the child tables that belong to this vgroup, and stops at the first
// failure.
//
// For speed, it proposes many tables in one batch. A failed operation does not stop the rest of its
// batch, so a table that is expected to fail must be the last in its batch. For example, if b
// already exists, then a, b, c yields the batch [a, b], and c is never proposed. Tables after a
// failure are created only if another client takes a name concurrently.
func (d *vgroupDDL) createChildren(ctx context.Context, tables []sql.ChildTable) error {
	var pending []op.Statement
	superTableOf := map[string]string{} // the super table of each table named so far
	for position := range tables {
		t := &tables[position]
		if !d.owns(t.Table) {
			continue
		}
		earlierSuper, duplicate := superTableOf[t.Table.Name]
		change, err := d.childOp(t)
		if duplicate && t.IfNotExists && earlierSuper != t.Using.Table.Name {
			err = fault.OtherStableError(t.Table.Name, t.Using.Table.Name)
		}
		if err != nil {
			return cmp.Or(d.writeAll(ctx, pending), err)
		}
		pending = append(pending, op.Statement{ID: d.statementID(position), Op: change})
		if len(pending) == maxChildrenPerBatch || d.nameInUse(t, position, duplicate) {
			if err := d.writeAll(ctx, pending); err != nil {
				return err
			}
			pending = pending[:0]
		}
		superTableOf[t.Table.Name] = t.Using.Table.Name
	}
	return d.writeAll(ctx, pending)
}

// childOp returns the operation that creates t. IF NOT EXISTS tolerates an existing table only if
// it is a child of the same super table.
func (d *vgroupDDL) childOp(t *sql.ChildTable) (op.Op, error) {
	st := d.v.Stable(t.Using.Table.Name)
	if st == nil {
		return nil, fault.ErrNoStable
	}
	if old := d.v.Table(t.Table.Name); t.IfNotExists && old != nil && route.SuperTableName(old) != st.Name {
		return nil, fault.OtherStableError(old.Name, st.Name)
	}
	schema := st.Schema()
	tags, err := d.r.Time.TagValues(t.Using, schema.Tags(), d.db.Options.TimeUnit())
	if err != nil {
		return nil, err
	}
	return op.CreateChild{
		Name:        t.Table.Name,
		Using:       op.Using{Stable: st.Name, Tags: tags, TTLDays: t.Using.TTLDays},
		SchemaHash:  schema.Hash(),
		IfNotExists: t.IfNotExists,
	}, nil
}

// nameInUse reports whether creating t will fail because its name is taken. duplicate is true if
// the statement has already named it.
func (d *vgroupDDL) nameInUse(t *sql.ChildTable, position int, duplicate bool) bool {
	if applied, _ := d.earlierAttempt(position); applied { // a repetition gets the same successful result
		return false
	}
	switch {
	case d.v.Stable(t.Table.Name) != nil: // a super table's name is refused even with IF NOT EXISTS
		return true
	case t.IfNotExists:
		return false
	}
	return duplicate || d.v.Table(t.Table.Name) != nil
}

// writeAll proposes statements in batches and stops after the first batch with an error.
func (d *vgroupDDL) writeAll(ctx context.Context, statements []op.Statement) error {
	for len(statements) > 0 {
		errs := d.v.WriteMany(ctx, statements)
		d.anySucceeded = d.anySucceeded || slices.Contains(errs, nil)
		if err := route.MostSevere(errs); err != nil {
			return route.UnknownIfPartial(d.anySucceeded, err)
		}
		statements = statements[len(errs):]
	}
	return nil
}

// forwardToSuccessors completes a statement whose vgroup has been replaced in a split. It removes
// the tables that the old vgroup has already handled, and sends the shorter statement to the new
// vgroups. The response lists the tables that the old vgroup changed and those that the new ones
// found.
//
// Removing tables shifts the positions, and thus the IDs, of the others. That is safe: the old
// vgroup accepts no more writes, so every retry yields the same shorter statement.
func (e *Engine) forwardToSuccessors(ctx context.Context, d *vgroupDDL) (*route.Part, error) {
	db, err := e.router.Database(ctx, d.db.Name)
	if err != nil {
		return nil, err
	}

	found := newFoundPart()
	var successors []id.Group
	rest := *d.r
	rest.Parsed = tablesWhere(d.r.Parsed, func(position int, t sql.TableName) bool {
		if !d.owns(t) {
			return false
		}
		applied, changed := d.earlierAttempt(position)
		if g := route.ShardOf(t.Name, db.Groups); !applied && !slices.Contains(successors, g) {
			successors = append(successors, g)
		}
		if changed {
			found.AddRow(text(t.Name), col.Bool(false))
		}
		return !applied
	})

	if len(successors) > 0 {
		rest.Text = rest.Parsed.String()
	}
	responses, err := e.FetchParts(ctx, &rest, successors)
	if err != nil {
		return nil, route.UnknownIfPartial(found.Rows > 0, err)
	}
	for _, p := range responses {
		for i := range p.Rows {
			found.AddRow(p.Columns[0].Value(i), p.Columns[1].Value(i))
		}
	}
	return found, nil
}

// filterIndexed returns the elements of list whose indexes keep accepts.
func filterIndexed[T any](list []T, keep func(int) bool) (kept []T) {
	for i, x := range list {
		if keep(i) {
			kept = append(kept, x)
		}
	}
	return kept
}

// tablesWhere returns a CREATE TABLE or DROP TABLE with only the tables that keep accepts. It
// returns nil if keep rejects the table of a single-table CREATE TABLE.
func tablesWhere(parsed sql.Statement, keep func(position int, t sql.TableName) bool) sql.Statement {
	switch q := parsed.(type) {
	case *sql.CreateChildTables:
		return &sql.CreateChildTables{Tables: filterIndexed(q.Tables, func(i int) bool { return keep(i, q.Tables[i].Table) })}
	case *sql.DropTable:
		return &sql.DropTable{Tables: filterIndexed(q.Tables, func(i int) bool { return keep(i, q.Tables[i].Table) })}
	case *sql.CreateTable:
		if keep(0, q.Table) {
			return q
		}
	}
	return nil
}
