package peer

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
)

// helloOf completes what directory n says.
func helloOf(n byte, h hello) hello {
	h.directory = [32]byte(keyOf(n).private().PublicKey().Bytes())
	return h
}

// callerOf dials from directory n.
func callerOf(n byte, self Identity) caller { return caller{directory: keyOf(n).private(), self: self} }

// host1 is who dials in these tests.
var host1 = Identity{Cluster: testCluster, Host: 1, Secret: testSecret}

// shake lets two sides shake hands over a pipe: directory 1 as c, which says own, and
// directory 2, which answers with r.
func shake(t *testing.T, own hello, c caller, r ruling) (d, a session, dialErr, acceptErr error) {
	t.Helper()
	x, y := net.Pipe()
	defer x.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer y.Close()
		a, acceptErr = acceptHandshake(y, helloOf(2, hello{}), keyOf(2).private(), func(*hello) ruling { return r }, offered(22))
	}()
	own.class, own.cluster, own.host, own.addr, own.level = Bulk, c.self.Cluster, c.self.Host, "a:1", level.Max
	d, dialErr = dialHandshake(x, helloOf(1, own), c, offered(11))
	x.Close()
	<-done
	return d, a, dialErr, acceptErr
}

// shaken returns both sides of a connection between members.
func shaken(t *testing.T) (d, a session) {
	t.Helper()
	d, a, err1, err2 := shake(t, hello{meant: uuidOf(2)}, callerOf(1, host1), ruling{verdict: verdictMember, secret: testSecret})
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	return d, a
}

// offered lets everybody in and offers a first start.
func offered(nonce uint64) admission {
	return admission{own: Lineage{Start: Start{Boot: 1, Nonce: nonce}}}
}

func TestHandshake(t *testing.T) {
	d, a := shaken(t)
	if want := (Remote{Cluster: testCluster, UUID: uuidOf(1), Host: 1, Addr: "a:1", Level: level.Max, Start: Start{Boot: 1, Nonce: 11}}); a.remote != want || a.class != Bulk {
		t.Errorf("the acceptor sees %+v, want %+v", a.remote, want)
	}
	if d.remote.UUID != uuidOf(2) || d.remote.Start.Nonce != 22 {
		t.Errorf("the dialler sees %+v", d.remote)
	}
}

// errRefused stands for a verdict.
var errRefused = errors.New("refused")

