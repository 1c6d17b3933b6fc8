// Package reread repeats the reads of a program's start that fail with an I/O error.
//
// A disk reports a bad sector in the same way as a loose cable, or a storage path that is still coming up
// after a power cut. Only time distinguishes them. The programs give up what is damaged, which cannot be
// undone, so they first give the disk that time.
package reread

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

const (
	// limit is the time that one start spends on failed reads. It is the default timeout of a SCSI command in Linux.
	limit = 30 * time.Second
	// interval is the pause between two attempts.
	interval = time.Second
	// maxFileBytes limits how much AwaitFiles reads of a file, because the operator may have put a large one there.
	maxFileBytes = 16 << 20
)

// A Retrier repeats the failed reads of one start, for 30 s in total. It is not safe for concurrent use.
// A nil Retrier repeats nothing.
type Retrier struct {
	Log *slog.Logger
	// Status, if not nil, receives a line for the service manager after each failed attempt. It must not
	// notify the watchdog: that starts its timer, and one attempt at a bad sector can take longer.
	Status func(line string)

	spent time.Duration
}

// Do calls read until it returns anything but an I/O error, or the time is spent. It returns the last
// result of read, or the error of ctx if that ends first.
func (r *Retrier) Do(ctx context.Context, read func() error) error {
	for attempt := 1; ; attempt++ {
		began := time.Now()
		err := read()
		switch {
		case r == nil:
			return err
		case err == nil && attempt > 1:
			r.Log.Info("disk is readable again", "attempts", attempt)
			return nil
		case !checkfile.IsUnreadable(err):
			return err
		case r.spent >= limit:
			r.Log.Error("disk read still fails; treating the data as damaged", "err", err)
			return err
		case attempt == 1:
			r.Log.Warn("disk read failed; trying again before treating the data as damaged", "limit", limit, "err", err)
		}

		if r.Status != nil {
			r.Status("a disk read has failed; trying again for up to " + limit.String() + ": " + err.Error())
		}
		if err := loop.Pause(ctx, interval); err != nil {
			return err
		}
		r.spent += time.Since(began)
	}
}

// AwaitFiles waits like Do until the files directly in dir are readable. It is for the files without which
// a program starts all the same, and which it then overwrites. Its only error is that of ctx.
func (r *Retrier) AwaitFiles(ctx context.Context, dir string) error {
	_ = r.Do(ctx, func() error { // the reader of each file handles an error that lasts
		entries, err := os.ReadDir(dir)
		for _, e := range entries {
			err = errors.Join(err, readFile(filepath.Join(dir, e.Name())))
		}
		return err
	})
	return ctx.Err()
}

// readFile reads the beginning of a regular file, and ignores any other kind.
func readFile(path string) error {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return err
	}

	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(io.Discard, io.LimitReader(f, maxFileBytes))
	return err
}

// OpenWAL calls open, which must pass its options to wal.Open. It lets the WAL treat unreadable
// bytes as damaged only when the time of r is spent.
func OpenWAL[T any](ctx context.Context, r *Retrier, options wal.Options, open func(wal.Options) (T, error)) (opened T, _ error) {
	strict := options
	strict.StrictReads = true
	err := r.Do(ctx, func() (err error) {
		opened, err = open(strict)
		return err
	})
	if checkfile.IsUnreadable(err) {
		return open(options)
	}
	return opened, err
}
