package query

import (
	"context"
	"io"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode"
)

const (
	// packing is how many times as much as a byte of a copy a byte of a backup counts: it is
	// unpacked, checked and packed again on a processor that writes need, too.
	packing = 3
	// paceBytes is how much work is done between two pauses: about a millisecond's worth.
	paceBytes = 32 << 10
	// exportBeat is how often a reader hears of an export that has nothing to send yet.
	exportBeat = time.Second
)

// exporter writes what a replica exports: the part of its vgroup, then those of the days.
type exporter struct {
	shard backup.Shard
	known backup.Known // days that are left out
	to    io.Writer
	pace  func(ctx context.Context, bytes int) error
	cut   func(why error) // ends a write that waits

	w       *backup.Writer
	unpaced int // bytes since the last pause
}

// write is what Vnode.Export calls.
func (x *exporter) write(ctx context.Context, from *vnode.Export) error {
	defer context.AfterFunc(ctx, func() { x.cut(context.Cause(ctx)) })()
	if err := x.definitions(ctx, from); err != nil {
		return err
	}
	days, err := x.days(ctx, from)
	if err != nil {
		return err
	}
	if err := x.w.End(days...); err != nil {
		return err
	}
	for _, d := range days {
		if x.known[d.Digest] {
			continue
		}
		if err := x.w.BeginDay(d); err != nil {
			return err
		}
		err := from.Rows(ctx, d.Number, func(t *vnode.Table, rows *vnode.VersionedRows) error { return x.table(ctx, t, rows) })
		if err != nil {
			return err
		}
		if err := x.w.End(); err != nil {
			return err
		}
	}
	return nil
}

// definitions begins the part of the vgroup, and writes all tables without their rows.
func (x *exporter) definitions(ctx context.Context, from *vnode.Export) (err error) {
	x.shard.Index, x.shard.Stamp = from.Index, from.Stamp
	if x.w, err = backup.NewWriter(x.to, x.shard); err != nil {
		return err
	}
	for _, s := range from.Stables {
		if err := x.w.Stable(&backup.Stable{Name: s.Name, Columns: s.Schema().All(), Tags: s.Schema().Tags()}); err != nil {
			return err
		}
	}
	for _, t := range from.Tables {
		if err := x.table(ctx, t, &vnode.VersionedRows{Rows: sql.NewRows(t.Schema().Live(), 0)}); err != nil {
			return err
		}
	}
	return nil
}

// days finds the days that have rows. That takes longer than a reader waits for a silent host.
func (x *exporter) days(ctx context.Context, from *vnode.Export) ([]backup.Day, error) {
	heard := time.Now()
	found, err := from.Days(ctx, func(bytes int) error {
		if err := x.pause(ctx, bytes); err != nil || time.Since(heard) < exportBeat {
			return err
		}
		heard = time.Now()
		return x.w.Flush()
	})
	days := make([]backup.Day, len(found))
	for i, d := range found {
		days[i] = backup.Day{Number: d.Number, Rows: d.Rows, Digest: backup.Digest(d.Digest[:])}
	}
	return days, err
}

func (x *exporter) table(ctx context.Context, t *vnode.Table, v *vnode.VersionedRows) error {
	out := backup.Table{Name: t.Name, Time: t.Schema().Time, Rows: v.Rows, Stamps: v.Stamps, Origins: v.Origins, More: v.Rows.Len() > 0}
	if t.Stable != nil {
		out.Stable, out.Tags, out.Values = t.Stable.Name, t.Schema().Tags(), t.Tags()
	}
	n, err := x.w.Table(&out)
	if err != nil {
		return err
	}
	return x.pause(ctx, packing*n)
}

// pause gives way to writes after so much work.
func (x *exporter) pause(ctx context.Context, bytes int) error {
	if x.unpaced += bytes; x.pace == nil || x.unpaced < paceBytes {
		return nil
	}
	bytes, x.unpaced = x.unpaced, 0
	return x.pace(ctx, bytes)
}
