package ingest

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file finds the schema of a table on the host that received a write, to parse or validate its
// rows. It comes from the local replica, a cache or the vgroup's leader. The first two may be stale. That
// is safe, because rows carry the hash of their schema and the leader rejects a mismatch; the
// INSERT is then retried (see refreshSchemas).

// remoteSchema returns the schema for a target that the local replica lacks. It uses the cache, which may
// be stale, if there is no usable replica. Otherwise it queries the leader.
func (w *Writer) remoteSchema(
	ctx context.Context, work *insertion, db *meta.Database, r *vgroupRoute, target tableTarget,
) (route.Schema, error) {
	if _, ok := w.router.UsableReplica(r.group); !ok {
		return w.cachedTargetSchema(ctx, work, *db, r.group, target)
	}
	return w.fetchTargetSchema(ctx, work, *db, r.group, target)
}

// fetchTargetSchema fetches from the leader of group g the schema of a table or, with USING, that
// of the super table. It refuses a table that belongs to another super table, so that the statement
// fails before any group has stored rows.
//
// With USING, an error for the table itself is ignored, because the write may be about to create
// it.
func (w *Writer) fetchTargetSchema(
	ctx context.Context, work *insertion, db meta.Database, g id.Group, target tableTarget,
) (route.Schema, error) {
	table, tableErr := w.router.FetchSchema(ctx, db, g, target.Name)
	if target.superTable == "" {
		if tableErr == nil && table.Super {
			return route.Schema{}, &sql.Error{Code: errcode.Operand, Text: "Invalid operation: " + target.Name +
				" is a super table: insert into a child table, or add tbname to the column list"}
		}
		return work.keepSchema(g, table), tableErr
	}
	super, err := w.router.FetchSchema(ctx, db, g, target.superTable)
	super = work.keepSchema(g, super)
	if err != nil || tableErr != nil || table.Hash == super.Hash {
		return super, err
	}
	// A child has the schema of its super table, unless an ALTER ran between the two requests.
	// Fetch the table's schema again: if it is unchanged, no ALTER explains the difference.
	if again, err := w.router.FetchSchema(ctx, db, g, target.Name); err == nil && again.Hash == table.Hash {
		return route.Schema{}, fault.OtherStableError(target.Name, target.superTable)
	}
	return super, nil
}

// localSchema returns the schema of a table in the local replica or, if USING will create the
// table, that of its super table. It returns nil if this host has neither, or if the table is not a
// child of the super table in USING. It sets ref.handle.
func (r *vgroupRoute) localSchema(ref *tableRef) *catalog.Schema {
	if r.replica == nil {
		return nil
	}
	ref.handle = r.finder.Table(ref.target.Name, nil)
	switch t, target := ref.handle, &ref.target; {
	case t != nil && (target.superTable == "" || t.IsChildOf(target.superTable)):
		return t.Schema()
	case t == nil && target.superTable != "":
		if st := r.replica.Stable(target.superTable); st != nil {
			return st.Schema()
		}
	}
	return nil
}

// schemaCache caches the schemas of tables in vgroups without a local replica. Without it, an
// INSERT would need one request to a leader per table. Stale entries are safe: rows carry their
// schema hash, and the leader rejects a mismatch.
type schemaCache struct {
	mu      sync.Mutex
	entries map[schemaKey]cachedSchema
	columns int // the total weight of the entries
}

// cachedSchema is a schema or, for a child table, the super table whose entry has it.
type cachedSchema struct {
	route.Schema
	superTable string
}

// weight returns the size of the entry, in columns.
func (s cachedSchema) weight() int { return max(len(s.Columns)+len(s.Tags), 4) }

// maxCachedColumns bounds the cache to about 40 MB. A full cache evicts random entries.
const maxCachedColumns = 1 << 19

// schemaKey identifies a table or, with USING, the super table whose schema its children share.
type schemaKey struct {
	group id.Group
	table string
	using bool
}

func schemaKeyOf(g id.Group, target tableTarget) schemaKey {
	if target.superTable != "" {
		return schemaKey{g, target.superTable, true}
	}
	return schemaKey{g, target.Name, false}
}

func (c *schemaCache) get(k schemaKey) (route.Schema, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, ok := c.entries[k]
	if s.superTable != "" {
		s, ok = c.entries[schemaKey{k.group, s.superTable, true}]
	}
	return s.Schema, ok
}

func (c *schemaCache) put(k schemaKey, s cachedSchema) {
	k.table = strings.Clone(k.table) // a substring would keep the whole statement alive
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[schemaKey]cachedSchema{}
	}
	c.evictLocked(k)
	c.columns += s.weight()
	for other := range c.entries {
		if c.columns <= maxCachedColumns {
			break
		}
		c.evictLocked(other)
	}
	c.entries[k] = s
}

// evict removes the entry for k, and the one that it refers to.
func (c *schemaCache) evict(k schemaKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.evictLocked(schemaKey{k.group, c.entries[k].superTable, true})
	c.evictLocked(k)
}

func (c *schemaCache) evictLocked(k schemaKey) {
	if s, ok := c.entries[k]; ok {
		c.columns -= s.weight()
		delete(c.entries, k)
	}
}

