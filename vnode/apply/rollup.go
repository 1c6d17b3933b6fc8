package apply

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file has the replicated state of rollups, whose passes run in package node/rollup. A vgroup of
// the source records the time ranges in which its rows have changed:
//
//	           a write                RollupBegin              RollupFinish
//	computed ───────────▶ marked ───────────────────▶ taken ─────────────────▶ computed
//
// Invariant: a timestamp at which a row has changed stays marked or taken until a pass that began
// after the change has finished it. A new leader therefore repeats the work of a failed one.
//
// A vgroup of the target records the current fencing tokens (op.Fence).
//
// Only Apply changes this state, under the store's lock.

// Changed describes a superset of the changes to the tables of a super table.
type Changed struct {
	Rows block.Ranges
	Tags bool // the tags of a table have changed
}

// Union returns all changes of c and o.
func (c Changed) Union(o Changed) Changed {
	return Changed{Rows: slices.Clone(c.Rows).Union(o.Rows).Limit(op.MaxRollupRanges), Tags: c.Tags || o.Tags}
}

func (c Changed) append(dst []byte) []byte { return unpack.AppendBool(c.Rows.Append(dst), c.Tags) }

func decodeChanged(d *unpack.Reader) Changed {
	return Changed{Rows: store.DecodeSpans(d, op.MaxRollupRanges), Tags: d.Byte() != 0}
}

// RollupState is the state of one rollup in a vgroup of its source.
type RollupState struct {
	op.RollupSource
	Marked Changed  // since the last pass began
	Taken  Changed  // before that, and not computed yet
	Pass   id.Index // the entry that began the last pass

	// AtDelete is the state at the last DELETE without a start time. It only serves an alarm, and is not stored.
	AtDelete struct {
		Rows block.Ranges // marked or taken; never modified
		Keep time.Duration
	}

	dirty bool // the record is out of date; commit stores it
}

// maxMarkedRanges bounds the cost of marking a row.
const maxMarkedRanges = 16

const rollupVersion = 1

// append appends the record.
func (r *RollupState) append(dst []byte) []byte {
	dst = r.RollupSource.Append(append(dst, rollupVersion))
	dst = r.Taken.append(r.Marked.append(dst))
	return binary.AppendUvarint(dst, uint64(r.Pass))
}

func parseRollupState(record []byte) (*RollupState, error) {
	d := unpack.Checked(record)
	d.Fail(unpack.CheckVersion("rollup record", d.Byte(), rollupVersion))
	r := &RollupState{
		RollupSource: op.DecodeRollupSource(&d),
		Marked:       decodeChanged(&d),
		Taken:        decodeChanged(&d),
		Pass:         id.Index(d.Uvarint()),
	}
	return r, d.End()
}

// appendTokens appends the record of the fencing tokens of a super table.
func appendTokens(dst []byte, tokens []id.Index) []byte {
	dst = binary.AppendUvarint(append(dst, rollupVersion), uint64(len(tokens)))
	for _, token := range tokens {
		dst = binary.AppendUvarint(dst, uint64(token))
	}
	return dst
}

func parseTokens(record []byte) ([]id.Index, error) {
	d := unpack.Checked(record)
	d.Fail(unpack.CheckVersion("fence record", d.Byte(), rollupVersion))
	tokens := make([]id.Index, d.Count(op.MaxFenceShards, 1))
	for i := range tokens {
		tokens[i] = id.Index(d.Uvarint())
	}
	return tokens, d.End()
}

// rollups holds the decoded records of rollups and fences.
type rollups struct {
	all      []*RollupState
	bySource map[string][]*RollupState
	// readers caches bySource for the super table of the last write.
	lastStable *catalog.Stable
	readers    []*RollupState

	fences map[catalog.ObjectID][]id.Index // by super table, a token for each shard; zero is none
}

func (r *rollups) load(records store.Records) error {
	err := records.Walk([]byte{catalog.KeyRollup}, func(_, record []byte) error {
		state, err := parseRollupState(record)
		r.all = append(r.all, state)
		return err
	})
	r.reindex()
	r.fences = map[catalog.ObjectID][]id.Index{}
	fencesErr := catalog.WalkObjects(records, []byte{catalog.KeyFence}, func(stable catalog.ObjectID, record []byte) (err error) {
		r.fences[stable], err = parseTokens(record)
		return err
	})
	return errors.Join(err, fencesErr)
}

