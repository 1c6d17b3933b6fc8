package schemaless

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file receives the points of one request, writes them, and handles refusals. A refusal is
// diagnosed for the whole chunk at once, so the number of writes does not grow with the number of
// bad points. A refusal fails one write, which may be retried. A rejection discards one point permanently.

// A Field is one value of a point. The value must be valid for its type, and a float must be finite.
type Field struct {
	Key        []byte
	Type       col.Type
	Null       bool   // overwrites a stored value, which an omitted field does not
	OutOfRange bool   // the sender's number is not valid for Type, so the field is rejected
	Bits       uint64 // an integer, a boolean or math.Float64bits; zero for a text
	Text       []byte
}

// A Batch receives the points of one request. It belongs to one call of Writer.Write, and does not
// retain the slices that are passed to it.
type Batch struct {
	w          *Writer
	ctx        context.Context
	session    access.Session
	protocol   *Protocol
	db         meta.Database // at the start of the request
	precision  col.Precision
	now        time.Time
	chunk      *chunk
	chunkBytes int // the charge at which the chunk is stored

	finder seriesFinder

	// The results of SetSeries.
	current      *series
	currentKnown bool // it is in the Writer's cache
	currentErr   error

	// See rounding.go.
	rounds  bool // the unit of the request is finer than precision
	flushed bool // some chunk was stored before the end of the request
	rounded ingest.RoundingLog[roundedPoint]

	stored, dropped int64
	rejected        RejectedError
}

// admittedBytes returns the memory that the batch holds in Writer.chunks.
func (b *Batch) admittedBytes() int64 { return 2 * int64(b.chunkBytes) }

// Now returns the time of the request by this host's wall clock, like NOW in SQL.
func (b *Batch) Now() time.Time { return b.now }

// Reject counts a point that is invalid for any account, and whose series is unknown.
func (b *Batch) Reject(position int, reason error) { b.reject(position, nil, reason) }

// RejectCurrent is like Reject for a point of the series that SetSeries has selected.
func (b *Batch) RejectCurrent(position int, reason error) {
	b.reject(position, b.current, reason)
}

func (b *Batch) reject(position int, s *series, reason error) {
	describes := b.DescribesRejection()
	b.rejected.Count++
	if !describes {
		return
	}

	text := reason.Error()
	if s != nil {
		text = s.name() + ": " + text
	}
	if b.rejected.Count == 1 {
		b.rejected.First = position
		b.rejected.Position, b.rejected.Reason = fmt.Sprintf("%s %d", b.protocol.Item, position), text
	}
	b.rejected.list(position, text, reason)
}

// DescribesRejection reports whether the sender learns the reason and the series of the next rejection.
// Otherwise it is only counted, so the caller need not find its series.
func (b *Batch) DescribesRejection() bool { return b.rejected.Count == 0 || b.rejected.listBytes > 0 }

// Drop counts a point of an unsupported kind. The sender receives no error for it.
func (b *Batch) Drop() { b.dropped++ }

// SetSeries selects the series of the following points. If key is invalid, they are rejected.
func (b *Batch) SetSeries(key []byte) {
	b.current, b.currentErr = b.finder.find(&b.w.known, b.protocol, key), nil
	b.currentKnown = b.current != nil
	if b.current == nil {
		b.current = b.chunk.newSeries[string(key)]
	}
	if b.current == nil {
		b.current, b.currentErr = newSeries(b.protocol, key)
	}
}

// Add adds or rejects a point with at least one field. Its time is ts units after 1970, and the unit must be
// the same for the whole request. Add stores the chunk if it is full. If that fails, the caller must stop and
// return the error.
func (b *Batch) Add(position int, ts int64, unit time.Duration, fields []Field) error {
	p, err := point{position: int32(position)}, b.currentErr
	if err == nil {
		p.time, err = convertTime(ts, unit, b.precision.Unit())
	}
	if err == nil {
		p.layout, err = b.chunk.layoutOf(fields)
		if err != nil {
			fields = storableFields(fields)
			p.layout, _ = b.chunk.layoutOf(fields) // it accepts these
			p.counted = true
		}
	}
	if p.layout != nil && len(fields) > 0 {
		if to := b.precision.Unit(); unit < to {
			b.rounds = true
			b.chunk.addCut(ts - p.time*int64(to/unit))
		}
		b.chunk.add(b.current, b.currentKnown, p, fields)
	}
	if err != nil {
		b.RejectCurrent(position, err)
	}
	if b.chunk.memory.Used() < int64(b.chunkBytes) {
		return nil
	}
	b.flushed = true
	return b.flush()
}

// convertTime converts a timestamp to another unit, rounding down.
func convertTime(ts int64, from, to time.Duration) (int64, error) {
	if from == to {
		return ts, nil
	}
	if from < to {
		divisor := int64(to / from)
		if ts%divisor < 0 {
			return ts/divisor - 1, nil
		}
		return ts / divisor, nil
	}
	if factor := int64(from / to); ts*factor/factor == ts {
		return ts * factor, nil
	}
	return 0, fmt.Errorf("timestamp %d in units of %v is out of range: check the precision", ts, from)
}