// cachedTargetSchema is fetchTargetSchema with caching. It fetches one schema for all children of a super table.
func (w *Writer) cachedTargetSchema(
	ctx context.Context, work *insertion, db meta.Database, g id.Group, target tableTarget,
) (s route.Schema, err error) {
	key := schemaKeyOf(g, target)
	if s, ok := w.schemas.get(key); ok {
		return s, nil
	}
	if target.superTable == "" {
		if target.superTable, _, err = w.router.LookupSuperTable(ctx, db.Name, target.Name); err != nil {
			return s, err
		}
		if target.superTable != "" {
			w.schemas.put(key, cachedSchema{superTable: target.superTable})
			return w.cachedTargetSchema(ctx, work, db, g, target)
		}
	}
	if s, err = w.fetchTargetSchema(ctx, work, db, g, target); err == nil {
		w.schemas.put(key, cachedSchema{Schema: s})
	}
	return s, err
}

// schemaCheckTimeout is the timeout for confirming a schema with the leader when rows do not match it.
// After the timeout, the client gets the original parse error.
const schemaCheckTimeout = 2 * time.Second

// refreshSchemas fetches the schemas that may be stale from the leaders. attemptErr is the error of the
// last attempt. It returns nil if the statement should be retried, or else the client's error.
//
// The attempt has marked a table as stale if its rows did not match the schema on this host
// (rowMismatch), or if the leader rejected them (leaderRejected). Without a mark, there is no retry.
//
//	mark             the leader's response          result
//	leaderRejected   a schema                       retry
//	leaderRejected   an error                       that error
//	rowMismatch      a different schema             retry
//	rowMismatch      the same schema                attemptErr: the statement itself is wrong
//	rowMismatch      an error of isStaleError       that error, such as a missing table
//	rowMismatch      a timeout or any other error   attemptErr
//
// If the rows mismatch a schema that was already refetched for this table, the result is attemptErr
// without another request.
func (w *Writer) refreshSchemas(ctx context.Context, s access.Session, work *insertion, attemptErr error) error {
	anyStale := false
	for i := range work.tableRefs {
		ref := &work.tableRefs[i]
		reason := ref.stale
		if reason == notStale {
			continue
		}
		anyStale, ref.stale = true, notStale
		if reason == rowMismatch && ref.fetched {
			return attemptErr
		}
		oldHash := ref.schema.Hash
		err := w.replaceSchema(ctx, s, work, ref, reason)
		switch {
		case err != nil && (reason == leaderRejected || isStaleError(err)):
			return err
		case reason == rowMismatch && (err != nil || ref.schema.Hash == oldHash):
			return attemptErr
		}
	}
	if !anyStale {
		return attemptErr
	}
	return nil
}

// replaceSchema gives ref a newer schema.
//
// After an ALTER of a super table, a statement may name thousands of child tables with the same
// stale schema. The first of them fetches the new schema and stores it in work.refreshed. The
// others in its vgroup borrow it from there, without a request. A borrowed schema is only a guess,
// so a table that needs a second replacement, or whose rows do not match, fetches its own.
func (w *Writer) replaceSchema(ctx context.Context, s access.Session, work *insertion, ref *tableRef, reason staleReason) error {
	old := schemaVersion{ref.group, ref.schema.Hash}
	mayBorrow := !ref.borrowed && !ref.fetched && reason != rowMismatch
	if fresh, ok := work.refreshed[old]; ok && mayBorrow {
		ref.schema, ref.borrowed = fresh, true
		return nil
	}
	fresh, err := w.refetchSchema(ctx, s, work, ref, reason)
	if err != nil {
		return err
	}
	if work.refreshed == nil {
		work.refreshed = map[schemaVersion]route.Schema{}
	}
	ref.schema = fresh
	ref.fetched = true
	work.refreshed[old] = fresh
	return nil
}

// refetchSchema evicts the cached schema of ref and fetches it from the vgroup leader.
func (w *Writer) refetchSchema(
	ctx context.Context, s access.Session, work *insertion, ref *tableRef, reason staleReason,
) (route.Schema, error) {
	if reason == rowMismatch {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, schemaCheckTimeout)
		defer cancel()
	}
	db, err := w.router.Database(ctx, s.DatabaseOf(ref.target.TableName))
	if err != nil {
		return route.Schema{}, err
	}
	g := route.ShardOf(ref.target.Name, db.Groups)
	w.schemas.evict(schemaKeyOf(g, ref.target))
	return w.fetchTargetSchema(ctx, work, db, g, ref.target)
}

// isStaleError reports whether a leader rejected a whole batch because its table or database
// differs from the one that the rows were encoded for.
func isStaleError(err error) bool {
	code, _ := outcome.Describe(err) // errors from other hosts can only be compared by code
	staleErrors := []error{fault.ErrSchemaChanged, fault.ErrNoTable, fault.ErrNoStable, fault.ErrSuperseded, outcome.ErrDropped}
	return slices.ContainsFunc(staleErrors, func(stale error) bool {
		staleCode, _ := outcome.Describe(stale)
		return code == staleCode
	})
}
