package rollup

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file binds a new rollup to its super tables, and decides whether it may replace the results that its
// target has already (U7). Those may be all that is left of their rows.
//
// A source records its own expired rows, but not the rows that a restore, a pipe or an import has omitted.
// That record is therefore enough only if the results are those of a predecessor: a dropped rollup of
// the same super table, whose columns still exist. Otherwise the statement needs RECOMPUTE.
//
// Results that a restore brings back later pass no such check, so node/data/backup/streams.go guards the target.

// maxIgnoredExpiries bounds meta.Rollup.IgnoredExpiries. The windows of further ones are frozen.
const maxIgnoredExpiries = 1024

// takeOver returns r with the identity of its source and target. It fails if r could replace a result
// whose rows are missing.
func (t *target) takeOver(ctx context.Context, r meta.Rollup, source meta.Database, tags []sql.Column, recompute bool) (meta.Rollup, error) {
	bound, err := t.service.identify(ctx, source, t.source.Name, t.definition.columns)
	if err != nil {
		return r, err
	}
	r.SourceSerial, r.Columns = bound.Serial, bound.Columns
	if bound, err = t.service.identify(ctx, t.db, t.Target.Name, nil); err != nil {
		return r, err
	}
	r.TargetSerial = bound.Serial
	old := t.predecessor(source)
	writer := old // of all results
	if old != nil && !old.hasWritten(r.TargetSerial) {
		writer = nil
	}
	if err := t.checkLayout(ctx, writer); err != nil {
		return r, err
	}
	existing, err := t.existingColumns(ctx, tags)
	if err != nil {
		return r, err
	}
	sameSource, err := t.continues(ctx, writer, source, tags, existing)
	if err != nil {
		return r, err
	}
	reopened, err := t.reopenedRanges(ctx, source)
	if err != nil {
		return r, err
	}
	edge := int64(math.MinInt64)
	if old != nil {
		edge = old.frozenBefore(edge)
	}
	for _, expired := range reopened {
		precededOld := sameSource && slices.Contains(old.record.IgnoredExpiries, expired.UpTo.HLCTime)
		if !precededOld {
			edge = max(edge, expired.To)
		}
		if len(r.IgnoredExpiries) < maxIgnoredExpiries {
			r.IgnoredExpiries = append(r.IgnoredExpiries, expired.UpTo.HLCTime)
		}
	}
	protectsAll := t.frozenBefore(math.MinInt64) >= edge
	if sameSource && protectsAll && t.hasLayoutOf(old.definition, t.service.Now()) {
		r.Inherited = old.record.Since()
	}
	incompleteBefore := edge
	if !sameSource && !recompute {
		if err := t.checkForeignResults(ctx); err != nil {
			return r, err
		}
		incompleteBefore = math.MaxInt64
	}
	if err := t.checkFrozenResults(ctx, existing, edge); err != nil {
		return r, err
	}
	return r, t.checkHiddenResults(ctx, incompleteBefore)
}

// reopenedRanges returns catalog.Expiry.Reopened of all vgroups of db.
func (t *target) reopenedRanges(ctx context.Context, db meta.Database) (all []catalog.RangeTombstone, _ error) {
	for _, g := range db.Groups {
		expiry, err := methodExpiry.Call(ctx, t.service.Host.Forward, g, rpc.None{})
		if err != nil {
			return nil, err
		}
		all = append(all, expiry.Reopened()...)
	}
	return all, nil
}

// A predecessor is the dropped rollup that last wrote a target, from a source of the same name.
type predecessor struct {
	*definition
	record meta.Rollup
}

// hasWritten reports whether p has written or checked all results of the target with this serial. A newer
// target than its own has received them through the guard of restores. An older one has not.
func (p *predecessor) hasWritten(targetSerial uint64) bool {
	return !p.record.HasForeignResults && targetSerial >= p.record.TargetSerial
}

// predecessor returns nil if there is none that the rollup can rely on.
func (t *target) predecessor(source meta.Database) *predecessor {
	i := slices.IndexFunc(source.DroppedRollups, func(o meta.Rollup) bool { return o.Target == t.Target && o.Source == t.source })
	if i < 0 {
		return nil
	}
	old := &predecessor{record: source.DroppedRollups[i]}
	q, err := old.record.Statement()
	if err == nil {
		old.definition, err = compile(q, t.precision, t.service.Zone)
	}
	if err != nil { // for example, this host lacks its time zone
		return nil
	}
	if old.checkFrozenBefore(t.service.Now()) != nil { // the time of a wrong clock must not be passed on
		return nil
	}
	return old
}

