package query

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// A backup client that stops reading must not block a replica from closing, for example
// for a DROP DATABASE.
func TestStalledBackupDoesNotBlockClose(t *testing.T) {
	s, e := newHostPair(t, 64<<20, 1)
	from, to := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		ended <- e.Backup(t.Context(), access.Session{User: "root"}, s.group, nil, to, func() { _ = to.CloseWithError(io.ErrClosedPipe) })
	}()
	if _, err := from.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	closed := make(chan error, 1)
	go func() { closed <- s.log.v.Close() }()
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
		s, _ := newHostPair(t, 64<<20, 1)
		var sent bytes.Buffer
		w, err := backup.NewWriter(&sent, backup.Shard{})
		if err != nil {
			t.Fatal(err)
		}
		sent.Reset()
		x := &exporter{w: w, unthrottledBytes: throttleBytes, throttle: func(context.Context, int) error { time.Sleep(keepaliveInterval); return nil }}
		err = s.log.v.Export(t.Context(), func(ctx context.Context, from *vnode.Export) error {
			_, err := x.days(ctx, from)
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
		s, e := newHostPair(t, 64<<20, 0)
		abandoned, err := e.openRelay(t.Context(), s.group, 7, nil)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(relayIdleTimeout / 2)
		read, err := e.openRelay(t.Context(), s.group, 7, nil)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(relayIdleTimeout * 3 / 4)
		if _, err := abandoned.chunk(0); err == nil {
			t.Error("the abandoned export is still open")
		}
		_, err = e.handleRelay(t.Context(), id.UUID{}, s.group, binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, 7), 0))
		if open, _ := e.relays.Load(uint64(7)); err != nil || open != read {
			t.Errorf("the replacement export was closed: %v", err)
		}
	})
}