// flush stores or rejects all points of the chunk, and empties it.
func (b *Batch) flush() error {
	defer b.chunk.reset()
	points, maxBytes := b.chunk.groupByTable(), ingest.MaxWriteBytes
	logsRounded := b.rounds && (b.flushed || b.chunk.mayReplace(points))
	b.resolveTables()
	if err := b.fitEarly(points); err != nil {
		return err
	}

	for refusals := 0; len(points) > 0; {
		n, bytes := b.chunk.nextWrite(points, maxBytes)
		_, err := b.w.config.Writer.WriteAll(b.ctx, b.session, b.session.Database, bytes, b.chunk.tableRows(points[:n]))
		b.chunk.lent = err != nil
		switch {
		case err == nil:
			b.markStored(points[:n])
			if logsRounded {
				b.logRounded(points[:n])
			}
			points, refusals = points[n:], 0
		case n > 1 && isTooLarge(err): // sparse rows expand in a wide table
			maxBytes /= 2
		case outcome.HasCodeOf(err, fault.ErrTooLarge): // together with the stored fields of its row
			b.rejectFields(&points[0], b.chunk.withoutTexts(points[0].layout), err)
			if points[0].layout == nil {
				points = points[1:]
			}
			maxBytes = ingest.MaxWriteBytes
		case !mayBlamePoints(err), refusals == route.MaxAttempts:
			return err
		case outcome.HasCodeOf(err, fault.ErrCatalogFull):
			before := len(points)
			if points, err = b.shedNewSeries(points, err); err != nil {
				return err
			}
			if len(points) == before { // another request has created the tables
				refusals++
			}
		default:
			refusals++
			if refusals > 1 { // another sender's ALTER may not have reached every vgroup
				time.Sleep(retryBackoff.Delay(refusals))
			}
			if points, err = b.handleRefusal(points, err, refusals == 1); err != nil {
				return err
			}
		}
	}
	return nil
}

// resolveTables finds the chunk's tables in this host's replicas. A known series sends its tags again
// if its table is missing there, or has lost a tag to DROP TAG. The leader then restores that value.
// An unknown series sends no tags if its table is there. After a failover, all series are unknown.
func (b *Batch) resolveTables() {
	finders := make([]*catalog.Finder, len(b.db.Groups)) // by shard; nil if this host has no replica
	asked := make([]bool, len(finders))
	for i := range b.chunk.tables {
		t := &b.chunk.tables[i]
		shard := t.shardKey.Shard(len(finders))
		if !asked[shard] {
			asked[shard] = true
			if v := b.localReplica(b.db.Groups[shard]); v != nil {
				finders[shard] = new(v.Finder())
			}
		}
		if finders[shard] != nil {
			b.resolveTable(t, finders[shard])
		}
	}
}

// resolveTable implements resolveTables for a table whose vgroup has a replica on this host.
func (b *Batch) resolveTable(t *chunkTable, finder *catalog.Finder) {
	handle := t.handle.Load()
	found := finder.Table(t.table, handle)
	if found != handle {
		t.handle.Store(found)
	}
	if found == nil {
		t.exists = false
		return
	}

	t.local = ingest.NewHandle(found, t.shardKey)
	switch {
	case len(found.Schema().LostTagValues(found)) > 0:
		t.exists = false
	case !t.exists && found.IsChildOf(t.superTable):
		t.exists = true
		b.w.known.put(t.series)
	}
}

// localReplica returns this host's usable replica of a vgroup, or nil.
func (b *Batch) localReplica(g id.Group) *vnode.Vnode {
	if v, ok := b.w.config.Router.UsableReplica(g); ok {
		return v
	}
	return nil
}

// isTooLarge reports whether a write exceeded the size of a statement, or statementMemory.
func isTooLarge(err error) bool {
	return outcome.HasCodeOf(err, fault.ErrTooLarge) || codeOf(err) == errcode.NoMemory
}

// mayBlamePoints reports whether changing a schema or rejecting some points could remove the cause of err.
func mayBlamePoints(err error) bool {
	if codeOf(err) == errcode.Denied {
		return lacksRight(err)
	}
	return outcome.Of(err) == outcome.Refused
}

var retryBackoff = rate.Backoff{Min: 2 * time.Millisecond, Max: 250 * time.Millisecond}

func (b *Batch) markStored(points []point) {
	for _, p := range points {
		if !p.counted {
			b.stored++
		}
		if t := &b.chunk.tables[p.tableIndex]; !t.exists {
			t.exists = true
			b.w.known.put(t.series)
		}
	}
}

