package hosttest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// A backup client that stops reading must not block a replica from closing, for example
// for a DROP DATABASE.
func TestStalledBackupDoesNotBlockClose(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s, e := newService(t, 1)
		from, to := io.Pipe()
		ended := make(chan error, 1)
		go func() {
			ended <- e.Backup(t.Context(), access.Session{User: "root"}, 2, format.Known{}, to, func() { _ = to.CloseWithError(io.ErrClosedPipe) })
		}()
		if _, err := from.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			s.Hosts[0].Stop()
		}()
		select {
		case <-closed:
		case <-time.After(wait.Limit):
			t.Error("Close is blocked by a client that does not read")
			_ = from.Close() // otherwise the test's cleanup would block too
			<-closed
		}
		if err := <-ended; err == nil {
			t.Error("Backup succeeded although its output was not read")
		}
	})
}

// ALTER DATABASE and pipes can lower REPLICA below QUORUM, which CREATE DATABASE refuses.
func TestOptionsOfABackupAfterReplicaWasLowered(t *testing.T) {
	t.Parallel()
	o := meta.DefaultOptions()
	o.Others = []meta.Option{{Name: "quorum", Value: "2"}}
	if _, err := sql.Parse("CREATE DATABASE d " + meta.OptionsText(o)); err != nil {
		t.Error(err)
	}
}

// leaderHost leads the vgroups 2 and 3 of the database d.
type leaderHost struct {
	*testhost.Cluster
	vnodes  map[id.Group]*vnode.Vnode
	service *backup.Service
}

// newService returns a host and its service. The super table st has a child in each vgroup, with so many rows.
func newService(t testing.TB, rows int) (*leaderHost, *backup.Service) {
	t.Helper()
	h := &leaderHost{Cluster: testhost.Start(t), vnodes: map[id.Group]*vnode.Vnode{}}
	h.service = h.Services(0).Backups
	h.Exec("CREATE DATABASE d VGROUPS 2 KEEP 36500d", "CREATE STABLE d.st (ts TIMESTAMP, v BIGINT, s VARCHAR(20)) TAGS (site INT)") // KEEP includes vtest.Now
	for g, table := range map[id.Group]string{2: "t", 3: "w"} {
		h.vnodes[g], _ = h.Services(0).Cluster.Vnode(g)
		if rows == 0 {
			continue
		}
		var values strings.Builder
		for n := range rows {
			fmt.Fprintf(&values, "(NOW + %da, %[1]d, 'text')", n)
		}
		h.Exec("INSERT INTO d." + table + " USING d.st TAGS (NULL) VALUES " + values.String())
	}
	return h, h.service
}

func TestBackupHasBlocks(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, s := newService(t, 1000)
		var out bytes.Buffer
		err := s.Backup(t.Context(), access.Session{User: "root"}, 2, format.Known{}, &out, func() {})
		hasBlocks := false
		for r := format.NewReader(&out); err == nil; {
			var f format.Frame
			f, err = r.Next()
			hasBlocks = hasBlocks || f.Kind == format.KindBlocks
		}
		if !errors.Is(err, io.EOF) || !hasBlocks {
			t.Errorf("has blocks: %t; %v", hasBlocks, err)
		}
	})
}

// backedUpVersions backs up vgroup 2, and returns a line for each row with its version. It passes the
// frames through the conversion that a partial restore uses.
func backedUpVersions(t *testing.T, h *leaderHost) (lines []string) {
	t.Helper()
	var out bytes.Buffer
	vtest.Must(t, h.service.Backup(t.Context(), access.Session{User: "root"}, 2, format.Known{}, &out, func() {}))
	for r := format.NewReader(&out); ; {
		f, err := r.Next()
		if errors.Is(err, io.EOF) {
			return slices.Sorted(slices.Values(lines))
		}
		vtest.Must(t, err)
		if !f.Kind.HasTables() {
			continue
		}
		tables, err := f.Tables(&block.Decoder{})
		vtest.Must(t, err)
		f, err = format.Pack(tables)
		vtest.Must(t, err)
		tables, err = f.Tables(nil)
		vtest.Must(t, err)
		for _, table := range tables {
			for row, ts := range table.Rows.Timestamps {
				lines = append(lines, fmt.Sprint(table.Name, ts, table.HLCTimes[row], table.Origins[row]))
			}
		}
	}
}

