package reread

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

func newRetrier() *Retrier { return &Retrier{Log: slog.New(slog.DiscardHandler)} }

// failFor returns a read that fails with err for d.
func failFor(d time.Duration, err error) func() error {
	end := time.Now().Add(d)
	return func() error {
		if time.Now().Before(end) {
			return &fs.PathError{Op: "read", Path: "file", Err: err}
		}
		return nil
	}
}

func TestDo(t *testing.T) {
	for name, c := range map[string]struct {
		err, want    error
		lasts, takes time.Duration
	}{
		"within the limit": {syscall.EIO, nil, 30 * time.Second, 30 * time.Second},
		"beyond the limit": {syscall.EIO, syscall.EIO, 31 * time.Second, 30 * time.Second},
		"another error":    {syscall.EACCES, syscall.EACCES, time.Second, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := newRetrier().Do(t.Context(), failFor(c.lasts, c.err))
			if took := time.Since(began); !errors.Is(err, c.want) || took != c.takes {
				t.Errorf("%s: got %v after %v, want %v after %v", name, err, took, c.want, c.takes)
			}
		})
	}
}

// A start with many bad files takes no longer than one with a single one, and a long replay uses none of the time.
func TestReadsShareTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, status := newRetrier(), ""
		r.Status = func(line string) { status = line }
		if err := r.Do(t.Context(), failFor(20*time.Second, syscall.EIO)); err != nil || !strings.Contains(status, "read file") {
			t.Fatalf("got %v and the status %q", err, status)
		}

		time.Sleep(time.Hour)
		began := time.Now()
		if err := r.Do(t.Context(), failFor(time.Hour, syscall.EIO)); err == nil || time.Since(began) != 10*time.Second {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}

// Reading the start of /proc/self/mem fails with EIO.
func TestAwaitFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.Symlink("/proc/self/mem", path); err != nil {
		t.Fatal(err)
	}
	if _, err := os.ReadFile(path); !checkfile.IsUnreadable(err) {
		t.Skip("this system has no file that fails with EIO: ", err)
	}

	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		time.AfterFunc(4500*time.Millisecond, func() { os.Remove(path) })
		if err := newRetrier().AwaitFiles(t.Context(), filepath.Dir(path)); err != nil || time.Since(began) != 5*time.Second {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}

func TestOpenWAL(t *testing.T) {
	options := wal.Options{SegmentBytes: 32 << 10}
	intact := waltest.NewDisk(1)
	l, err := wal.Open(intact, options)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(l.Append([]wal.Op{{Group: 2, Meta: []byte("vote")}}), l.Close()); err != nil {
		t.Fatal(err)
	}
	files, _ := intact.List()

	// open reads a disk on which the start of each segment fails for d.
	open := func(ctx context.Context, d time.Duration) (*wal.Log, error) {
		read := failFor(d, syscall.EIO)
		return OpenWAL(ctx, newRetrier(), options, func(options wal.Options) (*wal.Log, error) {
			disk := intact.Clone(1)
			for _, f := range files {
				if read() != nil {
					disk.MakeUnreadable(f.Name, 0)
				}
			}
			return wal.Open(disk, options)
		})
	}

	synctest.Test(t, func(t *testing.T) {
		if l, err := open(t.Context(), 30*time.Second); err != nil || len(l.Groups()) != 1 {
			t.Errorf("a passing error: %v", err)
		}
		if _, err := open(t.Context(), time.Hour); !errors.As(err, new(*wal.DamageError)) {
			t.Errorf("a lasting error: got %v, want damage", err)
		}

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(8*time.Second, cancel)
		if _, err := open(ctx, time.Hour); !errors.Is(err, context.Canceled) || errors.As(err, new(*wal.DamageError)) {
			t.Errorf("a stop during the error: got %v, want no damage", err)
		}
	})
}
