package undo

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file implements UNDROP and PURGE. A dropped database or table stays in the trash for a grace
// period. UNDROP restores it and PURGE deletes it permanently.
//
// If t is dropped, created and dropped again, the trash holds two tables named t. Each therefore has
// an id: its drop time in Unix milliseconds. A statement may omit the id (ID is then 0) if only one
// object has the name.
//
// The file keeps no state. The mnode (the metadata group) owns the dropped databases, and each
// vgroup owns its dropped tables. The host that received the statement proceeds as follows:
//
//	database          send one command to the mnode
//	table             send the statement to the vgroup that the name hashes to
//	table, with AS    copy the rows to a new table (undropas.go)
//	super table       have the mnode apply the statement in all vgroups, or in none
//	the name is used  copy the rows to the object that has the name (undropmerge.go)

// matchesDropped reports whether u can refer to the object with this name and drop time.
func matchesDropped(u sql.UndropOrPurge, name string, dropped int64) bool {
	return name == cmp.Or(u.Object.Name, u.Object.Database) && (u.ID == 0 || u.ID == dropped)
}

// ambiguousError reports that u matches n dropped objects, and suggests the id of the last.
func ambiguousError(u sql.UndropOrPurge, list string, n int, last int64) error {
	u.ID = last
	return &sql.Error{Code: errcode.Invalid, Text: fmt.Sprintf(
		"Invalid parameters: %d dropped objects have that name; SHOW DROPPED %s lists their ids. For the most recent one, run: %s",
		n, list, &u)}
}

// runUndrop runs UNDROP or PURGE. It merges the rows if the object cannot simply leave the trash.
func (svc *Service) runUndrop(ctx context.Context, c query.Call, u *sql.UndropOrPurge) (*query.Result, error) {
	ctx = rpc.WithWriter(ctx, c.View, c.Session.User, c.Session.TokenID)
	if u.Purge {
		c.Release() // the change log runs statements of its own
		return &query.Result{}, svc.runPurge(ctx, c.Session, *u)
	}

	var err error
	if copiesTable := u.As != "" && u.Object.Name != ""; !copiesTable {
		waitCtx, cancel := svc.Engine.WithSchemaWait(ctx)
		defer cancel()
		err = svc.Router.RetryOnReroute(waitCtx, func() error { return svc.undropOrPurge(waitCtx, c.Session, *u) })
		if !svc.mayMerge(u, err) {
			return &query.Result{}, err
		}
	}
	c.Release() // a merge runs statements of its own
	return svc.undropMerge(ctx, c.Session, *u, err)
}

// runPurge runs a user's PURGE of a database or table. Unlike the end of dropGrace for a table, it includes the change log.
func (svc *Service) runPurge(ctx context.Context, s access.Session, u sql.UndropOrPurge) error {
	ctx, cancel := svc.Engine.WithSchemaWait(ctx)
	defer cancel()
	defer svc.Engine.EraseEnded(ctx)

	return svc.Router.RetryOnReroute(ctx, func() error {
		if u.Object.Name != "" {
			db, err := svc.Router.Database(ctx, s.DatabaseOf(u.Object))
			if err != nil {
				return err
			}
			item := sql.Dropped{Object: sql.TableName{Database: db.Name, Name: u.Object.Name}, ID: u.ID}
			if err := svc.EraseRecords(ctx, []id.Group{route.ShardOf(u.Object.Name, db.Groups)}, item); err != nil {
				return err
			}
		}
		return svc.undropOrPurge(ctx, s, u)
	})
}

// undropOrPurge runs UNDROP or PURGE of a database or table. For a table, it then restores or discards
// the grants that were saved at the drop.
func (svc *Service) undropOrPurge(ctx context.Context, s access.Session, u sql.UndropOrPurge) error {
	if u.Object.Name == "" {
		return svc.undropOrPurgeDatabase(ctx, u)
	}
	if !u.Purge { // the grants may have been saved a moment ago, through another host
		if _, err := svc.Host.Refresh(ctx); err != nil {
			return err
		}
	}
	db, err := svc.Router.Database(ctx, s.DatabaseOf(u.Object))
	if err != nil {
		return err
	}
	var left []string
	if u.ID, left, err = svc.undropOrPurgeTable(ctx, db, u); err != nil {
		return err
	}

	// After PURGE, a failure is harmless: the leftover grants can never be restored.
	if err := svc.releaseGrants(ctx, db, u); err != nil && !u.Purge {
		return unfinishedError(err, "the table was restored, but its grants may be missing: check SHOW GRANTS")
	}
	if len(left) > 0 {
		return leftChildrenError(db, u.ID, left)
	}
	return nil
}

