package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// entries returns count messages, each with one entry of size bytes.
func entries(count, size int) []Message {
	msgs := make([]Message, count)
	for i := range msgs {
		raft := &raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{{Data: make([]byte, size)}}}
		msgs[i] = Message{Kind: KindRaft, Group: id.Group(i), From: 1, To: 2, Raft: raft}
	}
	return msgs
}

// On a slow link, a large send takes longer than the keep-alive timeout. It must still arrive.
func TestSlowWire(t *testing.T) {
	const mbit = 1e6 / 8 // bytes per second
	for name, c := range map[string]struct {
		wire        int
		count, size int
	}{
		"large backlog":     {100 * mbit, 120, 512 << 10},
		"one large message": {10 * mbit, 1, 8 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newFakeNet()
				a, b := linked(t, n)
				time.Sleep(time.Second)
				n.setSlow(c.wire)
				if !a.Send(uuidOf(2), Bulk, entries(c.count, c.size)) {
					t.Fatal("not sent")
				}
				time.Sleep(2 * time.Duration(c.count*c.size) * time.Second / time.Duration(c.wire))
				if got := len(b.received()); got != c.count {
					t.Errorf("%d messages of %d have arrived", got, c.count)
				}
			})
		})
	}
}

// A peer that stops reading in the middle of a large message is dropped after the usual timeout. A
// peer that keeps reading is not dropped.
func TestStopsReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a, _ := linked(t, n)
		time.Sleep(time.Second)
		a.Net.mu.Lock()
		bulk := a.connLocked(linkKey{testCluster, uuidOf(2)}, Bulk)
		a.Net.mu.Unlock()
		n.setSlow(1e6)
		a.Send(uuidOf(2), Bulk, entries(1, 8<<20))
		time.Sleep(6 * time.Second)
		if err := bulk.err(); err != nil {
			t.Errorf("the connection was closed while the peer was reading: %v", err)
		}
		n.setSlow(1)
		time.Sleep(maxSilentIntervals*keepAlive + 100*time.Millisecond)
		if bulk.err() == nil {
			t.Error("the connection was not closed")
		}
		n.setSlow(0)
	})
}

// A large send is encoded one batch at a time. Encoding all of it at once would double its memory
// use.
func TestWriteBufferIsBounded(t *testing.T) {
	seal, err := newSealer(make([]byte, 16))
	if err != nil {
		t.Fatal(err)
	}
	c := newConn(&Net{}, nil, session{class: Bulk, seal: seal}, "")
	const count, size = 100, 100 << 10
	c.push(entries(count, size))
	total := 0
	for {
		buf, err := c.fill(nil)
		if err != nil {
			t.Fatal(err)
		}
		if len(buf) == 0 {
			break
		}
		if total += len(buf); len(buf) > 2*batchBytes {
			t.Errorf("%d bytes were encoded at once", len(buf))
		}
	}
	if total < count*size {
		t.Errorf("%d bytes for %d", total, count*size)
	}
}
