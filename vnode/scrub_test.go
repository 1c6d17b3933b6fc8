package vnode

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func noThrottle(context.Context, uint64, int) error { return nil }

// closedReplica creates a replica with several blocks and closes it. It returns the configuration
// and the path of the only row file.
func closedReplica(t testing.TB) (cfg Config, path string) {
	t.Helper()
	cfg = testConfig(t.TempDir())
	l := &testLog{}
	v, err := Open(cfg, 0, l, func() time.Time { return testNow }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	l.Replica = v
	lead(t, v)
	write(t, v, op.CreateTable{Name: "x", Columns: tableColumns(sensorColumns...)})
	for i := range 20 {
		rows := testrows.Noisy(300)
		for j := range rows.Timestamps {
			rows.Timestamps[j] += int64(i) * 1_000_000
		}
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: "x", Rows: rows}}})
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(cfg.Dir, "*", "*.rows"))
	if err != nil || len(files) != 1 {
		t.Fatalf("files %v, %v: want one", files, err)
	}
	return cfg, files[0]
}

func modifyFile(t testing.TB, path string, how func(content []byte) []byte) {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, how(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Open returns fault.ErrDamaged if the records file is damaged and has no mirror.
func TestOpenDamaged(t *testing.T) {
	cfg, path := closedReplica(t)
	path = filepath.Join(filepath.Dir(path), "00000002.records")
	content, err := os.ReadFile(path)
	must(t, err)
	must(t, os.Remove(path+".mirror"))
	whole := len(content)
	flip := func(at int) func([]byte) []byte {
		return func(b []byte) []byte { b[at] ^= 0x10; return b }
	}
	for name, damage := range map[string]func([]byte) []byte{
		"empty":                func([]byte) []byte { return nil },
		"three bytes":          func(b []byte) []byte { return b[:3] },
		"cut off in a block":   func(b []byte) []byte { return b[:whole/2] },
		"last byte missing":    func(b []byte) []byte { return b[:whole-1] },
		"zeros":                func(b []byte) []byte { return make([]byte, len(b)) },
		"zeros at the end":     func(b []byte) []byte { clear(b[whole-40:]); return b },
		"its length changed":   flip(whole - 1),
		"its checksum changed": flip(whole - 6),
		"its index changed":    flip(whole - 100),
	} {
		modifyFile(t, path, func([]byte) []byte { return damage(append([]byte(nil), content...)) })
		v, err := Open(cfg, 0, nil, time.Now, slog.New(slog.DiscardHandler))
		if !errors.Is(err, fault.ErrDamaged) {
			t.Errorf("%s: got %v, want ErrDamaged", name, err)
		}
		if err == nil {
			v.Close()
		}
	}
	modifyFile(t, path, func([]byte) []byte { return content })
	if rows := mustDigest(t, openTest(t, cfg, nil)).Rows; rows != 20*300 {
		t.Errorf("got %d rows", rows)
	}
}

// A scrub reads every byte once and continues after it finds damage. Damaged manifests and records
// are rewritten. (FuzzFile in package store changes each byte of a file.)
func TestScrub(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		v := p.b
		flushAndCompact(p, v)
		find := func(pattern string) []string {
			paths, err := filepath.Glob(filepath.Join(v.current.Load().dir, pattern))
			must(p, err)
			return paths
		}
		var size, read int
		for _, path := range find("*") {
			if filepath.Base(path) == "store.columns" { // checked when it is read, and rebuilt from the rows
				continue
			}
			if filepath.Ext(path) == ".mirror" { // compared with its file without a pause
				continue
			}
			modifyFile(p, path, func(b []byte) []byte { size += len(b); return b })
		}
		err := v.Scrub(p.Context(), 0, func(_ context.Context, _ uint64, bytes int) error { read += bytes; return nil })
		if err != nil || read != size || v.Damage().Problem != "" {
			p.Fatalf("undamaged store: %d of %d bytes read, %v, %+v", read, size, err, v.Damage())
		}
		for _, pattern := range []string{"*.rows", "*.records", "*.manifest"} {
			for _, path := range find(pattern) {
				modifyFile(p, path, flipAt(-10))
			}
			must(p, v.Scrub(p.Context(), 0, noThrottle))
			wantHealthy(p, v, p.a)
		}
		if must(p, v.Close()); v.cfg.Disk.Repaired() != 4 || len(find("*.damaged")) > 0 {
			p.Errorf("%d files were repaired, want 4; left: %v", v.cfg.Disk.Repaired(), find("*"))
		}
		wantSame(p, openTest(p, v.cfg, nil), p.a)
	})
}

// A scrub releases a file that a concurrent compaction has made obsolete.
func TestScrubPinsNoDiskSpace(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		write(p, p.a, op.Trash{Stable: true, Name: "st"})
		read := 0
		must(p, p.a.Scrub(p.Context(), 0, func(_ context.Context, _ uint64, bytes int) error {
			if flushAndCompact(p, p.a); len(rowFiles(p, p.a)) > 0 {
				p.Error("the obsolete file was not removed")
			}
			read += bytes
			return nil
		}))
		if read > 100_000 {
			p.Errorf("the scrub continued to read the obsolete file: %d bytes", read)
		}
	})
}

// A scrub that is canceled, or whose replica is closed, returns that cause and not fault.ErrDamaged.
func TestScrubCancellation(t *testing.T) {
	cfg, _ := closedReplica(t)
	v := openTest(t, cfg, nil)
	ctx, cancel := context.WithCancel(t.Context())
	err := v.Scrub(ctx, 0, func(ctx context.Context, _ uint64, _ int) error { cancel(); return ctx.Err() })
	if !errors.Is(err, context.Canceled) || errors.Is(err, fault.ErrDamaged) {
		t.Errorf("cancelled: got %v", err)
	}
	var closing sync.WaitGroup
	defer closing.Wait()
	err = v.Scrub(t.Context(), 0, func(ctx context.Context, _ uint64, _ int) error {
		closing.Go(func() { _ = v.Close() }) // the test's clean-up closes it again
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, fault.ErrClosed) {
		t.Errorf("closed: got %v", err)
	}
}

// A file that is compacted while a scrub reads it is not reported as damaged.
func TestScrubConcurrentWithCompaction(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "x", Columns: tableColumns(sensorColumns...)})
	done := make(chan struct{})
	var scrubbing sync.WaitGroup
	scrubs := 0
	scrubbing.Go(func() {
		for ; ; scrubs++ {
			select {
			case <-done:
				return
			default:
			}
			if err := v.Scrub(t.Context(), 0, noThrottle); err != nil || v.Damage().Problem != "" || v.cfg.Disk.Repaired() > 0 {
				t.Errorf("scrub %d: %v, %+v", scrubs, err, v.Damage())
				return
			}
		}
	})
	for i := range sample.Size(40, 13) {
		var tables []op.TableRows
		for range 10 {
			tables = append(tables, op.TableRows{Table: "x", Rows: testrows.Noisy(2000 + i)})
		}
		write(t, v, op.Insert{Tables: tables})
		flushAndCompact(t, v)
	}
	close(done)
	scrubbing.Wait()
	if scrubs == 0 {
		t.Error("no scrub has completed")
	}
}
