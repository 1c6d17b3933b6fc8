package vnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file implements retention (KEEP): rows that are older than the retention period are hidden,
// and then deleted. The horizon holds the two bounds, and only Apply moves it.
//
// Expiry depends only on the log, so all replicas agree. SetKeep sets the retention period, and the
// leader periodically writes the time to the log (Age). HLC timestamps cannot serve as that time,
// because they never decrease after a clock jump.
//
// "The log's time" is position.retentionTime. A leader accepts any time up to it without delay. It
// decreases only if it came from a clock that was ahead; see lowerRetentionTime.

const (
	opSetKeep opKind = 25
	opAge     opKind = 26 // internal; it has no Op type
)

// SetKeep sets the retention period (KEEP) of the vgroup.
type SetKeep struct {
	Keep time.Duration
	// Grace is how long the rows that a shorter Keep hides stay on disk. Until then a longer
	// Keep brings them back. A full disk ends the grace period early.
	Grace time.Duration
	Numbered

	wall hlc.Timestamp // the leader's wall clock
}

func (SetKeep) kind() opKind { return opSetKeep }

func (op SetKeep) append(dst []byte) []byte {
	dst = appendNumbered(binary.AppendUvarint(dst, uint64(op.Keep)), op.Numbered)
	return binary.AppendUvarint(binary.BigEndian.AppendUint64(dst, uint64(op.wall)), uint64(op.Grace))
}

func decodeSetKeep(d *unpack.Reader) SetKeep {
	op := SetKeep{Keep: time.Duration(d.Uvarint()), Numbered: decodeNumbered(d), wall: hlc.Timestamp(d.BigUint64()), Grace: time.Duration(d.Uvarint())}
	if d.Err() == nil && (op.Keep <= 0 || op.Grace < 0) {
		d.Invalid("bad KEEP")
	}
	return op
}

// horizon is the replicated state of KEEP. It divides timestamps into three ranges:
//
//	deleted | hidden, but on disk | visible
//	     retained               oldest
//
// Each replica deletes the rows before retained at a different moment, so they must never become
// visible again. oldest may therefore decrease, but not below retained. retained decreases only
// in reopen, which first covers those rows with a range tombstone.
//
// A bound advances only if a stored row is older than its new value. So a vgroup in which no row has
// expired accepts any older rows after a longer KEEP, and is not harmed by a clock that was ahead.
type horizon struct {
	keep     time.Duration // zero until the first SetKeep or Age; the next four fields are then unset
	retain   time.Duration // the KEEP for deletion: longer than keep during a grace period
	graceEnd hlc.Timestamp // when retain becomes keep
	oldest   int64         // the smallest visible timestamp
	retained int64         // the smallest timestamp that every replica still stores

	written bool  // a row has been stored
	first   int64 // a lower bound of all stored timestamps, except those that expired covers

	// expired holds the range tombstones that reopen has added. They are local, and apply to
	// every series that existed then. Copies of a horizon share the slice, so it is never modified.
	expired rangeTombstones
}

// append encodes h. It appends nothing for the zero horizon.
func (h horizon) append(dst []byte) []byte {
	if h.keep == 0 && !h.written {
		return dst
	}
	for _, n := range [...]int64{int64(h.keep), int64(h.retain), int64(h.graceEnd), h.oldest, h.retained, h.first} {
		dst = binary.AppendVarint(dst, n)
	}
	if dst = unpack.AppendBool(dst, h.written); len(h.expired) > 0 {
		dst = h.expired.append(dst)
	}
	return dst
}

// decodeHorizon decodes a horizon, which must be the last field of its record.
func decodeHorizon(d *unpack.Reader) (h horizon) {
	if len(d.Rest()) == 0 {
		return h
	}
	h = horizon{
		keep: time.Duration(d.Varint()), retain: time.Duration(d.Varint()), graceEnd: hlc.Timestamp(d.Varint()),
		oldest: d.Varint(), retained: d.Varint(), first: d.Varint(), written: d.Byte() != 0,
	}
	if d.Err() == nil && (h.keep < 0 || h.retain < h.keep || h.oldest < h.retained) {
		d.Invalid("bad KEEP")
	}
	expired, err := parseRangeTombstones(d.Next(len(d.Rest())))
	d.Fail(err)
	h.expired = expired
	return h
}