func (r *rollups) reindex() {
	r.lastStable, r.readers = nil, nil
	r.bySource = map[string][]*RollupState{}
	for _, x := range r.all {
		r.bySource[x.Stable] = append(r.bySource[x.Stable], x)
	}
}

// reading returns the rollups that read s, which is nil for a plain table.
func (r *rollups) reading(s *catalog.Stable) []*RollupState {
	if s == nil || len(r.all) == 0 {
		return nil
	}
	if s != r.lastStable {
		r.lastStable, r.readers = s, r.bySource[s.Name]
	}
	return r.readers
}

func rollupKey(s op.RollupSource) []byte {
	key := catalog.ObjectKey(catalog.KeyRollup, catalog.ObjectID(s.ID))
	if s.Wildcard {
		key = append(key, s.Stable...)
	}
	return key
}

// save stores the records that have changed.
func (r *rollups) save(to *store.Store) {
	for _, x := range r.all {
		if x.dirty {
			to.Set(rollupKey(x.RollupSource), x.append(nil))
			x.dirty = false
		}
	}
}

// Rollups returns what each registered rollup reads.
func (v *LiveView) Rollups() (list []op.RollupSource) {
	v.store.Lock()
	defer v.store.Unlock()
	for _, r := range v.rollups.all {
		list = append(list, r.RollupSource)
	}
	return list
}

// Rollup returns a copy of the state of a rollup for a super table, or the zero value if it is not registered.
func (v *LiveView) Rollup(rollup uint64, stable string) RollupState {
	v.store.Lock()
	defer v.store.Unlock()
	for _, r := range v.rollups.bySource[stable] {
		if r.ID == rollup {
			return r.clone()
		}
	}
	return RollupState{}
}

func (r *rollups) indexOf(s op.RollupSource) int {
	return slices.IndexFunc(r.all, func(x *RollupState) bool { return x.ID == s.ID && (!x.Wildcard || x.Stable == s.Stable) })
}

func (r *RollupState) clone() RollupState {
	c := *r
	c.Marked.Rows = slices.Clone(r.Marked.Rows)
	c.Taken.Rows = slices.Clone(r.Taken.Rows)
	return c
}

// stepRollup applies op.KindRollup.
func (a *applier) stepRollup(d *unpack.Reader) (Outcome, error) {
	step := op.DecodeRollupStep(d)
	if err := d.End(); err != nil {
		return Outcome{}, err
	}

	all := &a.state.rollups
	i := all.indexOf(step.RollupSource)
	switch step.Action {
	case op.RollupRegister, op.RollupForget:
		if i >= 0 {
			a.state.store.Delete(rollupKey(all.all[i].RollupSource))
			all.all = slices.Delete(all.all, i, i+1)
		}
		if step.Action == op.RollupRegister {
			everything := Changed{Rows: block.Ranges{allTime}, Tags: true}
			all.all = append(all.all, &RollupState{RollupSource: step.RollupSource, Marked: everything, dirty: true})
		}
		all.reindex()
		return Outcome{}, nil
	}

	// Only the pass that began last may finish. An earlier pass would clear changes from Taken that it has not
	// computed.
	if i < 0 || step.Action == op.RollupFinish && step.Pass != all.all[i].Pass {
		return Outcome{Fault: fault.Fenced}, nil
	}

	r := all.all[i]
	r.dirty = true
	if step.Action == op.RollupFinish {
		r.Taken = Changed{Rows: step.Rest}
		return Outcome{}, nil
	}

	r.Taken = r.Taken.Union(r.Marked)
	r.Marked = Changed{}
	r.Pass = a.index()
	return Outcome{Pos: a.pos}, nil
}

var allTime = block.Range{}.OrAllTime()

func (r *RollupState) mark(span block.Range) {
	r.Marked.Rows = r.Marked.Rows.Add(span).Limit(maxMarkedRanges)
	r.dirty = true
}

