package peer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/literal"
)

// TestFeedInvariants changes a valid feed up to each limit in the comment of Feed, and beyond it.
func TestFeedInvariants(t *testing.T) {
	for change, valid := range map[string]bool{
		"": true, "Seq:0": false, "Term:0 Base:0 BaseTerm:0 Runs:[] Last:0 Commit:0": false, "Base:0 BaseTerm:0 Runs:[] Last:0 Commit:0": true,
		"Last:4106": true, "Last:4107": false, "Commit:13": false, "BaseTerm:0": false, "Base:12 BaseTerm:6 Runs:[]": true, "Base:12 BaseTerm:7 Runs:[]": false,
		"Runs:[]": false, "Base:12": false, "Runs:[{First:10}]": false, "Runs:[{} {First:11}]": false, "Runs:[{} {First:13}]": false,
		"Runs:[{Term:4}]": false, "Runs:[{} {Term:5}]": false, "Runs:[{} {Term:7}]": false, "Base:0 BaseTerm:0 Runs:[{First:1 Term:0}]": false,
	} {
		f := Feed{Seq: 1, Term: 6, Base: 10, BaseTerm: 5, Runs: []Run{{11, 5}, {12, 6}}, Last: 12, Commit: 12}
		expect.Equal(t, literal.Parse(change, &f), nil)
		expect.Equal(t, f.Check() == nil, valid, change)
	}
}

func TestDecoderLimits(t *testing.T) {
	const app = "\x01\x01\x02\x01\x02\x03" // one Raft message: an append
	ping := func(at uint64) string { return string(binary.AppendUvarint([]byte("\x01\x07\x00\x00\x00\x00"), at)) }
	for valid, invalid := range map[string]string{
		ping(math.MaxInt64):              ping(math.MaxInt64 + 1),
		app + "\x00\x08\x01\x02":         app + "\x00\x10",             // the highest field
		app + "\x00\x02\x01\x02\x00":     app + "\x00\x02\x01\x03\x00", // the highest type of an entry
		app + "\x00\x02\x01\x08\x01\x00": app + "\x00\x02\x01\x10\x00", // the highest bit of its header
	} {
		_, err := DecodeMessages([]byte(valid))
		expect.Equal(t, err, nil, []byte(valid))
		_, err = DecodeMessages([]byte(invalid))
		expect.Equal(t, err != nil, true, []byte(invalid))
	}
	expect.Equal(t, len(splitFrames(make([]Message, maxBeats), Beats)), 1)
	expect.Equal(t, len(splitFrames(make([]Message, maxBeats+1), Beats)), 2)
	for _, addr := range []string{"", strings.Repeat("x", maxAddr)} {
		sent := helloOf(1, hello{addr: addr})
		got, _, err := readHello(bytes.NewReader(sent.append(nil)))
		expect.Equal(t, [2]any{got.addr, err}, [2]any{addr, nil})
	}
}

// idleConn returns a connection that is not served, so that its queues only grow.
func idleConn(t *testing.T, cfg Config, class Class, role Role) *conn {
	cfg.Key = keyOf(1)
	x, _ := net.Pipe()
	c := newConn(NewNet(cfg, Identity{}, quiet()), x, session{class: class, remote: Remote{Role: role}}, "")
	t.Cleanup(func() { c.fail(errClosed) })
	return c
}

// A queue takes messages up to its limit, and one of any size if it is empty. An arbitrator also limits their total.
func TestQueueLimits(t *testing.T) {
	sized := func(bytes int) []Message { return []Message{{PaddingBytes: bytes - 32}} }
	for _, c := range []struct {
		keys                Keyring
		others, first, next int
		want                bool
	}{
		{nil, 0, maxBeatsQueueBytes - 32, 32, true},
		{nil, 0, maxBeatsQueueBytes - 32, 33, false},
		{nil, 0, maxBeatsQueueBytes + 1, 32, false},
		{nil, maxArbitratorQueueBytes, 32, 32, true},
		{keyring{}, maxArbitratorQueueBytes - 32, 32, 32, true},
		{keyring{}, maxArbitratorQueueBytes - 32, 33, 32, false},
	} {
		conn := idleConn(t, Config{Keys: c.keys}, Beats, Member)
		conn.owner.queued.Store(int64(c.others))
		expect.Equal(t, [2]bool{conn.push(sized(c.first)), conn.push(sized(c.next))}, [2]bool{true, c.want}, c)
	}
}