// leftChildrenError reports the child tables that UNDROP STABLE has left in the trash, under the id of their super table.
func leftChildrenError(db meta.Database, trashID int64, left []string) error {
	const maxNamed = 10
	var statements []string
	for _, name := range left[:min(len(left), maxNamed)] {
		child := sql.Dropped{Object: sql.TableName{Database: db.Name, Name: name}, ID: trashID}
		statements = append(statements, (&sql.UndropOrPurge{Dropped: child, As: name + "_old"}).String())
	}
	return meta.Errorf(errcode.Invalid, "the super table is restored, but %d of its child tables are still in the trash, "+
		"because other tables have their names. SHOW %s.DROPPED TABLES lists them. Restore each under a free name: %s",
		len(left), sql.TableName{Name: db.Name}, strings.Join(statements, "; "))
}

// unfinishedError reports a statement that has failed after it took effect in part.
func unfinishedError(cause error, state string) error {
	return &meta.Error{Code: errcode.Conflict, Text: fmt.Sprintf("Conflict transaction not completed: %v; %s", cause, state)}
}

// undropOrPurgeTable undrops or purges a table or super table, and returns its id. left has the child tables
// that stay in the trash.
//
// If u has no id, a first request only looks it up. One request could not do both: if its response
// were lost, the retry would find the table gone from the trash, and could not return the id.
// The next request changes the table, or reports a super table, which is then left to the mnode.
func (svc *Service) undropOrPurgeTable(ctx context.Context, db meta.Database, u sql.UndropOrPurge) (_ int64, left []string, _ error) {
	if u.ID == 0 {
		p, err := svc.Engine.FetchPart(ctx, svc.trashRequest(db, u))
		if err != nil {
			return 0, nil, err
		}
		u.ID = trashIDOf(p)
	}
	p, err := svc.Engine.FetchPart(ctx, svc.trashRequest(db, u))
	if err != nil || !p.Super {
		return u.ID, nil, err
	}

	define := command.Define{Table: u.Object.Name, InTrash: true, Text: meta.SQL(u.String())}
	if u.Purge {
		return u.ID, nil, svc.Engine.Define(ctx, db, define)
	}

	// A child whose name is in use becomes an entry of the trash, with the id of its super table.
	// Tables that the same statement has dropped have that id too, but are listed already.
	before, err := svc.droppedWithID(ctx, db, u.ID)
	if err == nil {
		err = svc.Engine.Define(ctx, db, define)
	}
	if err != nil {
		return u.ID, nil, err
	}
	after, err := svc.droppedWithID(ctx, db, u.ID)
	if err != nil {
		return u.ID, nil, unfinishedError(err, "the super table was restored: check SHOW DROPPED TABLES for its children, and SHOW GRANTS")
	}
	return u.ID, slices.DeleteFunc(after, func(name string) bool { return slices.Contains(before, name) }), nil
}

// droppedWithID returns the names of the tables that have an id in the trash of db.
func (svc *Service) droppedWithID(ctx context.Context, db meta.Database, trashID int64) (names []string, _ error) {
	list, err := svc.listDropped(ctx, db)
	if err != nil {
		return nil, err
	}
	for _, row := range list.AllRows() {
		if row[2].Int == trashID {
			names = append(names, row[0].Text)
		}
	}
	return names, nil
}

// trashRequest addresses the statement to the vgroup that the dropped name hashes to.
func (svc *Service) trashRequest(db meta.Database, u sql.UndropOrPurge) *route.Request {
	return &route.Request{
		Group:    route.ShardOf(u.Object.Name, db.Groups),
		ID:       svc.Router.AllocateIDs(1),
		Database: db.Name,
		Time:     sql.TimeContext{Zone: time.UTC},
		Text:     u.String(),
		Parsed:   &u,
	}
}

// undropOrPurgeDatabase undrops or purges a database. u must match exactly one in the trash.
func (svc *Service) undropOrPurgeDatabase(ctx context.Context, u sql.UndropOrPurge) error {
	v, err := svc.Host.Refresh(ctx)
	if err != nil {
		return err
	}
	var found []int64
	for _, t := range v.Trash {
		if matchesDropped(u, t.Name, t.Dropped) {
			found = append(found, t.Dropped)
		}
	}
	switch name := u.Object.Database; {
	case len(found) == 0:
		return meta.NotInTrash(name)
	case len(found) > 1:
		return ambiguousError(u, "DATABASES", len(found), found[len(found)-1])
	case u.Purge:
		return svc.Host.Exec(ctx, command.PurgeDatabase{Name: name, Dropped: found[0]})
	default:
		return svc.Host.Exec(ctx, command.UndropDatabase{Name: name, Dropped: found[0], As: cmp.Or(u.As, name)})
	}
}

// maxDisplaced bounds the name conflicts of UNDROP STABLE in one vgroup. A child table whose name
// has been reused since the drop is moved to the trash by itself. That takes about 20 µs, so 1,000
// block the vgroup for 20 ms. Only one vgroup checks the limit: names are hashed, so the others
// have about as many conflicts.
const maxDisplaced = 1000

