package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file has the reads of a replica: table lookups, queries (Visit), reads of all rows
// (Export, Digest), and reads of the trash. They see the entries that this replica has applied; call
// the barrier Read first for a linearizable result. All are safe for concurrent use.
// Rows are read by package scan, in the caller's goroutine and without blocking Apply.
//
// A split moves this vgroup's tables to new vgroups. This one is sealed (paused) while the last changes
// are copied, and superseded once the new ones have taken over; see seal.go.

// readScope is the set of replicas that have passed the read barrier since a request began. Its keys are
// of type *state, so a replica that has installed a snapshot must pass the barrier again.
type readScope struct{ passed sync.Map }

type readScopeKey struct{}

// WithReadScope returns a context for one request that only reads. In it, Read waits for the barrier once
// for each replica. Later calls succeed at once, even if the replica no longer leads: it still has every
// write that was acknowledged before WithReadScope was called (I8), but may lack later ones.
func WithReadScope(ctx context.Context) context.Context {
	return context.WithValue(ctx, readScopeKey{}, &readScope{})
}

// Read is the barrier for linearizable reads. It returns once this replica has applied every write
// that was acknowledged before the call, or before that of WithReadScope if ctx derives from it.
// Visit and the catalog then reflect those writes.
//
// Read fails with a consensus.NotLeaderError if this host is not the leader, and with fault.ErrSealed or
// fault.ErrSuperseded during or after a split. After fault.ErrSuperseded, Outcome reflects every statement
// that the group has executed.
func (v *Vnode) Read(ctx context.Context) error {
	scope, ok := ctx.Value(readScopeKey{}).(*readScope)
	if !ok {
		return v.barrier(ctx)
	}
	current := v.current.Load()
	splitting := v.superseded.Load() || v.Sealed() != 0
	if _, passed := scope.passed.Load(current); passed && !splitting {
		return nil
	}
	if err := v.barrier(ctx); err != nil {
		return err
	}
	scope.passed.Store(current, true)
	return nil
}

// barrier is Read without a scope.
func (v *Vnode) barrier(ctx context.Context) error {
	superseded := v.superseded.Load() // load first, so that the barrier covers the last seal
	switch err := v.ReadIgnoringSeal(ctx); {
	case err != nil:
		return err
	case superseded:
		return fault.ErrSuperseded
	case v.Sealed() != 0:
		return fault.ErrSealed
	}
	return nil
}

// ReadIgnoringSeal is like Read, but also succeeds on a sealed or superseded group. It is for callers that
// continue an operation that is already in progress.
func (v *Vnode) ReadIgnoringSeal(ctx context.Context) error {
	if err := v.rep.Read(ctx, v.cfg.Group); err != nil {
		return fmt.Errorf("read group %d: %w", v.cfg.Group, err)
	}
	return nil
}

// Table returns the table with the given name, or nil. It reads this replica's applied state;
// call Read first if the result must be up to date.
func (v *Vnode) Table(name string) *catalog.Table { return v.current.Load().Catalog().Table(name) }

// Stable returns the super table with the given name, or nil.
func (v *Vnode) Stable(name string) *catalog.Stable { return v.current.Load().Catalog().Stable(name) }

// Tables returns all plain and child tables, sorted by name.
func (v *Vnode) Tables() []*catalog.Table { return slices.Collect(v.TablesFrom("")) }

// Children returns the child tables of s, sorted by name.
func (v *Vnode) Children(s *catalog.Stable) []*catalog.Table {
	return slices.Collect(v.SelectChildren(s, catalog.Selection{}))
}

// SelectChildren yields the children of s that may satisfy sel, in name order. The caller checks the tags.
func (v *Vnode) SelectChildren(s *catalog.Stable, sel catalog.Selection) iter.Seq[*catalog.Table] {
	return v.current.Load().Catalog().SelectChildren(s, sel)
}

// RetaggedSince is catalog.Catalog.RetaggedSince.
func (v *Vnode) RetaggedSince(position catalog.ObjectID) bool {
	return v.current.Load().Catalog().RetaggedSince(position)
}

// UndisturbedSince is apply.LiveView.UndisturbedSince.
func (v *Vnode) UndisturbedSince(s *catalog.Stable, position catalog.ObjectID) bool {
	return v.current.Load().UndisturbedSince(s, position)
}

// WithTagsBefore is catalog.Catalog.WithTagsBefore.
func (v *Vnode) WithTagsBefore(t *catalog.Table, position catalog.ObjectID) *catalog.Table {
	return v.current.Load().Catalog().WithTagsBefore(t, position)
}

// TablesFrom yields the plain and child tables in name order, starting at name.
func (v *Vnode) TablesFrom(name string) iter.Seq[*catalog.Table] {
	return v.current.Load().Catalog().TablesFrom(name)
}

// Stables returns all super tables, sorted by name.
func (v *Vnode) Stables() []*catalog.Stable { return v.current.Load().Catalog().Stables() }

// Counts returns the number of tables and of super tables, excluding the trash.
func (v *Vnode) Counts() (tables, stables int) { return v.current.Load().Catalog().Counts() }

// PlainTables returns the number of tables without a super table, excluding the trash.
func (v *Vnode) PlainTables() int { return v.current.Load().Catalog().PlainTables() }

// Trashed lists the trash in the order of the drops.
func (v *Vnode) Trashed() []*catalog.Trashed { return v.current.Load().Catalog().Trashed() }

// NamesInUse returns how many children of a super table in the trash have a name that is in use again.
func (v *Vnode) NamesInUse(s *catalog.Stable) (n int) {
	return v.current.Load().Catalog().NamesInUse(s)
}