func TestCallLimits(t *testing.T) {
	begin := func(c *conn, number byte, size uint64, data string) error {
		return c.handleCallFrame(frameRequest, append(binary.AppendUvarint([]byte{number, chunkFirst, 1, 'm'}, size), data...))
	}
	for _, c := range []struct {
		role         Role
		unread       int
		size, second uint64
		data         string
		want         bool
	}{
		{Stranger, maxUnauthUnread, maxUnauthBody, 0, "x", true},
		{Stranger, maxUnauthUnread + 1, 2, 0, "x", false},
		{Stranger, 0, maxUnauthBody + 1, 0, "x", false},
		{Stranger, 0, 2, 2, "x", false},
		{Client, 0, maxUnauthBody, 0, "x", true},
		{Client, 0, maxUnauthBody + 1, 0, "x", false},
		{Client, 0, 2, 2, "x", false},
		{Member, maxUnauthUnread + 1, maxUnauthBody + 1, 2, "x", true},
		{Member, 0, 1, 0, "x", false}, // complete, but not marked as the last chunk
		{Member, 0, 1, 0, "xx", false},
	} {
		conn := idleConn(t, Config{}, classCalls, c.role)
		conn.mu.controls = make([]control, c.unread)
		err := begin(conn, 1, c.size, c.data)
		if c.second > 0 {
			err = errors.Join(err, begin(conn, 2, c.second, c.data))
		}
		expect.Equal(t, err == nil, c.want, c, err)
	}

	c := idleConn(t, Config{}, classCalls, Member)
	for n := range uint64(maxPending) {
		c.calls.mu.pending[n] = nil
	}
	for method, want := range map[string]error{"": ErrNoMethod, strings.Repeat("m", maxMethod): ErrBusy, strings.Repeat("m", maxMethod+1): ErrNoMethod} {
		_, err := c.do(t.Context(), method, nil)
		expect.Equal(t, errors.Is(err, want), true, err)
	}
	body := make([]byte, MaxBody+1)
	expect.Equal(t, [2]failure{reply(1, body[1:], nil).fail, reply(1, body, nil).fail}, [2]failure{failNone, failTooLarge})
}

// Only a member's Beats connection may announce a WAL sequence number (R42).
func TestSequenceNeedsBeatsOfAMember(t *testing.T) {
	expect.Equal(t, idleConn(t, Config{}, Beats, Member).handleSequence([]byte{1}), nil)
	expect.Equal(t, idleConn(t, Config{}, Bulk, Member).handleSequence([]byte{1}) != nil, true)
	expect.Equal(t, idleConn(t, Config{}, Beats, Stranger).handleSequence([]byte{1}) != nil, true)
}

// The larger UUID waits 300 ms for the smaller one to dial. An arbitrator gets only Beats, at once, and reports its storage.
func TestWhoDialsWhen(t *testing.T) {
	for _, c := range []struct {
		self, other byte
		arbitrator  bool
		delay       time.Duration
	}{{1, 2, false, 0}, {2, 1, false, peerDialDelay}, {2, 1, true, 0}} {
		synctest.Test(t, func(t *testing.T) {
			n, self := newFakeNet(), Identity{Cluster: testCluster, Secret: testSecret}
			a := n.join(t, c.self, self, nil)
			b := n.join(t, c.other, self, func(cfg *Config) {
				if c.arbitrator {
					cfg.Keys, cfg.Storage = keyring{testCluster: self.VotesKeys()}, mounts.Durable+1
				}
			})
			b.SetPeers([]Peer{{UUID: a.uuid}})
			a.SetPeers([]Peer{{}, {UUID: a.uuid}, {UUID: b.uuid, Addrs: []string{b.addr}, Arbitrator: c.arbitrator}})
			if c.delay > 0 {
				time.Sleep(c.delay - 1)
				expect.Equal(t, a.takeEvents(), nil, c)
			}
			time.Sleep(time.Nanosecond)
			synctest.Wait()
			expect.Equal(t, len(a.Links()), 1, c)
			link := a.Links()[0]
			expect.Equal(t, []any{link.State, link.Classes, link.Dialled, link.Storage, link.Silent},
				[]any{LinkUp, [3]bool{true, !c.arbitrator, !c.arbitrator}, b.addr, b.cfg.Storage, false}, c)
			expect.Equal(t, b.Links()[0].State, LinkUp, c)
		})
	}
}

// A link that timed out becomes refused as soon as a dial shows that the process has exited (R32).
func TestRefusalAfterSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a, b := linked(t, n)
		time.Sleep(time.Second)
		n.setCut(a.addr, true)
		n.setCut(b.addr, true)
		time.Sleep(8 * time.Second)
		b.stop()
		wantEvents(t, a, "2 up", "2 down")
		n.setCut(a.addr, false)
		n.setCut(b.addr, false)
		time.Sleep(3 * time.Second)
		wantEvents(t, a, "2 refused")
	})
}

// The link's goroutine reports a lost Beats connection only after the dial in progress, which a frozen peer
// never answers. The status would call that peer ready again if the link stopped being silent meanwhile.
func TestLinkStaysSilentDuringDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		a, b := linked(t, n)
		time.Sleep(time.Second)
		n.setCut(a.addr, true)
		n.setCut(b.addr, true)

		for _, class := range []Class{Bulk, Beats} {
			a.Net.mu.Lock()
			c := a.Net.mu.links[linkKey{testCluster, b.uuid}].conns[class]
			a.Net.mu.Unlock()
			c.fail(errSilent)
			synctest.Wait()
		}

		link := a.Links()[0]
		expect.Equal(t, []any{link.State, link.Silent}, []any{LinkUp, true})
	})
}
