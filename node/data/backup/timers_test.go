package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// These tests run on a simulated clock, which a real host cannot.

// oneReplica has a fixed view, with the database d and its vgroup 2.
type oneReplica struct {
	Cluster
	v *vnode.Vnode
}

func (h oneReplica) Vnode(id.Group) (*vnode.Vnode, bool) { return h.v, true }

func (oneReplica) View() *meta.View {
	return &meta.View{Databases: []meta.Database{{Name: "d", Groups: []id.Group{2}}}}
}

// A reader times out on a silent host, so an export must send data while it scans for its days.
func TestSlowExportSendsKeepalive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := replica.OpenWith(t, vnode.Config{Group: 2, Keep: 36500 * 24 * time.Hour}).Vnode // KEEP includes vtest.Now
		vtest.WriteEach(t, v, vtest.CreateSensor("t"), vtest.InsertInto("t", 0, 1, 1))
		var sent bytes.Buffer
		w, err := format.NewWriter(&sent, format.Shard{})
		if err != nil {
			t.Fatal(err)
		}
		sent.Reset()
		x := &exporter{w: w, unthrottledBytes: throttleBytes, throttle: func(context.Context, int, int) error { time.Sleep(keepaliveInterval); return nil }}
		err = v.Export(t.Context(), func(ctx context.Context, from *scan.Export) error {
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
		e := New(Config{}, oneReplica{v: replica.Open(t, 2).Vnode}, nil, nil, nil)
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