// wantStoredVersions checks that a backup has the rows and versions of vgroup 2.
func wantStoredVersions(t *testing.T, h *leaderHost) {
	t.Helper()
	view := vtest.LiveView(t, h.vnodes[2]).OpenAll()
	defer view.Close()
	tables, err := catalog.Load(view.Records)
	vtest.Must(t, err)
	r := scan.NewReader(view)
	defer r.Close()
	var want []string
	for _, table := range tables.All() {
		vtest.Must(t, r.ReadRows(t.Context(), table, block.Range{}.OrAllTime(), func(run scan.RowRun) error {
			for row := run.Lo; row < run.Hi; row++ {
				v := run.Cursor.Version(row)
				want = append(want, fmt.Sprint(table.Name, run.Cursor.Values.Timestamps[row], v.HLCTime, v.Origin))
			}
			return nil
		}))
	}
	slices.Sort(want)
	if got := backedUpVersions(t, h); !slices.Equal(got, want) {
		t.Errorf("the %d saved rows differ from the %d stored ones", len(got), len(want))
	}
}

func TestBackupSavesRowVersions(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := newService(t, 1)
		v, c := h.vnodes[2], vtest.IntColumn("v")
		insert := func(table string, first, rows int) {
			const step = 10_000 // a day has a whole block, and parts of others
			values := vtest.Repeated(c, col.Value{Int: 1}, rows, int64(first-20_000)*step, step)
			vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: table, Rows: values}}})
		}
		for table, rowsPerWrite := range map[string]int{"few": 10_000, "many": 250} {
			vtest.Write(t, v, op.CreateTable{Name: table, Columns: []col.Column{{Name: "ts", Type: col.TypeTimestamp}, c}})
			for first := 0; first < 20_000; first += rowsPerWrite {
				insert(table, first, rowsPerWrite)
			}
		}
		vtest.FlushAndCompact(t, v)
		wantStoredVersions(t, h)
		insert("many", 9000, 100) // they are merged with a stored block
		wantStoredVersions(t, h)
	})
}

// A Writer does not divide the rows that it gets, so each batch of an export must fit into a frame.
func TestLargestRowsFitIntoFrames(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := newService(t, 1)
		v, rng := h.vnodes[2], rand.New(rand.NewPCG(1, 2))
		const texts, textBytes = 8, catalog.MaxRowTextBytes / 8
		for table, numbers := range map[string]int{"narrow": 0, "wide": 20_000} {
			columns := []col.Column{{Name: "ts", Type: col.TypeTimestamp}, {Name: "b", Type: col.TypeBlob, Length: 4 << 20}}
			for i := range texts + numbers {
				c := col.Column{Name: fmt.Sprintf("c%036d", i), Type: col.TypeBigInt}
				if i < texts {
					c.Type, c.Length = col.TypeVarchar, textBytes
				}
				columns = append(columns, c)
			}
			vtest.Write(t, v, op.CreateStable{Name: table, Columns: columns, Tags: []col.Column{vtest.IntColumn("site")}})
			using := &op.Using{Stable: table, Tags: vtest.Ints(1)}
			for i := range int64(17) {
				rows := col.NewRows(columns[1:], 1)
				rows.Timestamps = append(rows.Timestamps, vtest.Now.UnixMilli()+i)
				rows.Columns[0].AppendNull() // the only value of a BLOB
				for j := range texts {
					rows.Columns[1+j].AppendText(strings.Repeat("x", textBytes))
				}
				for j := range numbers {
					rows.Columns[1+texts+j].Ints = []int64{int64(rng.Uint64())}
				}
				vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: table + "1", Using: using, Rows: rows}}})
			}
		}
		wantStoredVersions(t, h)
	})
}
