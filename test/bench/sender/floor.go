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
	floorRecord = 128
	floorBytes  = 16 << 20
)

// Floor measures what no answer can beat: a small record is written into a file that is there
// already, and synced, as the log does it. It does so for length, with a rest after each sync,
// and returns the times, the shortest first.
func Floor(ctx context.Context, dir string, length, rest time.Duration) ([]time.Duration, error) {
	f, err := os.Create(filepath.Join(dir, "floor"))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if _, err := f.Write(make([]byte, floorBytes)); err != nil {
		return nil, err
	}
	if err := f.Sync(); err != nil {
		return nil, err
	}
	record := bytes.Repeat([]byte{1}, floorRecord)
	var times []time.Duration
	for at, end := int64(0), time.Now().Add(length); time.Now().Before(end) && ctx.Err() == nil; at = (at + floorRecord) % floorBytes {
		start := time.Now()
		if _, err := f.WriteAt(record, at); err != nil {
			return nil, err
		}
		if err := syscall.Fdatasync(int(f.Fd())); err != nil {
			return nil, err
		}
		times = append(times, time.Since(start))
		time.Sleep(rest)
	}
	slices.Sort(times)
	return times, ctx.Err()
}