// continues reports whether the values that old has read still exist, and old has written each existing
// column of the target that the rollup writes. tags are those of the source.
func (t *target) continues(ctx context.Context, old *predecessor, source meta.Database, tags []sql.Column, existing map[int]string) (bool, error) {
	if old == nil {
		return false, nil
	}
	current, err := t.service.identify(ctx, source, t.source.Name, old.columns)
	if err != nil {
		return false, err
	}
	if current.Serial != old.record.SourceSerial || !slices.Equal(current.Columns, old.record.Columns) {
		return false, nil
	}
	oldTarget := &target{definition: old.definition, service: t.service, session: t.session}
	written, err := oldTarget.resultColumns(ctx, tags)
	if err != nil { // a query that no longer compiles must not block its successor
		t.service.Log.Warn("compiling a dropped stream failed", "stream", old.Name, "err", err)
		return false, nil
	}
	for _, name := range existing {
		if catalog.IndexOf(written, name) < 0 {
			return false, nil
		}
	}
	return true, nil
}

// existingColumns returns the names of the columns of results that the target has already, by their place
// in a row. It omits the timestamp.
func (t *target) existingColumns(ctx context.Context, tags []sql.Column) (map[int]string, error) {
	columns, err := t.resultColumns(ctx, tags)
	if err != nil {
		return nil, err
	}
	have, err := t.service.fetchSchema(ctx, t.db, t.Target.Name)
	if err != nil {
		return nil, err
	}
	existing := map[int]string{}
	for i, c := range columns {
		if i > 0 && catalog.IndexOf(have.Columns, c.Name) >= 0 {
			existing[i] = c.Name
		}
	}
	return existing, nil
}

// layoutSamples is the number of the newest times that checkLayout examines. Results for shorter windows
// may align with a longer one, but not that many in a row.
const layoutSamples = 8

// checkLayout fails if the rollup would write beside existing results instead of replacing them. Without a
// predecessor, it notices only results that are not at the start of a window.
func (t *target) checkLayout(ctx context.Context, old *predecessor) error {
	if old != nil && t.hasLayoutOf(old.definition, t.service.Now()) {
		return nil
	}
	var older sql.Expr
	for range layoutSamples {
		ts, found, err := t.newestReplaceable(ctx, older)
		if err != nil || !found {
			return err
		}
		if old != nil || t.window(ts).From != ts {
			return invalid("the target %s has results for another INTERVAL, TIMEZONE or SUBTABLE, so rows would count twice: use the earlier settings, or choose another target", t.Target)
		}
		older = compare(rowTime, sql.OpLt, ts)
	}
	return nil
}

// hasLayoutOf reports whether d has the windows and the table names of o. It compares a window in each
// month of the last year, because time zones may differ only in summer.
func (d *definition) hasLayoutOf(o *definition, now time.Time) bool {
	for month := range 12 {
		ts := d.precision.Of(now.AddDate(0, -month, 0))
		if d.window(ts) != o.window(ts) {
			return false
		}
	}
	return d.childName("*") == o.childName("*")
}

// checkForeignResults fails if the rollup could replace any visible result.
func (t *target) checkForeignResults(ctx context.Context) error {
	newest, found, err := t.newestReplaceable(ctx, nil)
	if err != nil || !found {
		return err
	}
	open := t.window(t.precision.Of(t.service.Now()))
	if newest >= open.To {
		return invalid("the target %s has a result for %s, which is in the future: correct the clock. If the clock is right, DELETE the future results", t.Target, t.formatTime(newest))
	}
	choices := fmt.Sprintf("To keep them as they are, even incomplete ones, write FROZEN BEFORE '%s' before INTO. "+
		"If the source has all their rows, write RECOMPUTE instead, which replaces them. If it has them only since some time, write FROZEN BEFORE with that time, and RECOMPUTE",
		t.formatTime(t.window(newest).To))
	if newest >= open.From {
		choices += fmt.Sprintf(". The first choice ignores all further rows of the open window; FROZEN BEFORE '%s' RECOMPUTE computes it from the rows that remain", t.formatTime(open.From))
	}
	return invalid("the target %s has results whose rows may be missing from %s, as after a restore or a dropped column. %s", t.Target, t.source, choices)
}