// markRows marks the timestamps from first to last, at which t has received rows. It rounds them to
// whole seconds, so that nearly all rows of a live stream are marked already.
func (a *applier) markRows(t *catalog.Table, first, last int64) {
	for _, r := range a.state.rollups.reading(t.Stable) {
		if r.hasMarked(first, last) {
			continue
		}
		second := int64(time.Second / a.state.cfg.Precision.Unit())
		span := block.Range{From: first, To: last + 1}
		if first >= 0 && last < math.MaxInt64-second {
			span = block.Range{From: first - first%second, To: last - last%second + second}
		}
		r.mark(span)
	}
}

func (r *RollupState) hasMarked(first, last int64) bool {
	for _, span := range slices.Backward(r.Marked.Rows) {
		if span.From <= first {
			return last < span.To
		}
	}
	return false
}

// markDeleted marks the ranges of new tombstones of t. The rows around them, which matter to a rollup
// that interpolates, may be at any distance.
func (a *applier) markDeleted(t *catalog.Table, tombstones catalog.RangeTombstones) {
	for _, r := range a.state.rollups.reading(t.Stable) {
		for _, e := range tombstones {
			switch {
			case e.NoStart: // it changes no result
				r.AtDelete.Rows = r.Taken.Union(r.Marked).Rows
				r.AtDelete.Keep = a.state.cfg.Keep(a.applied)
			case r.Interpolates:
				r.mark(allTime)
			default:
				r.mark(e.Range)
			}
		}
	}
}

// markAllTime marks all rows and tags of s, which may be nil.
func (a *applier) markAllTime(s *catalog.Stable) {
	for _, r := range a.state.rollups.reading(s) {
		r.mark(allTime)
		r.Marked.Tags = true
	}
}

// markTags records that a tag of s or of one of its tables has changed.
func (a *applier) markTags(s *catalog.Stable) {
	for _, r := range a.state.rollups.reading(s) {
		r.Marked.Tags = true
		r.dirty = true
	}
}

// markAltered marks the effects of a new schema of s. Added and widened columns change no result.
func (a *applier) markAltered(s *catalog.Stable, next *catalog.Schema) {
	old := s.Schema()
	if old == nil || len(a.state.rollups.reading(s)) == 0 {
		return
	}
	if !next.KeepsTagsOf(old) {
		a.markTags(s)
	}
	before, after := old.LiveColumns(), next.LiveColumns()
	same := func(x, y catalog.Column) bool { return x.ID == y.ID && x.Name == y.Name }
	if len(after) < len(before) || !slices.EqualFunc(before, after[:len(before)], same) {
		a.markAllTime(s)
	}
}

// markRevealed marks rows that KEEP had hidden, for all rollups. A pass may have read without them. A
// rollup that interpolates has also finished the marks of frozen windows, which may thaw now.
func (a *applier) markRevealed(span block.Range) {
	for _, r := range a.state.rollups.all {
		r.mark(span)
		if r.Interpolates {
			r.mark(allTime)
		}
	}
}

// fence applies op.KindFence.
func (a *applier) fence(d *unpack.Reader) (Outcome, error) {
	f := op.DecodeFence(d)
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	s := a.stable(f.Stable)
	if s == nil {
		return Outcome{Fault: fault.NoStable}, nil
	}
	tokens := a.state.rollups.fences[s.ID]
	if len(tokens) != f.Shards {
		tokens = make([]id.Index, f.Shards)
	}
	tokens[f.Shard] = a.index()
	a.state.rollups.fences[s.ID] = tokens
	a.state.store.Set(catalog.ObjectKey(catalog.KeyFence, s.ID), appendTokens(nil, tokens))
	return Outcome{Pos: a.pos}, nil
}

// isFencedOff reports whether a statement carries a fencing token that is not current.
func (a *applier) isFencedOff(stmtID op.StatementID) bool {
	token, fenced := stmtID.Token()
	if !fenced {
		return false
	}
	for _, tokens := range a.state.rollups.fences {
		if token != 0 && slices.Contains(tokens, token) {
			return false
		}
	}
	return true
}

// deleteFences revokes the tokens of a super table that has left the catalog.
func (a *applier) deleteFences(stable catalog.ObjectID) {
	if a.state.rollups.fences[stable] != nil {
		delete(a.state.rollups.fences, stable)
		a.state.store.Delete(catalog.ObjectKey(catalog.KeyFence, stable))
	}
}
