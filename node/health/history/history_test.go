package history

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// newRecorder returns the Recorder of a single host that uses this many bytes of its disk.
func newRecorder(dataDir string, used uint64) *Recorder {
	return New(Config{
		DataDir: dataDir, Now: time.Now, Log: slog.New(slog.DiscardHandler),
		Gauges: func() Sample { return Sample{UsedBytes: used} },
		Hosts:  func() (id.Host, map[id.Host]id.UUID) { return 1, nil },
	})
}

func runFor(t *testing.T, r *Recorder, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d+interval/2)
	defer cancel()
	must(t, r.Run(ctx))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

func expectShape(t *testing.T, r *Recorder, metric string, dnode uint32, want string) {
	t.Helper()
	if got := shapeOf(r.Query(time.Hour, time.Time{}), metric, dnode); got != want {
		t.Errorf("%s of dnode %d is %q, want %q", metric, dnode, got, want)
	}
}

func TestHistoryOutlivesBothHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		other := newRecorder("", 7)
		other.ObserveWrite(40, time.Millisecond)
		other.ObserveWrite(10, 3*time.Millisecond)
		other.sample(interval)
		freezes := time.Now().Add(time.Minute)
		r := newRecorder(dir, 1)
		r.config.Hosts = func() (id.Host, map[id.Host]id.UUID) { return 1, map[id.Host]id.UUID{2: {2}, 3: {3}} }
		r.config.Call = func(ctx context.Context, to id.UUID, _ string, _ []byte) ([]byte, error) {
			if to[0] == 3 { // a response without the newer fields
				return []byte(`{"rows_per_second":5,"writes":0,"mean_write_ns":0,"longest_write_ns":0,"used_bytes":8,"lag_entries":99}`), nil
			}
			if time.Now().After(freezes) {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			_, serve := Method.Serve(other.Serve)
			return serve(ctx, to, nil)
		}
		r.SetAlarms([]alarm.Alarm{{Finding: alarm.Finding{Code: alarm.DiskFull}, Since: time.Now()}}) // before the files are read
		runFor(t, r, 2*time.Minute)

		r = newRecorder(dir, 2)
		runFor(t, r, time.Minute)
		expectShape(t, r, "used_bytes", 1, "1 - 2")
		expectShape(t, r, "rows_per_second", 2, "10 -")
		expectShape(t, r, "write_seconds", 2, "0.003 -")
		expectShape(t, r, "used_bytes", 3, "8 -")
		expectShape(t, r, "memory_bytes", 3, "-")
		if alarms := r.Query(time.Hour, time.Time{}).Alarms; len(alarms) != 1 || alarms[0].State != "interrupted" {
			t.Errorf("got the alarms %+v, want one that was interrupted", alarms)
		}
	})
}

func TestUnusableFileIsWrittenLater(t *testing.T) {
	for name, target := range map[string]string{"full disk": "/dev/full", "cannot be opened": "5s"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				runFor(t, newRecorder(dir, 1), time.Minute)

				r, path := newRecorder(dir, 2), filepath.Join(dir, "history", "5s")
				go func() {
					if name == "full disk" {
						time.Sleep(time.Second) // until the files are read
					}
					must(t, os.Rename(path, path+".kept"))
					must(t, os.Symlink(target, path))
					time.Sleep(2*time.Minute + time.Second)
					must(t, os.Rename(path+".kept", path))
				}()
				synctest.Wait()
				runFor(t, r, 3*time.Minute)
				expectShape(t, r, "used_bytes", 1, "1 - 2")

				r = newRecorder(dir, 3)
				runFor(t, r, time.Minute)
				expectShape(t, r, "used_bytes", 1, "1 - 2 - 3")
				if n := len(r.mu.store.points[0].records); n != int(5*time.Minute/interval) {
					t.Errorf("five minutes have %d samples", n)
				}
			})
		})
	}
}

// Opening a FIFO blocks like a hung disk.
func TestHungDiskStallsNothing(t *testing.T) {
	r := newRecorder(t.TempDir(), 1)
	path := filepath.Join(r.dir, alarmsFile)
	must(t, os.Mkdir(r.dir, 0o700))
	must(t, syscall.Mkfifo(path, 0o600))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	must(t, r.Run(ctx))
	r.SetAlarms(nil)
	r.add(r.now(), []hostStats{r.sample(interval).stats(1)})
	expectShape(t, r, "used_bytes", 1, "1")
}

// No response of another host may make the history impossible to send.
func FuzzFetch(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"rows_per_second":1e999,"writes":-1}`))
	f.Add([]byte(`{"rows_per_second":1e300,"cpu_percent":-1,"writes":9223372036854775807}`))
	f.Fuzz(func(t *testing.T, response []byte) {
		r := newRecorder("", 0)
		r.config.Call = func(context.Context, id.UUID, string, []byte) ([]byte, error) { return response, nil }
		for range 2 {
			r.add(r.now(), r.fetch(t.Context(), map[id.Host]id.UUID{2: {}}))
		}
		if _, err := json.Marshal(r.Query(Span, time.Time{})); err != nil {
			t.Fatal(err)
		}
	})
}