// SuperTableRecords returns the encoded state of all super tables ("stables"), for apply.PlanAlignment.
func (v *Vnode) SuperTableRecords() (states [][]byte) { return v.current.Load().SuperTableRecords() }

// Visit passes the rows that q selects to visitor, one table at a time. It reads the state that this
// replica has applied; call Read first for a linearizable read. Its memory use does not grow with the
// number of rows. If it encounters damage, it repairs it and resumes without repeating a callback.
//
// Visit returns fault.ErrNoTable, fault.ErrSchemaChanged or fault.ErrNoColumn if q.Name does not match
// the query. It skips the tables that have been dropped since the caller listed them.
func (v *Vnode) Visit(ctx context.Context, q scan.Query, visitor scan.Visitor) error {
	return v.visit(ctx, q, visitor, false)
}

// visit implements Visit. skipDamage omits the rows that are permanently lost.
func (v *Vnode) visit(ctx context.Context, q scan.Query, visitor scan.Visitor, skipDamage bool) error {
	scanner := scan.NewScanner(q, visitor)
	defer scanner.Close()
	return v.WithRepair(ctx, func(ctx context.Context, s *apply.LiveView) error {
		in, err := s.OpenQuery(&q)
		if err != nil {
			return err
		}
		defer in.View.Close()
		q.SchemaHash = in.Schema.Hash() // a resumed scan must have the same columns
		if skipDamage {
			in.View.SkipDamage()
		}
		return scanner.Scan(ctx, in)
	})
}

// Export calls read with an Export that is valid until read returns. The context passed to read is
// canceled when the replica closes, and read must honor it when it blocks.
//
// An export fails if it encounters damage, because no other replica has the rows at exactly that
// index. If the damage has been repaired by then, the error is a *store.DamageError and a new
// export will get past it.
func (v *Vnode) Export(ctx context.Context, read func(context.Context, *scan.Export) error) error {
	return v.withState(ctx, func(ctx context.Context, st *state) error { return st.export(ctx, read) })
}

func (s *state) export(ctx context.Context, read func(context.Context, *scan.Export) error) error {
	if err := s.retryAfterRepair(ctx, s.CheckComplete); err != nil {
		return err
	}
	view := s.OpenAll()
	defer view.Close()
	e, err := scan.NewExport(view, s.cfg.Cluster, s.cfg.Group, s.cfg.retention())
	if err != nil {
		return err
	}
	defer e.Close()
	err = read(ctx, e)
	if damage, ok := errors.AsType[*store.DamageError](err); ok { // repair now: a backup restarts only a few times
		_, err = s.tryRepair(ctx, cmp.Or(s.store.Examine(ctx, damage), err))
	}
	return err
}

// Digest reads an Export of the replica and hashes the name, columns, tags and row checksum
// (see scan.RowHasher) of each table. The result does not depend on how rows are laid out in blocks.
// If Digest encounters damage that is then repaired, it starts again.
func (v *Vnode) Digest(ctx context.Context) (scan.Digest, error) {
	for {
		sum, err := v.digest(ctx)
		if _, repaired := errors.AsType[*store.DamageError](err); !repaired {
			return sum, err
		}
	}
}

func (v *Vnode) digest(ctx context.Context) (sum scan.Digest, err error) {
	err = v.Export(ctx, func(ctx context.Context, e *scan.Export) (err error) {
		sum, err = e.Digest(ctx)
		return err
	})
	return sum, err
}

// TrashedRows is one batch of the rows of a table in the trash.
type TrashedRows struct {
	Table  *catalog.Table
	Schema *catalog.Schema // of Rows; a child table has the current schema of its super table
	Rows   *col.Rows       // may omit absent columns, if a super table has many
	More   bool            // later rows may follow
}

// HidesNewerRows reports whether t has rows that were written more than margin after its DROP.
// That happens if the DROP came from another cluster and arrived late. It reads block indexes only.
func (v *Vnode) HidesNewerRows(t *catalog.Trashed, margin time.Duration) (bool, error) {
	limit := t.SharedAt + hlc.Timestamp(margin)
	return v.hidesBlock(t, limit, func(*store.Block) bool { return true })
}

// HidesOlderRows reports whether a replicated DROP has hidden rows that were older than age, and are
// within KEEP. It reads block indexes only.
func (v *Vnode) HidesOlderRows(t *catalog.Trashed, age time.Duration) (bool, error) {
	from := v.OldestWritable(0)
	to := v.cfg.Precision.Of(t.SharedAt.Time().Add(-age))
	return v.hidesBlock(t, 0, func(b *store.Block) bool { return max(b.First, from) < min(b.Last+1, to) })
}

// hidesBlock reports whether a replicated DROP has hidden a matching block that was written after limit.
func (v *Vnode) hidesBlock(t *catalog.Trashed, limit hlc.Timestamp, matches func(*store.Block) bool) (bool, error) {
	st, err := v.acquireState()
	if err != nil {
		return false, err
	}
	defer st.release()
	if t.SharedAt == 0 { // the DROP is local to this cluster
		return false, nil
	}
	view, series := st.OpenWrittenAfter(t, limit)
	defer view.Close()
	view.SkipDamage()
	r := view.Reader()
	defer r.Close()
	for _, of := range series {
		r.Begin(of, store.AllTime)
		for b, err := r.Next(); b != nil || err != nil; b, err = r.Next() {
			if err != nil {
				return false, err
			}
			if b.HLCTime > limit && matches(b) {
				return true, nil
			}
		}
	}
	return false, nil
}