// Each side proves what the other must know before it is believed.
func TestHandshakeProves(t *testing.T) {
	keys := host1.VotesKeys()
	changed := host1
	changed.Number, changed.Secret, changed.Former = 1, Secret{7}, testSecret
	impostor := callerOf(1, host1)
	impostor.directory = keyOf(3).private() // it says that it is directory 1
	keyed := callerOf(1, host1)
	keyed.admissionKey = Secret{5}
	guest := callerOf(1, Identity{})
	keyedGuest := guest
	keyedGuest.admissionKey = Secret{5}
	for name, c := range map[string]struct {
		own    hello
		caller caller
		ruling ruling
		want   error // of the dialler
	}{
		"another secret":           {hello{}, callerOf(1, host1), ruling{verdict: verdictMember, secret: Secret{9}}, errSecret},
		"another directory's name": {hello{}, impostor, ruling{verdict: verdictMember, secret: testSecret}, errSecret},
		"another directory meant":  {hello{meant: uuidOf(3)}, callerOf(1, host1), ruling{verdict: verdictMember, secret: testSecret}, errRefused},
		"the former secret":        {hello{number: 1}, callerOf(1, changed), ruling{verdict: verdictMember, secret: testSecret, number: 0}, nil},
		"the newer secret":         {hello{number: 1}, callerOf(1, changed), ruling{verdict: verdictMember, secret: Secret{7}, number: 1}, nil},
		"a secret of long ago":     {hello{number: 1}, callerOf(1, host1), ruling{verdict: verdictMember, secret: testSecret, number: 3}, errRefused},

		"an arbitrator":                      {hello{votes: keys}, callerOf(1, host1), ruling{verdict: verdictMember, votes: keys.Newest}, nil},
		"an arbitrator, other secret":        {hello{votes: keys}, callerOf(1, Identity{Secret: Secret{9}}), ruling{verdict: verdictMember, votes: keys.Newest}, errSecret},
		"an arbitrator, former secret":       {hello{number: 1, votes: changed.VotesKeys()}, callerOf(1, changed), ruling{verdict: verdictMember, number: 0, votes: keys.Newest}, nil},
		"an arbitrator, newer secret":        {hello{number: 1, votes: changed.VotesKeys()}, callerOf(1, changed), ruling{verdict: verdictMember, number: 1, votes: changed.VotesKeys().Newest}, nil},
		"a new arbitrator":                   {hello{votes: keys}, callerOf(1, host1), ruling{verdict: verdictIntroduce, votes: keys.Newest}, nil},
		"a new arbitrator, keyed":            {hello{votes: keys}, keyed, ruling{verdict: verdictIntroduce, votes: keys.Newest, secret: Secret{5}, keyed: true}, nil},
		"a new arbitrator, another key":      {hello{votes: keys}, keyed, ruling{verdict: verdictIntroduce, votes: keys.Newest, secret: Secret{6}, keyed: true}, errOtherAdmission},
		"a new arbitrator without our key":   {hello{votes: keys}, keyed, ruling{verdict: verdictIntroduce, votes: keys.Newest}, errNoAdmission},
		"an arbitrator that knows us, keyed": {hello{votes: keys}, keyed, ruling{verdict: verdictMember, votes: keys.Newest}, nil},
		"a host that asks to be introduced":  {hello{}, callerOf(1, host1), ruling{verdict: verdictIntroduce}, errRefused},

		"a member as a guest":             {hello{}, callerOf(1, host1), ruling{verdict: verdictUnauthenticated}, errRefused},
		"a guest":                         {hello{}, guest, ruling{verdict: verdictUnauthenticated}, nil},
		"a guest with a key":              {hello{}, keyedGuest, ruling{verdict: verdictUnauthenticated, secret: Secret{5}, keyed: true}, nil},
		"a guest with another key":        {hello{}, keyedGuest, ruling{verdict: verdictUnauthenticated, secret: Secret{6}, keyed: true}, errOtherAdmission},
		"a guest at a host without a key": {hello{}, keyedGuest, ruling{verdict: verdictUnauthenticated}, errNoAdmission},
		"a guest that is to have a key":   {hello{}, guest, ruling{verdict: verdictUnauthenticated, secret: Secret{5}, keyed: true}, errSecret},
	} {
		d, a, err, acceptErr := shake(t, c.own, c.caller, c.ruling)
		if errors.As(err, new(*refusedError)) {
			err = errRefused
		}
		switch {
		case c.want == nil && (err != nil || acceptErr != nil):
			t.Errorf("%s: %v, %v", name, err, acceptErr)
		case c.want != nil && !errors.Is(err, c.want):
			t.Errorf("%s: %v, want %v", name, err, c.want)
		case c.want != nil && acceptErr == nil:
			t.Errorf("%s: the acceptor believes %+v", name, a.remote)
		case c.want == nil && (a.remote.UUID != uuidOf(1) || d.remote.UUID != uuidOf(2) || a.remote.Keyed != c.ruling.keyed || d.remote.Keyed != c.ruling.keyed):
			t.Errorf("%s: the sides see %+v, %+v", name, d.remote, a.remote)
		}
	}
}

// A frame opens once, in its place, unchanged.
func TestFramesAreSealed(t *testing.T) {
	d, a := shaken(t)
	frame := func(text string) []byte {
		b, start := begin(nil, frameMessages)
		return d.seal.end(append(b, text...), start)
	}
	first, second := frame("first"), frame("second")
	read := func(b []byte) (string, error) {
		s := *a.open // each case starts at the same place
		_, payload, err := s.readFrame(bufio.NewReader(bytes.NewReader(b)), 100)
		return string(payload), err
	}
	if got, err := read(first); err != nil || got != "first" {
		t.Errorf("the first frame: %q, %v", got, err)
	}
	if bytes.Contains(first, []byte("first")) {
		t.Error("a frame can be read on the wire")
	}
	if _, err := read(second); err == nil {
		t.Error("a frame opened out of turn")
	}
	for i := range first {
		broken := bytes.Clone(first)
		broken[i] ^= 1
		if _, err := read(broken); err == nil {
			t.Errorf("a frame with a flipped bit in byte %d opened", i)
		}
	}
	if _, err := read(frame(string(make([]byte, 101)))); err == nil {
		t.Error("a frame above the limit was read")
	}
}

