package backups

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// fakeHost serves backups of the databases db1 to db3. dbN has vgroup N.
type fakeHost struct {
	address  string
	disk     atomic.Pointer[backup.Disk]
	days     atomic.Pointer[[]backup.Day]        // of vgroup 1; the others are empty
	known    atomic.Int32                        // days that the last request for vgroup 1 left out
	recorded atomic.Value                        // the last list of completely saved databases
	options  atomic.Pointer[string]              // of db1
	created  atomic.Value                        // the last CREATE DATABASE that succeeded; that of db2 fails
	restored [backup.KindBlocks + 1]atomic.Int32 // frames by kind
	down     [4]atomic.Bool                      // by vgroup
	requests [4]atomic.Int32                     // by vgroup

	onRestore func(tables, rows uint64) // if not nil, it is called for each frame
}

func newFakeHost(t *testing.T) *fakeHost { return newFakeHostOf(t, 7) }

func newFakeHostOf(t *testing.T, cluster id.Cluster) *fakeHost {
	h, mux := &fakeHost{}, http.NewServeMux()
	var shards []backup.Shard
	for g := 1; g <= 3; g++ {
		s := backup.Shard{Database: fmt.Sprint("db", g), Group: id.Group(g), Cluster: cluster}
		shards = append(shards, s)
		mux.HandleFunc(fmt.Sprint("/api/v1/backup/", g), func(w http.ResponseWriter, r *http.Request) {
			if h.requests[g].Add(1); h.down[g].Load() {
				fmt.Fprintf(w, `{"code":%d,"desc":"no leader"}`, client.CodeNotLeader)
				return
			}
			w.Header().Set("Content-Type", "application/octet-stream")
			body, _ := io.ReadAll(r.Body)
			known, _ := backup.DecodeKnown(body)
			var days []backup.Day
			if list := h.days.Load(); g == 1 && list != nil {
				days = *list
				h.known.Store(int32(len(known.Digests)))
			}
			if options := h.options.Load(); g == 1 && options != nil {
				s.Options = *options
			}
			var resp bytes.Buffer
			writeDays(&resp, s, days, known.Digests)
			w.Write(resp.Bytes())
		})
	}
	mux.HandleFunc("/api/v1/backup", func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(map[string]any{"code": 0, "shards": shards, "disk": h.disk.Load()})
	})
	mux.HandleFunc("/api/v1/backup/done", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		h.recorded.Store(string(body))
		fmt.Fprint(w, `{"code":0}`)
	})
	mux.HandleFunc("/api/v1/restore/", func(w http.ResponseWriter, r *http.Request) {
		f, _ := backup.ReadFrame(r.Body)
		tables, rows, _ := f.Counts()
		if h.onRestore != nil {
			h.onRestore(tables, rows)
		}
		h.restored[f.Kind].Add(1)
		fmt.Fprintf(w, `{"code":0,"rows":%d}`, rows)
	})
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if bytes.HasPrefix(body, []byte("CREATE DATABASE db2")) {
			fmt.Fprint(w, `{"code":897,"desc":"too many vgroups"}`)
			return
		}
		data := "[]"
		if bytes.HasPrefix(body, []byte("CREATE")) {
			h.created.Store(string(body))
			data = "[[0]]"
		}
		fmt.Fprintf(w, `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":%s,"rows":%d}`, data, strings.Count(data, "0"))
	})
	server := bubble.NewServer(t, mux)
	h.address = server.Listener.Addr().String()
	return h
}

// tool returns a Tool whose endpoints are h and a host that is down.
func (h *fakeHost) tool(t *testing.T) *Tool {
	config := client.DefaultConfig()
	config.EndPoints = []string{h.address, "127.0.0.1:1"}
	if h.down[2].Load() {
		config.Timeout = 3 * time.Second // the backup retries for this long
	}
	config.Dial = network.ClientDial()
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return New(c, tempFile(t))
}

