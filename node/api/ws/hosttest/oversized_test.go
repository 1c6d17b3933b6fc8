package hosttest

import (
	"testing"

	"github.com/coder/websocket"

	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

func TestOversizedMessageIsRefusedBeforeItEnds(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, _ := connect(t)
		const requestID, margin = 77, 64 << 10 // the client buffers the end of what it is given
		start := append(wstest.Pack([]uint64{requestID, 0, 9}, uint16(1), int32(-1)), make([]byte, api.MaxBatchBytes+margin)...)
		for _, kind := range []websocket.MessageType{websocket.MessageBinary, websocket.MessageText} {
			w, err := c.Writer(t.Context(), kind)
			if err == nil {
				_, err = w.Write(start)
			}
			if err != nil && kind == websocket.MessageBinary {
				t.Fatal(err)
			}

			r := c.Receive()
			expect(t, r, "message too long")
			if kind == websocket.MessageText { // its request ID is unknown, so the host closes the connection
				break
			}
			if err := w.Close(); err != nil || r.ReqID != requestID {
				t.Fatalf("got %+v, %v", r, err)
			}
			expect(t, c.Query(2, allRows), "")
		}
	})
}