var errNamesInUse = fmt.Errorf("%w: the names of more than 1,000 child tables of this super table are in use by other tables. "+
	"DROP those tables or their super table, which keeps them in the trash, and then repeat the UNDROP", fault.ErrTableExists)

// undropOrPurgePart runs UNDROP or PURGE on the leader of the vgroup that the name hashes to. It finds
// the table in the trash, and then takes the first case that applies:
//
//	a super table   check the statement; return the id, and set Part.Super
//	u has no id     return the id
//	otherwise       undrop or purge the table; only this case writes
func (svc *Service) undropOrPurgePart(
	ctx context.Context, v *vnode.Vnode, r *route.Request, statement *sql.UndropOrPurge,
) (*route.Part, error) {
	u := *statement
	err := v.Read(ctx) // waits until all acknowledged writes are applied
	// A resent request that was already applied succeeds, even if a split has since replaced v.
	if _, repeated := v.Outcome(r.ID); repeated && (err == nil || route.IsSuperseded(err)) {
		return trashLookupPart(u.ID, false), v.ConfirmCopies(ctx)
	}
	if err != nil {
		return nil, err
	}
	trashed, err := findTrashed(v, u)
	if err != nil {
		return nil, err
	}
	p := trashLookupPart(trashed.Dropped, trashed.Stable != nil)
	switch {
	case p.Super && svc.mayMerge(&u, fault.ErrNameTaken) && isRespelled(v, trashed):
		return nil, fault.ErrNameTaken // an ordinary UNDROP would leave every active series in the trash
	case p.Super && !u.Purge && v.Stable(u.Object.Name) == nil && v.NamesInUse(trashed.Stable) > maxDisplaced:
		return nil, errNamesInUse
	case p.Super || u.ID == 0: // lookup only
	default:
		_, err = v.Write(ctx, op.Statement{ID: r.ID, Op: query.UndropOrPurgeOp(u, op.Numbered{})})
	}
	return p, err
}

// findTrashed returns the table or super table in the trash of v that u refers to.
func findTrashed(v *vnode.Vnode, u sql.UndropOrPurge) (*catalog.Trashed, error) {
	found := slices.DeleteFunc(slices.Clone(v.Trashed()), func(t *catalog.Trashed) bool { return !matchesDropped(u, t.Name, t.Dropped) })
	if len(found) == 0 {
		return nil, fault.ErrNotInTrash
	}
	last := found[len(found)-1]
	if len(found) > 1 && u.ID == 0 {
		return nil, ambiguousError(u, "TABLES", len(found), last.Dropped)
	}
	return last, nil
}

// trashLookupPart returns the response that identifies a table in the trash. The id travels in the
// field of the row count, from which trashIDOf reads it.
func trashLookupPart(trashID int64, superTable bool) *route.Part {
	return &route.Part{Affected: trashID, Super: superTable}
}

func trashIDOf(p *route.Part) int64 { return p.Affected }

// Purge permanently removes a database, a table or deleted rows from the trash, like PURGE but without a session.
func (svc *Service) Purge(ctx context.Context, d sql.Dropped) error {
	ctx, cancel := svc.Engine.WithMaxWait(ctx)
	defer cancel()
	if d.Delete {
		return svc.purgeDelete(ctx, sql.Undelete{Table: d.Object, ID: d.ID, Purge: true}, false)
	}
	return svc.undropOrPurge(ctx, access.Session{}, sql.UndropOrPurge{Dropped: d, Purge: true})
}

// RestoreGrants restores the saved grants of a table that a pipe has undropped. dropped is its id in the trash.
func (svc *Service) RestoreGrants(ctx context.Context, database, table string, dropped int64) error {
	db, _ := svc.Host.View().Database(database)
	return svc.releaseGrants(ctx, db, sql.UndropOrPurge{Dropped: sql.Dropped{Object: sql.TableName{Name: table}, ID: dropped}})
}

// releaseGrants restores or discards the saved grants of a table after its UNDROP or PURGE.
func (svc *Service) releaseGrants(ctx context.Context, db meta.Database, u sql.UndropOrPurge) error {
	c := command.ReleaseGrants{Database: db.Name, Table: u.Object.Name, Dropped: u.ID, Purge: u.Purge, As: u.As}
	found := false
	for _, s := range svc.Host.View().SavedGrants {
		if !s.EndedBy(db, c.Table, c.Dropped) {
			continue
		}
		found = true
		if u.Purge || s.Table == c.Table {
			continue
		}
		// A child table stays in the trash if another table has its name.
		stable, _, err := svc.Router.CurrentSuperTable(ctx, db.Name, s.Table)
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
	return svc.Host.Exec(ctx, c)
}