// handleRefusal removes the cause of a refused write, and returns the points to write next.
// It checks rights and times first, so that a forbidden or expired point changes no schema.
func (b *Batch) handleRefusal(points []point, refusal error, first bool) ([]point, error) {
	rejected := func(p point) bool { return p.layout == nil }
	err := b.askLeaders(func(ctx context.Context, db meta.Database) error {
		if err := b.rejectForbidden(ctx, points); err != nil {
			return err
		}
		return b.rejectOutOfRange(ctx, db, points)
	})
	points = slices.DeleteFunc(points, rejected)
	if err != nil || outcome.HasCodeOf(refusal, fault.ErrOutOfRange) {
		return points, err
	}
	if outcome.HasCodeOf(refusal, fault.ErrOtherStable, fault.ErrStableExists) {
		if err := b.rejectTakenNames(points); err != nil {
			return nil, err
		}
		points = slices.DeleteFunc(points, rejected)
	}
	err = b.fitSchemas(points, first)
	return slices.DeleteFunc(points, rejected), err
}

// rejectPoint rejects a point of the chunk once, and marks it by clearing its layout.
func (b *Batch) rejectPoint(p *point, reason error) { b.rejectFields(p, nil, reason) }

// rejectFields is like rejectPoint, but the point keeps the fields of rest unless that is nil.
func (b *Batch) rejectFields(p *point, rest *layout, reason error) {
	p.layout = rest
	if !p.counted {
		p.counted = true
		if b.rejected.denial == nil && lacksRight(reason) {
			b.rejected.denial = reason
		}
		b.reject(int(p.position), b.chunk.tables[p.tableIndex].series, reason)
	}
}

func (b *Batch) withMaxWait() (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(b.ctx, b.w.config.MaxWait, outcome.ErrWaitTimeout)
}

// askLeaders calls ask with a timeout and the current vgroups, and again if a split replaces them.
func (b *Batch) askLeaders(ask func(context.Context, meta.Database) error) error {
	ctx, cancel := b.withMaxWait()
	defer cancel()
	router := b.w.config.Router
	return router.RetryOnReroute(ctx, func() error {
		db, err := router.Database(ctx, b.session.Database)
		if err != nil {
			return err
		}
		if db.Options.TimeUnit() != b.precision {
			return fmt.Errorf("database %s was replaced during the request", db.Name)
		}
		return ask(ctx, db)
	})
}

// rejectOutOfRange rejects the points that are too old or too new for the leaders of their vgroups,
// for maxFutureTime or for MAX_BACKFILL.
func (b *Batch) rejectOutOfRange(ctx context.Context, db meta.Database, points []point) (err error) {
	type bounds struct {
		oldest, newest int64
		reason         error
	}
	byGroup := map[id.Group]bounds{}
	future := b.w.config.Writer.FutureLimit(b.session)
	for i, p := range points {
		g := route.ShardOf(b.chunk.tables[p.tableIndex].table, db.Groups)
		r, ok := byGroup[g]
		if !ok {
			if r.oldest, r.newest, err = b.w.config.Router.FetchWritable(ctx, g); err != nil {
				return err
			}
			r.reason = fmt.Errorf("timestamp out of range: the database accepts %s to %s; "+
				"check the precision and the sender's clock",
				b.precision.Time(r.oldest).Format(time.RFC3339), b.precision.Time(r.newest).Format(time.RFC3339))
			byGroup[g] = r
		}
		if p.time < r.oldest || p.time > r.newest {
			b.rejectPoint(&points[i], r.reason)
		} else if p.time > future.Newest(b.precision) {
			b.rejectPoint(&points[i], future.Error(b.precision, p.time))
		}
	}
	return b.rejectBackfill(ctx, &db, points)
}

// rejectBackfill rejects the points that MAX_BACKFILL forbids to the account.
func (b *Batch) rejectBackfill(ctx context.Context, db *meta.Database, points []point) (err error) {
	limit := b.w.config.Writer.BackfillLimit(db)
	var checked *chunkTable
	var exempt bool
	for i, p := range points {
		if p.time >= limit {
			continue
		}
		if t := &b.chunk.tables[p.tableIndex]; t != checked {
			checked = t
			if exempt, err = b.w.config.Access.MayWrite(ctx, b.session, sql.TableName{Name: t.table}, t.superTable); err != nil {
				return err
			}
		}
		if !exempt {
			b.rejectPoint(&points[i], ingest.BackfillError(db, p.time))
		}
	}
	return nil
}

// rejectTakenNames rejects the points of series whose table name belongs to an unrelated table. It
// confirms the super tables of the others.
func (b *Batch) rejectTakenNames(points []point) error {
	var reason error
	for i, p := range points {
		if t := &b.chunk.tables[p.tableIndex]; i == 0 || p.tableIndex != points[i-1].tableIndex {
			ctx, cancel := b.withMaxWait()
			super, exists, err := b.w.config.Router.CurrentSuperTable(ctx, b.session.Database, t.table)
			cancel()
			if err != nil {
				return err
			}
			reason = nil
			t.confirmed = t.mayBelongTo(super)
			if t.confirmed {
				t.superTable = super
			} else if exists {
				reason = fmt.Errorf("table %s exists, but is not a child of %s", t.table, t.superTable)
			}
		}
		if reason != nil {
			b.rejectPoint(&points[i], reason)
		}
	}
	return nil
}
