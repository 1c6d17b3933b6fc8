package migrate

import (
	"context"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file cuts the points of units into batches, and overlaps reading them with writing or comparing
// them. Memory is bounded by maxRunning batches, whatever the size of a unit.

const (
	batchBytes = 1 << 20 // of a batch as lines, by estimate; the last point may exceed it
	maxRunning = 4       // batches; the reader waits while that many are being processed

	numberBytes = 24 // an estimate of a timestamp or number, with its separators
	seriesBytes = 64 // limits the tables that one comparison names
)

// A batch is a part of one unit.
type batch struct {
	measurement *measurement
	unit        unit // in the last batch, values is the number that was read
	last        bool // of its unit

	points []point
	cells  []cell
	bytes  int
}

// A point has the cells [from, to) of its batch.
type point struct {
	series   *series
	time     int64
	from, to int
}

// A cell is a value with the key under which it is written.
type cell struct {
	key string
	value
}

// add appends a row of Source.read, and returns the number of its values.
func (b *batch) add(s *series, row []value) int {
	p := point{series: s, time: int64(row[0].bits), from: len(b.cells)}
	for i := 1; i < len(row); i++ {
		if row[i].typ != col.TypeNull {
			key, v := b.measurement.place(s.columns[i], row[i])
			b.cells = append(b.cells, cell{key, v})
			b.bytes += len(key) + len(v.text) + numberBytes
		}
	}
	p.to = len(b.cells)
	if p.to == p.from {
		return 0
	}

	if len(b.points) == 0 || b.points[len(b.points)-1].series != s {
		b.bytes += seriesBytes
	}
	b.bytes += len(b.measurement.name) + numberBytes
	for _, tag := range s.tags {
		b.bytes += len(tag.Name) + len(tag.Value) + len(",=")
	}
	b.points = append(b.points, p)
	return p.to - p.from
}

// A pipeline reads units from the source. It calls process for each batch in a new goroutine, and then
// finish in the reader's goroutine, in the order of reading.
type pipeline[R any] struct {
	source  Source
	process func(context.Context, *batch) (R, error)
	finish  func(*batch, R) error

	running []*task[R] // the oldest first
	spare   *batch     // the last finished one, whose memory newBatch reuses
}

type task[R any] struct {
	batch  *batch
	done   chan struct{} // closed once result and err are set
	result R
	err    error
}

// run handles unitsOf each measurement, the newest first. No goroutine outlives it.
func (p *pipeline[R]) run(ctx context.Context, measurements []*measurement, unitsOf func(*measurement) []unit) error {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		for _, t := range p.running {
			<-t.done
		}
	}()
	for _, m := range measurements {
		for _, u := range slices.Backward(unitsOf(m)) {
			if err := p.readUnit(ctx, m, u); err != nil {
				return err
			}
		}
	}
	return p.finishUntil(0)
}

func (p *pipeline[R]) newBatch(m *measurement, u unit) *batch {
	b := &batch{measurement: m, unit: u}
	if old := p.spare; old != nil {
		clear(old.points)
		clear(old.cells)
		b.points, b.cells = old.points[:0], old.cells[:0]
		p.spare = nil
	}
	return b
}

func (p *pipeline[R]) readUnit(ctx context.Context, m *measurement, u unit) error {
	b := p.newBatch(m, u)
	var values int64
	err := p.source.read(ctx, m, u, func(s *series, row []value) error {
		if b.bytes >= batchBytes {
			if err := p.start(ctx, b); err != nil {
				return err
			}
			b = p.newBatch(m, u)
		}
		values += int64(b.add(s, row))
		return nil
	})
	if err == nil && values < u.values {
		err = p.confirmShrunk(ctx, m, u, values)
	}
	if err != nil {
		return err
	}
	b.unit.values, b.last = values, true
	return p.start(ctx, b)
}

// confirmShrunk fails unless the missing values of u were deleted or have expired since the plan (M2).
func (p *pipeline[R]) confirmShrunk(ctx context.Context, m *measurement, u unit, read int64) error {
	units, err := p.source.count(ctx, m, u.span)
	if err != nil {
		return err
	}
	if counted := countValues(units); read < counted {
		return fmt.Errorf("InfluxDB counts %d values of measurement %q %s, but returned %d: look for errors in its log",
			counted, m.name, u.days(), read)
	}
	return nil
}

func (p *pipeline[R]) start(ctx context.Context, b *batch) error {
	if err := p.finishUntil(maxRunning - 1); err != nil {
		return err
	}
	t := &task[R]{batch: b, done: make(chan struct{})}
	p.running = append(p.running, t)
	go func() {
		defer close(t.done)
		t.result, t.err = p.process(ctx, b)
	}()
	return nil
}

// finishUntil finishes the oldest tasks until at most n are left.
func (p *pipeline[R]) finishUntil(n int) error {
	for len(p.running) > n {
		t := p.running[0]
		<-t.done
		p.running = slices.Delete(p.running, 0, 1)
		if t.err != nil {
			return t.err
		}
		if err := p.finish(t.batch, t.result); err != nil {
			return err
		}
		p.spare = t.batch
	}
	return nil
}