// FuzzAccept: whatever a stranger says, it proves nothing.
func FuzzAccept(f *testing.F) {
	known := helloOf(1, hello{class: Beats, cluster: testCluster})
	f.Add(known.append(nil))
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Fuzz(func(t *testing.T, said []byte) {
		rw := struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(said), io.Discard}
		n := NewNet(Config{Key: keyOf(2)}, Identity{}, quiet())
		self := Identity{Cluster: testCluster, Secret: testSecret}
		if s, err := acceptHandshake(rw, helloOf(2, hello{}), keyOf(2).private(), func(h *hello) ruling { return n.decide(h, self) }, offered(2)); err == nil {
			t.Errorf("%x became %+v", said, s.remote)
		}
	})
}

// FuzzReadFrame: bytes that were not sealed for this connection do not open.
func FuzzReadFrame(f *testing.F) {
	f.Add([]byte{2, 0, 0, 0, 1, 0, 0, 0, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9})
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := newSealer(make([]byte, keyBytes))
		if err != nil {
			t.Fatal(err)
		}
		if kind, payload, err := s.readFrame(bufio.NewReader(bytes.NewReader(b)), maxBeatsFrame); err == nil {
			t.Errorf("a frame of kind %d opened: %x", kind, payload)
		}
	})
}

// FuzzCallFrame: no piece of a call makes a connection panic or hold more than
// its bound.
func FuzzCallFrame(f *testing.F) {
	f.Add(byte(frameRequest), []byte{1, chunkFirst | chunkLast, 4, 'e', 'c', 'h', 'o', 2, 'h', 'i'}, []byte{})
	f.Add(byte(frameReply), []byte{1, chunkFirst, 0, 4, 'h', 'i'}, []byte{1, chunkLast, 'h', 'o'})
	f.Add(byte(frameCancel), []byte{1}, []byte{})
	f.Fuzz(func(t *testing.T, kind byte, first, second []byte) {
		n := NewNet(Config{Key: keyOf(1)}, Identity{}, quiet())
		x, y := net.Pipe()
		defer y.Close()
		c := newConn(n, x, session{class: classCalls, remote: Remote{Cluster: testCluster}}, "", false)
		defer c.fail(errClosed)
		for _, payload := range [][]byte{first, second} {
			if c.callFrame(frameType(kind), payload) != nil {
				break
			}
		}
		if c.calls.bytes > maxArriving {
			t.Errorf("%d bytes are held", c.calls.bytes)
		}
	})
}

// FuzzAlive: a question whether this process lives, or an answer that nobody waits for,
// is refused or changes nothing.
func FuzzAlive(f *testing.F) {
	f.Add(true, []byte{1})
	f.Add(false, []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	n := NewNet(Config{Key: keyOf(1)}, Identity{}, quiet())
	f.Fuzz(func(t *testing.T, answer bool, payload []byte) {
		x, y := net.Pipe()
		defer y.Close()
		c := newConn(n, x, session{class: classCalls, remote: Remote{Cluster: testCluster}}, "", false)
		defer c.fail(errClosed)
		kind := frameAlive
		if answer {
			kind = frameLives
		}
		if err := c.aliveFrame(kind, payload); err == nil && (len(payload) == 0 || len(payload) > binary.MaxVarintLen64) {
			t.Errorf("%x is taken for a number", payload)
		}
		if len(c.mu.questions) > 0 {
			t.Errorf("%x asks a question here", payload)
		}
	})
}

// FuzzSequence: what is no number, or more than one, is not heard.
func FuzzSequence(f *testing.F) {
	f.Add([]byte{1})
	f.Add([]byte{0x80, 0x80, 1, 0})
	heard := 0
	n := NewNet(Config{Key: keyOf(1), OnSequence: func(Remote, uint64) { heard++ }}, Identity{}, quiet())
	f.Fuzz(func(t *testing.T, payload []byte) {
		x, y := net.Pipe()
		defer y.Close()
		c := newConn(n, x, session{class: Beats, remote: Remote{Cluster: testCluster}}, "", false)
		defer c.fail(errClosed)
		heard = 0
		_, size := binary.Uvarint(payload)
		if err := c.sequence(payload); (err == nil) != (heard == 1) || (err == nil) != (size > 0 && size == len(payload)) {
			t.Errorf("%x is heard %d times: %v", payload, heard, err)
		}
	})
}

// FuzzKey: text is refused, or it is what the key is written as.
func FuzzKey(f *testing.F) {
	b, _ := keyOf(1).MarshalText()
	f.Add(b)
	f.Add([]byte("0a"))
	f.Fuzz(func(t *testing.T, b []byte) {
		var k Key
		if k.UnmarshalText(b) != nil {
			return
		}
		if again, _ := k.MarshalText(); string(again) != strings.ToLower(string(b)) {
			t.Errorf("%q was read as %q", b, again)
		}
	})
}