// keep returns how long rows are visible at a log position.
func (c retention) keep(at position) time.Duration { return cmp.Or(at.horizon.keep, c.InitialKeep) }

// retain returns how long rows stay on disk at a log position.
func (c retention) retain(at position) time.Duration { return cmp.Or(at.horizon.retain, c.InitialKeep) }

// oldest returns the smallest timestamp that is visible at a log position, whether or not older
// rows are still in the store.
func (retention) oldest(at position) int64 {
	if at.horizon.keep == 0 {
		return math.MinInt64
	}
	return at.horizon.oldest
}

// retained returns the range of timestamps that are visible or may become visible again. Flushes,
// compactions, repairs and splits must preserve its rows and its range tombstones.
func (p position) retained() Range {
	r := Range{}.whole()
	if p.horizon.keep != 0 {
		r.From = p.horizon.retained
	}
	return r
}

// Oldest returns the smallest timestamp that Write will accept after the duration
// in. It is the later of horizon.oldest and the trusted time, plus in, minus KEEP.
func (v *Vnode) Oldest(in time.Duration) int64 {
	at := v.position()
	return max(v.cfg.Precision.Of(v.trustedTime().Add(in-v.cfg.retention().keep(at))), v.cfg.retention().oldest(at))
}

// noteRow records that a row with timestamp ts is stored.
func (a *applier) noteRow(ts int64) {
	h := &a.at.horizon
	if !h.written { // no row can expire yet, so it is safe to accept a forward clock jump
		h.written, h.first, a.at.retentionTime = true, ts, max(a.at.retentionTime, a.version.hlcTime)
	}
	h.first = min(h.first, ts)
}

func (a *applier) setKeep(op SetKeep) outcome {
	cfg, h := a.state.cfg, &a.at.horizon
	retain := max(cfg.retain(a.at), op.Keep)
	switch before := cfg.keep(a.at); {
	case op.Keep > before:
		a.forceResync() // make pipes resync: they have skipped the rows that were too old
	case op.Grace == 0:
		retain = op.Keep
	case op.Keep < before:
		h.graceEnd = max(h.graceEnd, max(op.wall, a.at.retentionTime)+hlc.Timestamp(op.Grace)) // the leader's clock may be behind
	}
	// Use the earlier of the log's and the leader's time, so one wrong clock cannot expire rows.
	now := min(cmp.Or(a.at.retentionTime, op.wall), op.wall)
	if cfg.Precision.Of(now.Time().Add(-retain)) < a.at.retained().From {
		a.reopen()
	}
	a.moveHorizon(op.Keep, retain, now)
	a.state.store.MarkGarbage()
	return outcome{}
}

// reopen makes the timestamps before retained writable again. Some of their old rows may still be
// on disk, while the tombstones of DELETEs in that range are gone. So it adds a range tombstone for
// every version up to now in that range. Later writes have larger versions and are not affected.
func (a *applier) reopen() {
	h := &a.at.horizon
	upTo := version{hlcTime: max(a.at.hlcTime, a.version.hlcTime), origin: math.MaxUint64}
	h.expired = h.expired.with(rangeTombstone{Range{math.MinInt64, h.retained}, upTo, a.index()})
	h.first, h.retained = max(h.first, h.retained), math.MinInt64
	a.forceResync() // pipes refill the range
}

// of returns the range tombstones of horizon.expired that apply to a series. A series that was
// started later cannot hold expired rows.
func (expired rangeTombstones) of(series store.Series) rangeTombstones {
	return slices.DeleteFunc(slices.Clone(expired), func(e rangeTombstone) bool { return e.index <= dedup.Position(series).Index() })
}

// MinGrace is how much of a grace period survives an outage or a clock jump ahead. The period may
// have begun under a clock that was behind, so such a gap does not prove that it has passed.
const MinGrace = 24 * time.Hour

