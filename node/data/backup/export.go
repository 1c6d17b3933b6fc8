package backup

import (
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file encodes a scan.Export of one local replica in the backup format. Here "part" means a
// section of that format. An exporter belongs to the goroutine that calls write. It is rate limited,
// so that a backup leaves capacity for writes.

const (
	// throttleBytes is the work between two calls of the rate limiter, about a millisecond's worth.
	throttleBytes = 32 << 10
	// keepaliveInterval is the time between flushes while an export has no data to send yet.
	keepaliveInterval = time.Second
)

// exporter writes a replica's export in the backup format: first the vgroup's part with the
// table definitions, then one part for each day.
//
// The vgroup's part ends with a list of all days and their digests. An incremental backup omits
// the rows of the days whose digests the client already has.
type exporter struct {
	db        meta.Database
	shard     format.Shard // the header: database, vgroup and log index
	known     format.Known // what the client has
	to        io.Writer
	throttle  func(ctx context.Context, workBytes, sentBytes int) error
	interrupt func(cause error) // interrupts a blocked write

	w                *format.Writer // encodes the output; created by writeDefinitions
	unthrottledBytes int            // work since the last call of throttle
	sentBytes        int            // output since then
}

// write encodes the whole export. It is the callback for Vnode.Export.
func (x *exporter) write(ctx context.Context, from *scan.Export) error {
	defer context.AfterFunc(ctx, func() { x.interrupt(context.Cause(ctx)) })()

	plan := planDays(x.known, from.Versions, from.Retention)
	x.shard.DayVersions = plan.versions
	if err := x.writeDefinitions(ctx, from); err != nil {
		return err
	}

	// The vgroup's part ends with the digests of all days, so the days are scanned before any row is written.
	days, err := x.scanDays(ctx, from, plan.read)
	if err != nil {
		return err
	}
	days = append(days, plan.unchanged...)
	slices.SortFunc(days, func(a, b format.Day) int { return cmp.Compare(a.Number, b.Number) })
	if err := x.w.EndPart(days...); err != nil {
		return err
	}

	for _, d := range days {
		if x.known.Digests[d.Digest] {
			continue
		}
		if err := x.w.BeginDay(d); err != nil {
			return err
		}
		err := from.Rows(ctx, d.Number, func(b *scan.ExportBatch) error { return x.writeTable(ctx, b) })
		if err != nil {
			return err
		}
		if err := x.w.EndPart(); err != nil {
			return err
		}
	}
	return nil
}

// writeDefinitions begins the part of the vgroup, and writes all tables without their rows.
func (x *exporter) writeDefinitions(ctx context.Context, from *scan.Export) (err error) {
	x.shard.Index, x.shard.HLCTime = from.Index, from.HLCTime
	for _, r := range x.db.Rollups {
		x.shard.Streams = append(x.shard.Streams, r.SQL())
	}
	if slices.Index(x.db.Siblings(x.shard.Group), x.shard.Group) == 0 {
		for _, view := range x.db.Views {
			x.shard.Views = append(x.shard.Views, view.Statement(x.db.Name).String())
		}
	}

	if x.w, err = format.NewWriter(x.to, x.shard); err != nil {
		return err
	}
	for _, s := range from.Stables {
		if err := x.w.Stable(&format.Stable{Name: s.Name, Columns: s.Schema().All(), Tags: s.Schema().Tags()}); err != nil {
			return err
		}
	}
	for _, t := range from.Tables {
		columns := t.Schema().Live()
		if t.Stable != nil && t.Schema().HasManyColumns() {
			columns = columns[:1] // the super table has the others
		}
		if err := x.writeTable(ctx, &scan.ExportBatch{Table: t, Rows: col.NewRows(columns, 0)}); err != nil {
			return err
		}
	}
	return nil
}

// scanDays returns the days within the ranges that have rows. The scan can exceed the reader's idle timeout,
// so it flushes the writer every keepaliveInterval.
func (x *exporter) scanDays(ctx context.Context, from *scan.Export, within block.Ranges) ([]format.Day, error) {
	lastFlush := time.Now()
	found, err := from.Days(ctx, within, func(bytes int) error {
		if err := x.applyRateLimit(ctx, bytes); err != nil || time.Since(lastFlush) < keepaliveInterval {
			return err
		}
		lastFlush = time.Now()
		return x.w.Flush()
	})
	days := make([]format.Day, len(found))
	for i, d := range found {
		days[i] = format.Day{Number: d.Number, Rows: d.Rows, Digest: format.Digest(d.Digest[:])}
	}
	return days, err
}

// writeTable writes a batch of rows or, if it is empty, only the definition of its table.
func (x *exporter) writeTable(ctx context.Context, b *scan.ExportBatch) error {
	t, rows := b.Table, b.Rows.Len()+b.Block.Rows
	out := format.Table{Name: t.Name, Time: t.Schema().Time, Rows: b.Rows, Block: format.Block(b.Block), Continued: rows > 0}
	out.HLCTimes, out.Origins = b.HLCTimes, b.Origins
	out.TTLDays = t.TTL.Days
	if t.Stable != nil {
		out.Stable, out.Tags, out.Values = t.Stable.Name, t.Schema().Tags(), t.Tags()
	}
	n, err := x.w.Table(&out)
	if err != nil {
		return err
	}
	x.sentBytes += n
	return x.applyRateLimit(ctx, max(n, rows)) // constant rows take no space, but may have been encoded
}

// applyRateLimit accounts for bytes of work and applies the rate limit, to leave capacity for writes.
func (x *exporter) applyRateLimit(ctx context.Context, bytes int) error {
	x.unthrottledBytes += bytes
	if x.throttle == nil || x.unthrottledBytes < throttleBytes {
		return nil
	}
	work, sent := x.unthrottledBytes, x.sentBytes
	x.unthrottledBytes, x.sentBytes = 0, 0
	return x.throttle(ctx, work, sent)
}
