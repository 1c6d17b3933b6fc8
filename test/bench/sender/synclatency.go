package sender

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

const (
	syncRecordBytes = 128
	syncFileBytes   = 16 << 20
)

// SyncLatencies measures the lower bound for the latency of a write. Like the WAL, it writes a small
// record into a preallocated file and syncs it. It repeats that for length, sleeps for pause after
// each sync, and returns the latencies in ascending order.
func SyncLatencies(ctx context.Context, dir string, length, pause time.Duration) ([]time.Duration, error) {
	f, err := os.Create(filepath.Join(dir, "floor"))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if _, err := f.Write(make([]byte, syncFileBytes)); err != nil {
		return nil, err
	}
	if err := f.Sync(); err != nil {
		return nil, err
	}
	record := bytes.Repeat([]byte{1}, syncRecordBytes)
	var times []time.Duration
	for at, end := int64(0), time.Now().Add(length); time.Now().Before(end) && ctx.Err() == nil; at = (at + syncRecordBytes) % syncFileBytes {
		start := time.Now()
		if _, err := f.WriteAt(record, at); err != nil {
			return nil, err
		}
		if err := syscall.Fdatasync(int(f.Fd())); err != nil {
			return nil, err
		}
		times = append(times, time.Since(start))
		time.Sleep(pause)
	}
	slices.Sort(times)
	return times, ctx.Err()
}