// lowerRetentionTime runs after each entry. If the log's time would have expired a stored row long
// ago, that row was accepted after a clock had been set back. The log's time then falls to that of
// the row, or the next jump of a clock would delete the row at once.
//
// A clock that is merely behind leaves the log's time alone, so that expiry resumes as soon as
// that clock is corrected.
func (a *applier) lowerRetentionTime() {
	h, precision := &a.at.horizon, a.state.cfg.Precision
	if first := max(h.first, h.retained); h.written && h.keep != 0 && first < precision.Of(a.at.retentionTime.Time().Add(-hlc.MaxJump).Add(-h.retain)) {
		a.at.retentionTime = max(1, hlc.At(precision.Time(max(0, first)))) // zero would mean an empty log
	}
}

// age applies the time that Age proposed.
func (a *applier) age(d *unpack.Reader) (outcome, error) {
	now, mode := hlc.Timestamp(d.BigUint64()), d.Byte()
	if err := d.End(); err != nil {
		return outcome{}, err
	}
	keep, retain := a.state.cfg.keep(a.at), a.state.cfg.retain(a.at)
	h, gap := &a.at.horizon, now-min(now, a.at.retentionTime)
	// A running leader logs the time more often, so such a gap is an outage or a clock jump.
	if gap > hlc.Timestamp(hlc.MaxJump) && h.graceEnd > a.at.retentionTime {
		h.graceEnd = max(h.graceEnd, now+min(h.graceEnd-a.at.retentionTime, hlc.Timestamp(MinGrace)))
	}
	if mode == ageJump {
		// The operator may have confirmed a wrong clock. So the jump only hides rows. They are
		// deleted when steadyClock would have accepted it.
		retain = max(retain, retain+time.Duration(gap)) // the sum may overflow
		h.graceEnd = max(h.graceEnd, now+gap/catchUpFactor)
	} else if h.graceEnds(now, mode == ageLowDisk) {
		retain = keep
		a.state.store.MarkGarbage()
	}
	before := a.state.cfg.oldest(a.at)
	if a.moveHorizon(keep, retain, now); h.oldest < before {
		a.forceResync() // the clock was ahead, so pipes have skipped current rows as too old
	}
	return outcome{}, nil
}

// graceEnds reports whether a grace period is running and has to end.
func (h horizon) graceEnds(now hlc.Timestamp, lowDisk bool) bool {
	return h.retain > h.keep && (lowDisk || now >= h.graceEnd)
}

// moveHorizon sets both retention periods and recomputes the bounds for the time now.
func (a *applier) moveHorizon(keep, retain time.Duration, now hlc.Timestamp) {
	h, floor := &a.at.horizon, a.at.retained().From
	bound := func(age time.Duration) int64 {
		if ts := a.state.cfg.Precision.Of(now.Time().Add(-age)); h.written && h.first < ts {
			return max(floor, ts)
		}
		return floor
	}
	h.keep, h.retain, h.oldest, h.retained = keep, retain, bound(keep), bound(retain)
	a.at.retentionTime = max(a.at.retentionTime, now)
}

// lowDiskDelay is how long disk space must stay low before a grace period ends early. It is long
// enough to ignore a temporary file.
const lowDiskDelay = 5 * time.Second

// diskFull reports whether the disk of this host or of another replica is full.
func (v *Vnode) diskFull() bool {
	return v.cfg.CheckWriteSpace != nil && v.cfg.CheckWriteSpace() != nil
}

// Age advances the time by which rows expire. elapsed is the monotonic time since the last call.
// The leader proposes a new time if the log's time is behind, a grace period is over, or a clock
// that was ahead has hidden rows. Age must not be called concurrently.
func (v *Vnode) Age(ctx context.Context, elapsed time.Duration) error {
	term, at := v.LeaderTerm(), v.position()
	if term == 0 || at.retentionTime == 0 || v.Sealed() != 0 {
		return nil
	}
	c := &v.steady
	if c.term != term {
		*c, elapsed = steadyClock{term: term}, 0
	}
	if c.lowDiskFor += elapsed; !v.cfg.Disk.LowSpace() && !v.diskFull() {
		c.lowDiskFor = 0
	}
	wall, mode := hlc.At(v.trustedTime()), ageSteady
	now := c.step(wall, at.retentionTime, elapsed)
	if now+hlc.Timestamp(ageStep(at.horizon.keep)) < wall && v.cfg.ClockConfirmed != nil && v.cfg.ClockConfirmed() {
		now, mode = wall, ageJump
	} else if c.lowDiskFor >= lowDiskDelay {
		mode = ageLowDisk
	}
	c.proposed = min(cmp.Or(c.proposed, now), now)
	// A clock that was ahead has hidden rows that KEEP covers. Show them again without delay.
	hidesTooMuch := at.horizon.oldest > max(at.horizon.retained, v.cfg.Precision.Of(now.Time().Add(-at.horizon.keep)))
	if at.horizon.keep != 0 && now < c.due(at) && !hidesTooMuch && !at.horizon.graceEnds(now, mode == ageLowDisk) {
		return nil
	}
	c.proposed = now
	_, err := v.Propose(ctx, opAge, appendAge(now, mode))
	return err
}