// checkFrozenResults fails if the rollup could replace a result that needs rows before edge.
func (t *target) checkFrozenResults(ctx context.Context, existing map[int]string, edge int64) error {
	if t.frozenBefore(math.MinInt64) >= edge {
		return nil
	}
	needsOldRows := compare(rowTime, sql.OpLt, t.firstUnfrozen(edge))
	for call := range t.interpolated {
		if name, ok := existing[t.previousColumn(call)]; ok {
			needsOldRows = or(needsOldRows, compare(&sql.Ref{Name: name}, sql.OpLt, edge))
		}
	}
	_, found, err := t.newestReplaceable(ctx, needsOldRows)
	if err != nil || !found {
		return err
	}
	return invalid("the target %s has results that were frozen, by an earlier stream or a shorter KEEP of database %s: to keep them, write FROZEN BEFORE '%s' before INTO. "+
		"If the source has all rows of some, DELETE those results from the target, and write the time of the first",
		t.Target, t.source.Database, t.formatTime(edge))
}

// checkHiddenResults is checkFrozenResults for the results that a shorter KEEP of the target hides, and that
// a longer one can bring back. No query reads those, so it assumes that they exist.
func (t *target) checkHiddenResults(ctx context.Context, edge int64) error {
	if t.isNew {
		return nil
	}
	protected := t.firstUnfrozen(math.MinInt64)
	needed := protected
	for _, g := range t.db.Groups {
		expiry, err := methodExpiry.Call(ctx, t.service.Host.Forward, g, rpc.None{})
		if err != nil {
			return err
		}
		if to := min(expiry.VisibleFrom, edge); expiry.Keep != 0 && expiry.StoredFrom < to {
			needed = max(needed, t.ceil(to))
		}
	}
	if needed == protected {
		return nil
	}
	return invalid("the shorter KEEP of database %s may hide results in %s whose rows are gone: to keep them, write FROZEN BEFORE '%s' before INTO",
		t.db.Name, t.Target, t.formatTime(needed))
}

// newestReplaceable returns the time of the newest result that matches filter, which may be nil, and that
// FROZEN BEFORE does not protect. It ignores the current KEEP, which may be lengthened.
func (t *target) newestReplaceable(ctx context.Context, filter sql.Expr) (ts int64, found bool, _ error) {
	span := block.Range{From: t.firstUnfrozen(math.MinInt64), To: math.MaxInt64}
	q := &sql.Select{
		Items: []sql.Item{{Expr: &sql.Call{Name: "last", Args: []sql.Expr{rowTime}}}},
		From:  &sql.Source{Table: t.Target},
		Where: within(filter, span),
	}
	err := t.service.eachPage(ctx, t.session, q, func(page *query.Result) error {
		newest := page.Columns[0].Value(0)
		ts, found = newest.Int, !newest.IsNull()
		return nil
	})
	return ts, found, err
}

const methodIdentify rpc.JSON[identifyRequest, identity] = "rollup.identify"

type identifyRequest struct {
	Stable  string
	Columns []string
}

// An identity distinguishes a super table and its columns from others that had their names.
type identity struct {
	Serial  uint64
	Columns []meta.RollupColumn
}

// identify returns the current identity of a super table and of the named columns.
func (s *Service) identify(ctx context.Context, db meta.Database, stable string, columns []string) (identity, error) {
	return methodIdentify.Call(ctx, s.Host.Forward, route.ShardOf(stable, db.Groups), identifyRequest{stable, columns})
}

// serveIdentify serves methodIdentify.
func (s *Service) serveIdentify(ctx context.Context, g id.Group, r identifyRequest) (identity, error) {
	v, err := s.readable(ctx, g)
	if err != nil {
		return identity{}, err
	}
	stable := v.Stable(r.Stable)
	if stable == nil {
		return identity{}, fault.ErrNoStable
	}
	found := identity{Serial: stable.Serial}
	for _, name := range r.Columns {
		c := meta.RollupColumn{Name: name, Index: stable.Schema().LiveIndex(name)}
		if c.Index >= 0 && !slices.Contains(found.Columns, c) { // others are pseudocolumns or the timestamp
			found.Columns = append(found.Columns, c)
		}
	}
	return found, nil
}

const methodExpiry rpc.JSON[rpc.None, catalog.Expiry] = "rollup.expiry"

// serveExpiry serves methodExpiry.
func (s *Service) serveExpiry(ctx context.Context, g id.Group, _ rpc.None) (catalog.Expiry, error) {
	v, err := s.readable(ctx, g)
	if err != nil {
		return catalog.Expiry{}, err
	}
	return v.Expiry(), nil
}
