package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// A backup client that stops reading must not block a replica from closing, for example
// for a DROP DATABASE.
func TestStalledBackupDoesNotBlockClose(t *testing.T) {
	s, e := newService(t, 1)
	from, to := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		ended <- e.Backup(t.Context(), access.Session{User: "root"}, 2, format.Known{}, to, func() { _ = to.CloseWithError(io.ErrClosedPipe) })
	}()
	if _, err := from.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	closed := make(chan error, 1)
	go func() { closed <- s.vnodes[2].Close() }()
	select {
	case err := <-closed:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(10 * time.Second):
		t.Error("Close is blocked by a client that does not read")
		_ = from.Close() // otherwise the test's cleanup would block too
		<-closed
	}
	if err := <-ended; err == nil {
		t.Error("Backup succeeded although its output was not read")
	}
}

// A reader times out on a silent host, so an export must send data while it scans for its days.
func TestSlowExportSendsKeepalive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newService(t, 1)
		var sent bytes.Buffer
		w, err := format.NewWriter(&sent, format.Shard{})
		if err != nil {
			t.Fatal(err)
		}
		sent.Reset()
		x := &exporter{w: w, unthrottledBytes: throttleBytes, throttle: func(context.Context, int, int) error { time.Sleep(keepaliveInterval); return nil }}
		err = s.vnodes[2].Export(t.Context(), func(ctx context.Context, from *scan.Export) error {
			_, err := x.scanDays(ctx, from, block.Ranges{block.Range{}.OrAllTime()})
			return err
		})
		if err != nil || sent.Len() == 0 {
			t.Errorf("%d bytes were sent during the scan: %v", sent.Len(), err)
		}
	})
}

// The first chunk is requested twice because its response was slow. The abandoned export times
// out without closing its replacement.
func TestIdleRelayDoesNotCloseReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, e := newService(t, 0)
		abandoned, err := e.openRelay(t.Context(), 2, 7, format.Known{})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(relayIdleTimeout / 2)
		read, err := e.openRelay(t.Context(), 2, 7, format.Known{})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(relayIdleTimeout * 3 / 4)
		if _, err := abandoned.readChunk(0); err == nil {
			t.Error("the abandoned export is still open")
		}
		_, err = e.handleRelay(t.Context(), id.UUID{}, 2, binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, 7), 0))
		if open, _ := e.relays.Load(uint64(7)); err != nil || open != read {
			t.Errorf("the replacement export was closed: %v", err)
		}
	})
}

// ALTER DATABASE and pipes can lower REPLICA below QUORUM, which CREATE DATABASE refuses.
func TestOptionsOfABackupAfterReplicaWasLowered(t *testing.T) {
	o := meta.DefaultOptions()
	o.Others = []meta.Option{{Name: "quorum", Value: "2"}}
	if _, err := sql.Parse("CREATE DATABASE d " + meta.OptionsText(o)); err != nil {
		t.Error(err)
	}
}

// leaderHost leads the vgroups 2 and 3 of the database d.
type leaderHost struct {
	route.Cluster
	view    *meta.View
	vnodes  map[id.Group]*vnode.Vnode
	service *Service
}

func (h *leaderHost) View() *meta.View                            { return h.view }
func (h *leaderHost) Refresh(context.Context) (*meta.View, error) { return h.view, nil }
func (h *leaderHost) Vnode(g id.Group) (*vnode.Vnode, bool)       { return h.vnodes[g], true }
func (h *leaderHost) Exec(context.Context, command.Command) error { return errors.ErrUnsupported }

func (h *leaderHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	return h.service.Handlers()[method](ctx, id.UUID{}, g, body)
}

// newService returns a host and its service. Each vgroup has one child table with so many rows.
func newService(t *testing.T, rows int) (*leaderHost, *Service) {
	t.Helper()
	groups := []id.Group{2, 3}
	h := &leaderHost{vnodes: map[id.Group]*vnode.Vnode{}, view: &meta.View{
		Databases: []meta.Database{{Name: "d", Groups: groups, Ready: true}}, Users: []meta.User{{Name: "root", Super: true}},
	}}
	columns := []sql.Column{{Name: "ts", Type: sql.TypeTimestamp}, {Name: "v", Type: sql.TypeBigInt}, {Name: "s", Type: sql.TypeVarchar, Length: 20}}
	for _, g := range groups {
		h.vnodes[g] = replica.OpenWith(t, vnode.Config{Group: g, Keep: 36500 * 24 * time.Hour}).Vnode // KEEP includes vtest.Now
		r := sql.NewRows(columns[1:], rows)
		for n := range int64(rows) {
			r.Timestamps = append(r.Timestamps, time.Now().UnixMilli()+n)
			r.Columns[0].Ints = append(r.Columns[0].Ints, n)
			r.Columns[1].AppendText("text")
		}
		for _, write := range []op.Op{
			op.CreateStable{Name: "st", Columns: columns, Tags: []sql.Column{{Name: "site", Type: sql.TypeInt}}},
			op.Insert{Tables: []op.TableRows{{Table: fmt.Sprint("c", g), Using: &op.Using{Stable: "st", Tags: []sql.Value{{}}}, Rows: r}}},
		} {
			if _, err := h.vnodes[g].Write(t.Context(), op.Statement{Op: write}); err != nil {
				t.Fatal(err)
			}
		}
	}
	router, log := route.New(h, time.UTC, 1), slog.New(slog.DiscardHandler)
	config := Config{MaxWait: time.Minute, Memory: memory.New(1<<30, time.Minute), MaxFrameBytes: 1 << 20}
	h.service = New(config, h, router, access.New(h, router, time.Minute, log), log)
	return h, h.service
}