// The modes of opAge.
const (
	ageSteady  byte = iota
	ageLowDisk      // ends a grace period
	ageJump         // the operator has confirmed a time that is ahead of steadyClock
)

func appendAge(now hlc.Timestamp, mode byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(now)), mode)
}

// ageStep returns the maximum lag of the log's time. Rows may outlive KEEP by that much.
func ageStep(keep time.Duration) time.Duration {
	return min(max(keep/1000, 5*time.Second), 10*time.Minute)
}

// steadyClock is the time by which a leader expires rows. It continues from the
// log's time at the rate of the monotonic clock, and is never ahead of the wall clock.
//
// A wall clock that is further ahead has either jumped, or the group had no
// leader for that long. It is accepted once it has stayed ahead for a tenth of
// the gap: at once after an election, in six hours after a weekend, and in five
// weeks after a year. Only the operator can skip that wait (ageJump): node's clock
// guard also accepts two wrong clocks that agree. The caller of Age owns it.
type steadyClock struct {
	term       id.Term // the term in which this host leads
	now        hlc.Timestamp
	aheadFor   time.Duration
	proposed   hlc.Timestamp // the time of the last proposal; the log's time may be far ahead of it
	lowDiskFor time.Duration // how long disk space has been low
}

// due returns when the time must be written to the log again.
func (c *steadyClock) due(at position) hlc.Timestamp {
	return min(at.retentionTime, c.proposed) + hlc.Timestamp(ageStep(at.horizon.keep))
}

// catchUpFactor is the ratio of a gap to the time that steadyClock waits before it closes the gap.
const catchUpFactor = 10

// step advances the clock by elapsed and returns the new time. logged is the log's time.
func (c *steadyClock) step(wall, logged hlc.Timestamp, elapsed time.Duration) hlc.Timestamp {
	c.now = max(c.now+hlc.Timestamp(elapsed), logged)
	if wall <= c.now+hlc.Timestamp(c.aheadFor*catchUpFactor) {
		c.now, c.aheadFor = wall, 0
	} else {
		c.aheadFor += elapsed
	}
	return c.now
}

// newestAllowed returns the largest timestamp that Write accepts now.
func (v *Vnode) newestAllowed() int64 {
	p := v.cfg.Precision
	if v.cfg.MaxFuture == 0 {
		return maxTimestamp(p)
	}
	return min(maxTimestamp(p), p.Of(v.now().Add(v.cfg.MaxFuture)))
}

// outOfRange returns the error for rows from first to last, of which some are too old or too new.
func (in *inserter) outOfRange(first, last int64) error {
	cfg := &in.v.cfg
	date := func(ts int64) string { return cfg.Precision.Time(ts).UTC().Format(time.RFC3339) }
	if first < in.oldest {
		return fmt.Errorf("%w: %d (%s) is older than KEEP allows; the oldest accepted time is %s", ErrOutOfRange, first, date(first), date(in.oldest))
	}
	limit := "the database supports"
	if in.newestAllowed < maxTimestamp(cfg.Precision) {
		limit = "maxFutureTime allows"
	}
	return fmt.Errorf("%w: %d (%s) is later than %s; the latest accepted time is %s", ErrOutOfRange, last, date(last), limit, date(in.newestAllowed))
}

// retention holds the fixed settings that, together with a log position, determine which rows have expired.
type retention struct {
	Precision   sql.Precision
	InitialKeep time.Duration // the KEEP until the log sets one
}

func (c *Config) retention() retention { return retention{Precision: c.Precision, InitialKeep: c.Keep} }
