package peer

import (
	"encoding/binary"
	"net"
	"testing"
	"testing/synctest"
)

// rawClient is an unauthenticated peer that follows the wire format but ignores all limits.
type rawClient struct {
	net.Conn
	session
	calls uint64
}

func (n *fakeNet) dialRaw(t *testing.T, addr string) *rawClient {
	t.Helper()
	nc, err := n.dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	s, err := dialHandshake(nc, helloOf(99, hello{class: classCalls}), callerOf(99, Identity{}), lineageExchange{})
	if err != nil {
		t.Fatal(err)
	}
	return &rawClient{Conn: nc, session: s}
}

// sendCall starts a call with a body of want bytes, and sends chunks until at least sent bytes are
// written.
func (s *rawClient) sendCall(method string, want, sent int) error {
	s.calls++
	o := outgoing{kind: frameRequest, id: s.calls, method: method, body: make([]byte, want)}
	c := conn{session: s.session}
	for o.sent < sent || !o.begun {
		if _, err := s.Write(c.appendChunk(nil, &o)); err != nil {
			return err
		}
	}
	return nil
}

// An unauthenticated peer can make this side hold only a little memory, whether through unread
// responses, incomplete bodies or oversized frames.
func TestUnauthenticatedMemoryIsBounded(t *testing.T) {
	frame := func(s *rawClient) error {
		if s.calls++; s.calls > 1 {
			_, err := s.Write(make([]byte, 1<<10))
			return err
		}
		header, _ := beginFrame(nil, frameRequest)
		binary.LittleEndian.PutUint32(header[4:], maxFrame)
		_, err := s.Write(header)
		return err
	}
	for name, attack := range map[string]func(*rawClient) error{
		"unread responses":  func(s *rawClient) error { return s.sendCall("no such call", 0, 0) },
		"incomplete bodies": func(s *rawClient) error { return s.sendCall("hello", maxUnauthBody, maxUnauthBody/2) },
		"long frames":       frame,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newFakeNet()
				a := n.join(t, 1, Identity{Cluster: testCluster, Secret: testSecret}, nil)
				s := n.dialRaw(t, a.addr)
				defer s.Close()
				times := 0
				for ; times < 1000; times++ {
					if attack(s) != nil {
						break
					}
				}
				if times == 1000 {
					t.Errorf("the connection is still open after %d attempts", times)
				}
			})
		})
	}
}
