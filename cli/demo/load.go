package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shirou/gopsutil/v4/cpu"
	"github.com/shirou/gopsutil/v4/disk"
	"github.com/shirou/gopsutil/v4/mem"
	"github.com/shirou/gopsutil/v4/net"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file writes the data of the demo. Most rows are numbered: row n of a table has the timestamp
// base+n and the value n, so each acknowledged row can be checked afterwards. The default scenario
// also stores system metrics, as realistic data to query.

// load writes numbered rows from several writers and records every acknowledgement. Each writer
// has one statement in flight.
type load struct {
	client *client.Client
	base   int64 // timestamp of row 0 of each table

	mu struct {
		sync.Mutex
		acked  [writers]int64 // rows 0 to acked-1 of each writer's table are acknowledged
		acks   []time.Time    // of all writers, in order
		failed error          // the first write error
	}
}

const (
	writers          = 4
	writeInterval    = 2 * time.Millisecond // between two statements of one writer
	rowsPerStatement = 3
	database         = "demo"
	tableName        = database + ".numbered%d"
)

// during runs the writers while f runs. It waits for them to stop, and returns the error of f.
func (l *load) during(ctx context.Context, f func(context.Context) error) error {
	var all sync.WaitGroup
	defer all.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for w := range writers {
		all.Go(func() { l.write(ctx, w) })
	}
	return f(ctx)
}

// write inserts rows into the table of writer w until ctx ends or a statement fails.
func (l *load) write(ctx context.Context, w int) {
	var next int64
	for range loop.Every(ctx, writeInterval) {
		statement := fmt.Sprintf("INSERT INTO "+tableName+" VALUES", w)
		for i := next; i < next+rowsPerStatement; i++ {
			statement += fmt.Sprintf(" (%d, %d)", l.base+i, i)
		}
		// Do not cancel a statement in flight. Its outcome would be unknown when the demo stops.
		if _, err := l.client.Exec(context.WithoutCancel(ctx), statement); err != nil {
			l.mu.Lock()
			l.mu.failed = cmp.Or(l.mu.failed, err)
			l.mu.Unlock()
			return
		}
		l.mu.Lock()
		l.mu.acked[w] = next + rowsPerStatement
		l.mu.acks = append(l.mu.acks, time.Now())
		l.mu.Unlock()
		next += rowsPerStatement
	}
}

// counts returns the acknowledged rows per table and in total, and the first write error.
func (l *load) counts() (perTable [writers]int64, total int64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range l.mu.acked {
		total += n
	}
	return l.mu.acked, total, l.mu.failed
}

// columns returns the rows acknowledged in each of the last n intervals of length span before now,
// oldest first.
func (l *load) columns(now time.Time, span time.Duration, n int) []int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make([]int64, n)
	for i := len(l.mu.acks) - 1; i >= 0; i-- {
		back := int(now.Sub(l.mu.acks[i]) / span)
		if back >= n {
			break
		}
		out[n-1-max(back, 0)] += rowsPerStatement
	}
	return out
}

// stall returns the longest interval without an acknowledgement between since and now, including
// the current one. It returns 0 before the first acknowledgement.
func (l *load) stall(since, now time.Time) (longest time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mu.acks) == 0 {
		return 0
	}
	next := now
	for i := len(l.mu.acks) - 1; i >= 0; i-- {
		at := l.mu.acks[i]
		if at.Before(since) {
			return max(longest, next.Sub(since))
		}
		longest = max(longest, next.Sub(at))
		next = at
	}
	return longest
}

// ackedAfter reports whether a statement was acknowledged after t.
func (l *load) ackedAfter(t time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.acks) > 0 && l.mu.acks[len(l.mu.acks)-1].After(t)
}

// machineMetrics stores system metrics of this machine ten times a second.
type machineMetrics struct {
	client *client.Client
	acked  atomic.Int64 // rows
}

const (
	sampleInterval = 100 * time.Millisecond
	createMachine  = "CREATE STABLE IF NOT EXISTS demo.machine (ts TIMESTAMP, cpu_percent DOUBLE, memory_percent DOUBLE, " +
		"disk_written BIGINT, net_sent BIGINT, net_received BIGINT) TAGS (host VARCHAR(64))"
)

// run takes samples until ctx ends. Samples that cannot be read or stored are skipped and not
// counted.
func (m *machineMetrics) run(ctx context.Context, host string) {
	for at := range loop.Every(ctx, sampleInterval) {
		values, ok := sample(ctx)
		if !ok {
			continue
		}
		statement := fmt.Sprintf("INSERT INTO demo.this_machine USING demo.machine TAGS ('%s') VALUES (%d, %s)",
			host, at.UnixMilli(), values)
		n, err := m.client.Exec(context.WithoutCancel(ctx), statement)
		if err == nil {
			m.acked.Add(n)
		}
	}
}

// sample returns one row of values, or false if any of them cannot be read.
func sample(ctx context.Context) (values string, ok bool) {
	busy, cpuErr := cpu.PercentWithContext(ctx, 0, false)
	memory, memoryErr := mem.VirtualMemoryWithContext(ctx)
	disks, diskErr := disk.IOCountersWithContext(ctx)
	nets, netErr := net.IOCountersWithContext(ctx, false)
	if errors.Join(cpuErr, memoryErr, diskErr, netErr) != nil || len(busy) == 0 || len(nets) == 0 {
		return "", false
	}
	var written uint64
	for _, d := range disks {
		written += d.WriteBytes
	}
	return fmt.Sprintf("%.2f, %.2f, %d, %d, %d", busy[0], memory.UsedPercent, written, nets[0].BytesSent, nets[0].BytesRecv), true
}
