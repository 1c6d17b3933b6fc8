package demo

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/shirou/gopsutil/v4/cpu"
	"github.com/shirou/gopsutil/v4/disk"
	"github.com/shirou/gopsutil/v4/mem"
	"github.com/shirou/gopsutil/v4/net"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// machine stores what this machine does, ten times a second.
type machine struct {
	client *client.Client
	acked  atomic.Int64 // rows
}

const (
	sampleEvery   = 100 * time.Millisecond
	createMachine = "CREATE STABLE demo.machine (ts TIMESTAMP, cpu_percent DOUBLE, memory_percent DOUBLE, disk_written BIGINT, net_sent BIGINT, net_received BIGINT) TAGS (host VARCHAR(64))"
)

// run samples until ctx ends. A sample that can't be taken or stored is left
// out: the count is of those that were.
func (m *machine) run(ctx context.Context, host string) {
	for at := range loop.Every(ctx, sampleEvery) {
		values, ok := sample(ctx)
		if !ok {
			continue
		}
		statement := fmt.Sprintf("INSERT INTO demo.this_machine USING demo.machine TAGS ('%s') VALUES (%d, %s)", host, at.UnixMilli(), values)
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