func tempFile(t *testing.T) *os.File {
	f, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

// wantMissing checks that err lists exactly these databases as missing.
func wantMissing(t *testing.T, err error, databases ...string) {
	t.Helper()
	if !errors.Is(err, errIncomplete) {
		t.Fatalf("got %v, want an incomplete backup", err)
	}
	for _, db := range []string{"db1", "db2", "db3"} {
		if strings.Contains(err.Error(), db+", vgroup") != slices.Contains(databases, db) {
			t.Errorf("got %v, want missing vgroups in %v", err, databases)
		}
	}
}

func TestUnreadableVgroupsAreSkipped(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, dir := newFakeHost(t), t.TempDir()
		h.down[1].Store(true)
		h.down[2].Store(true)
		tool := h.tool(t)
		wantMissing(t, tool.Save(t.Context(), nil, dir), "db1", "db2")
		if out, err := os.ReadFile(tool.progressOut.Name()); err != nil || !bytes.Contains(out, []byte("db1, vgroup 1: waiting")) {
			t.Errorf("the wait was not reported: %v\n%s", err, out)
		}
		if first, second := h.requests[1].Load(), h.requests[2].Load(); first < 2 || second != 1 {
			t.Errorf("the vgroups were requested %d and %d times, want retries of the first only", first, second)
		}
		wantMissing(t, h.tool(t).Verify(dir), "db1", "db2")
		if noted := h.recorded.Load(); noted != "db3" {
			t.Errorf("the cluster recorded a backup of %q, want db3", noted)
		}

		stream := tempFile(t)
		wantMissing(t, h.tool(t).Stream(t.Context(), nil, stream), "db1", "db2")
		wantMissing(t, h.tool(t).Verify(stream.Name()), "db1", "db2")

		h.down[3].Store(true)
		dir = t.TempDir()
		if err := h.tool(t).Save(t.Context(), nil, dir); err == nil || at(t, dir).join(manifestName).exists() {
			t.Errorf("a backup of nothing was finished: %v", err)
		}
	})
}

func TestIncompleteBackupsDoNotPushOutCompleteOnes(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, dir := newFakeHost(t), t.TempDir()
		// C is a complete backup, i an incomplete one. The last letter is the new backup.
		for _, want := range []string{"C", "CC", "CCi", "CCii", "CCii", "CiC", "CC"} {
			down := strings.HasSuffix(want, "i")
			h.down[2].Store(down)
			if err := h.tool(t).SaveNext(t.Context(), nil, dir, 2); down != (err != nil) {
				t.Fatalf("want series %s: %v", want, err)
			}
			paths, _ := series(at(t, dir))
			got := ""
			for _, path := range paths {
				got += map[bool]string{true: "C", false: "i"}[h.tool(t).Verify(path.String()) == nil]
			}
			if got != want {
				t.Fatalf("the series is %s, want %s", got, want)
			}
		}
	})
}

func TestSeriesIgnoresTheClock(t *testing.T) {
	t.Parallel()
	tool, dir := newFakeHost(t).tool(t), t.TempDir()
	future := filepath.Join(dir, "999999-2999-01-01T000000Z")
	if err := tool.Save(t.Context(), nil, future); err != nil {
		t.Fatal(err)
	}
	for _, want := range [][]int{{999999, 1000000}, {1000000, 1000001}} {
		if err := tool.SaveNext(t.Context(), nil, dir, 2); err != nil {
			t.Fatal(err)
		}
		paths, _ := series(at(t, dir))
		if len(paths) != 2 || sequence(paths[0]) != want[0] || sequence(paths[1]) != want[1] {
			t.Fatalf("the series is %v, want the numbers %v", paths, want)
		}
	}
}

func TestBackupLeavesSpaceOnDataDisk(t *testing.T) {
	t.Parallel()
	h, dir, dataDir := newFakeHost(t), t.TempDir(), t.TempDir()
	h.disk.Store(&backup.Disk{DataDir: dataDir, ReserveBytes: 1 << 60})
	for _, err := range []error{h.tool(t).Save(t.Context(), nil, dir), h.tool(t).Stream(t.Context(), nil, tempFile(t))} {
		if err == nil || errors.Is(err, errIncomplete) || !strings.Contains(err.Error(), dataDir) {
			t.Errorf("got %v, want a refusal that names the data directory", err)
		}
	}
	for _, disk := range []backup.Disk{{DataDir: dataDir, ReserveBytes: 1}, {DataDir: "/dev", ReserveBytes: 1 << 60}} {
		h.disk.Store(&disk)
		if err := h.tool(t).Save(t.Context(), nil, t.TempDir()); err != nil {
			t.Errorf("with %+v: %v", disk, err)
		}
	}
}

func TestRestoreContinuesAfterADatabaseThatCannotBeCreated(t *testing.T) {
	t.Parallel()
	h, dir, options := newFakeHost(t), t.TempDir(), "DURATION -7m"
	h.options.Store(&options)
	if err := h.tool(t).Save(t.Context(), nil, dir); err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(h.tool(t).Restore(t.Context(), dir, Selection{}))
	if !strings.Contains(got, "options of database db1") || !strings.Contains(got, "too many vgroups") {
		t.Errorf("got %s, want the errors of db1 and db2", got)
	}
	if created := fmt.Sprint(h.created.Load()); !strings.Contains(created, "db3") {
		t.Errorf("created: got %s, want db3", created)
	}
}

func TestSalvagedRowsHaveNoTableCount(t *testing.T) {
	if got := rowsOfTables(3, 0); got != "3 rows" {
		t.Errorf("got %q, want 3 rows", got)
	}
}
