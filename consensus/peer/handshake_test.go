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
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// helloOf returns h with the public key of directory n.
func helloOf(n byte, h hello) hello {
	h.level = max(h.level, level.Newest)
	h.identityKey = [32]byte(keyOf(n).private().PublicKey().Bytes())
	return h
}

// callerOf returns the credentials of directory n.
func callerOf(n byte, self Identity) credentials {
	return credentials{identityKey: keyOf(n).private(), self: self}
}

// host1 is the dialler's identity in these tests.
var host1 = Identity{Cluster: testCluster, Host: 1, Secret: testSecret}

// runHandshake runs a handshake over a pipe. Directory 1 dials with credentials c and sends own.
// Directory 2 accepts with decision r.
func runHandshake(t *testing.T, own hello, c credentials, r decision) (d, a session, dialErr, acceptErr error) {
	t.Helper()
	if r.verdict != verdictUnauthenticated {
		r.role = Member
	}
	x, y := net.Pipe()
	defer x.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer y.Close()
		a, acceptErr = acceptHandshake(y, helloOf(2, hello{}), keyOf(2).private(), func(*hello) decision { return r }, acceptAll(22))
	}()
	own.class, own.cluster, own.host, own.addr, own.level = Bulk, c.self.Cluster, c.self.Host, "a:1", level.Max
	d, dialErr = dialHandshake(x, helloOf(1, own), c, acceptAll(11))
	x.Close()
	<-done
	return d, a, dialErr, acceptErr
}

// memberSessions returns both sides of a connection between members.
func memberSessions(t *testing.T) (d, a session) {
	t.Helper()
	d, a, err1, err2 := runHandshake(t, hello{expected: uuidOf(2)}, callerOf(1, host1), decision{verdict: verdictMember, secret: testSecret})
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	return d, a
}

// acceptAll returns an admission that presents a first start and accepts every lineage.
func acceptAll(nonce uint64) lineageExchange {
	return lineageExchange{own: Lineage{Start: Start{Boot: 1, Nonce: nonce}}}
}

func TestHandshake(t *testing.T) {
	d, a := memberSessions(t)
	if want := (Remote{Role: Member, Cluster: testCluster, UUID: uuidOf(1), Host: 1, Addr: "a:1", Level: level.Max, Start: Start{Boot: 1, Nonce: 11}}); a.remote != want || a.class != Bulk {
		t.Errorf("the acceptor sees %+v, want %+v", a.remote, want)
	}
	if d.remote.UUID != uuidOf(2) || d.remote.Start.Nonce != 22 {
		t.Errorf("the dialler sees %+v", d.remote)
	}
}

// errRefused stands for any *refusedError.
var errRefused = errors.New("refused")

// A handshake succeeds only if each side proves the credentials that the other requires.
func TestHandshakeCredentials(t *testing.T) {
	keys := host1.VotesKeys()
	changed := host1
	changed.SecretVersion, changed.Secret, changed.PreviousSecret = 1, Secret{7}, testSecret
	impostor := callerOf(1, host1)
	impostor.identityKey = keyOf(3).private() // its hello still claims to be directory 1
	keyed := callerOf(1, host1)
	keyed.admissionKey = Secret{5}
	unauthenticated := callerOf(1, Identity{})
	keyedUnauth := unauthenticated
	keyedUnauth.admissionKey = Secret{5}
	for name, c := range map[string]struct {
		own    hello
		caller credentials
		ruling decision
		want   error // the dialler's error
	}{
		"another secret":         {hello{}, callerOf(1, host1), decision{verdict: verdictMember, secret: Secret{9}}, errSecret},
		"impersonated directory": {hello{}, impostor, decision{verdict: verdictMember, secret: testSecret}, errSecret},
		"unexpected directory":   {hello{expected: uuidOf(3)}, callerOf(1, host1), decision{verdict: verdictMember, secret: testSecret}, errRefused},
		"the former secret":      {hello{secretVersion: 1}, callerOf(1, changed), decision{verdict: verdictMember, secret: testSecret, secretVersion: 0}, nil},
		"the newer secret":       {hello{secretVersion: 1}, callerOf(1, changed), decision{verdict: verdictMember, secret: Secret{7}, secretVersion: 1}, nil},
		"unknown secret version": {hello{secretVersion: 1}, callerOf(1, host1), decision{verdict: verdictMember, secret: testSecret, secretVersion: 3}, errRefused},

		"an arbitrator":                      {hello{votes: keys}, callerOf(1, host1), decision{verdict: verdictMember, votes: keys.Newest}, nil},
		"an arbitrator, other secret":        {hello{votes: keys}, callerOf(1, Identity{Cluster: testCluster, Secret: Secret{9}}), decision{verdict: verdictMember, votes: keys.Newest}, errSecret},
		"an arbitrator, former secret":       {hello{secretVersion: 1, votes: changed.VotesKeys()}, callerOf(1, changed), decision{verdict: verdictMember, secretVersion: 0, votes: keys.Newest}, nil},
		"an arbitrator, newer secret":        {hello{secretVersion: 1, votes: changed.VotesKeys()}, callerOf(1, changed), decision{verdict: verdictMember, secretVersion: 1, votes: changed.VotesKeys().Newest}, nil},
		"a new arbitrator":                   {hello{votes: keys}, callerOf(1, host1), decision{verdict: verdictIntroduce, votes: keys.Newest}, nil},
		"a new arbitrator, keyed":            {hello{votes: keys}, keyed, decision{verdict: verdictIntroduce, votes: keys.Newest, secret: Secret{5}, hasAdmissionKey: true}, nil},
		"a new arbitrator, another key":      {hello{votes: keys}, keyed, decision{verdict: verdictIntroduce, votes: keys.Newest, secret: Secret{6}, hasAdmissionKey: true}, errOtherAdmission},
		"a new arbitrator without our key":   {hello{votes: keys}, keyed, decision{verdict: verdictIntroduce, votes: keys.Newest}, errNoAdmission},
		"an arbitrator that knows us, keyed": {hello{votes: keys}, keyed, decision{verdict: verdictMember, votes: keys.Newest}, nil},
		"a host that asks to be introduced":  {hello{}, callerOf(1, host1), decision{verdict: verdictIntroduce}, errRefused},

		"member treated as unauthenticated": {hello{}, callerOf(1, host1), decision{verdict: verdictUnauthenticated}, errRefused},
		"unauthenticated":                   {hello{}, unauthenticated, decision{verdict: verdictUnauthenticated}, nil},
		"unauthenticated, same key":         {hello{}, keyedUnauth, decision{verdict: verdictUnauthenticated, secret: Secret{5}, hasAdmissionKey: true}, nil},
		"unauthenticated, different key":    {hello{}, keyedUnauth, decision{verdict: verdictUnauthenticated, secret: Secret{6}, hasAdmissionKey: true}, errOtherAdmission},
		"unauthenticated, host has no key":  {hello{}, keyedUnauth, decision{verdict: verdictUnauthenticated}, errNoAdmission},
		"unauthenticated, key required":     {hello{}, unauthenticated, decision{verdict: verdictUnauthenticated, secret: Secret{5}, hasAdmissionKey: true}, errSecret},
	} {
		d, a, err, acceptErr := runHandshake(t, c.own, c.caller, c.ruling)
		if errors.As(err, new(*refusedError)) {
			err = errRefused
		}
		switch {
		case c.want == nil && (err != nil || acceptErr != nil):
			t.Errorf("%s: %v, %v", name, err, acceptErr)
		case c.want != nil && !errors.Is(err, c.want):
			t.Errorf("%s: %v, want %v", name, err, c.want)
		case c.want != nil && acceptErr == nil:
			t.Errorf("%s: the acceptor admitted %+v", name, a.remote)
		case c.want == nil && (a.remote.UUID != uuidOf(1) || d.remote.UUID != uuidOf(2) || a.remote.Keyed != c.ruling.hasAdmissionKey || d.remote.Keyed != c.ruling.hasAdmissionKey):
			t.Errorf("%s: the sides see %+v, %+v", name, d.remote, a.remote)
		}
	}
}

// Frames are encrypted, and can be decrypted only in order and unmodified.
func TestFramesAreSealed(t *testing.T) {
	d, a := memberSessions(t)
	frame := func(text string) []byte {
		b, start := beginFrame(nil, frameMessages)
		return d.seal.end(append(b, text...), start)
	}
	first, second := frame("first"), frame("second")
	read := func(b []byte) (string, error) {
		s := *a.open // each case starts with the same nonce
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
		t.Error("a frame was accepted out of order")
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

// FuzzAccept checks that arbitrary input never completes a handshake.
func FuzzAccept(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	known := helloOf(1, hello{class: Beats, cluster: testCluster})
	f.Add(known.append(nil))
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Fuzz(func(t *testing.T, input []byte) {
		rw := struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(input), io.Discard}
		n := NewNet(Config{Key: keyOf(2)}, Identity{}, quiet())
		self := Identity{Cluster: testCluster, Secret: testSecret}
		if s, err := acceptHandshake(rw, helloOf(2, hello{}), keyOf(2).private(), func(h *hello) decision { return n.decide(h, self) }, acceptAll(2)); err == nil {
			t.Errorf("%x became %+v", input, s.remote)
		}
	})
}

// FuzzReadFrame checks that bytes that were not encrypted for this connection are rejected.
func FuzzReadFrame(tf *testing.F) {
	f := fuzz.WithMutations(tf)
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

// FuzzCallFrame checks that no call chunk makes a connection panic or exceed its memory limit.
func FuzzCallFrame(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(byte(frameRequest), []byte{1, chunkFirst | chunkLast, 4, 'e', 'c', 'h', 'o', 2, 'h', 'i'}, []byte{})
	f.Add(byte(frameReply), []byte{1, chunkFirst, 0, 4, 'h', 'i'}, []byte{1, chunkLast, 'h', 'o'})
	f.Add(byte(frameCancel), []byte{1}, []byte{})
	f.Fuzz(func(t *testing.T, kind byte, first, second []byte) {
		n := NewNet(Config{Key: keyOf(1)}, Identity{}, quiet())
		x, y := net.Pipe()
		defer y.Close()
		c := newConn(n, x, session{class: classCalls, remote: Remote{Role: Member, Cluster: testCluster}}, "")
		defer c.fail(errClosed)
		for _, payload := range [][]byte{first, second} {
			if c.handleCallFrame(frameType(kind), payload) != nil {
				break
			}
		}
		if c.calls.partialBytes > maxPartialBytes {
			t.Errorf("%d bytes are held", c.calls.partialBytes)
		}
	})
}

// FuzzAlive checks that a malformed liveness frame is rejected, and that neither a probe nor an
// unsolicited reply registers a pending probe.
func FuzzAlive(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(true, []byte{1})
	f.Add(false, []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	n := NewNet(Config{Key: keyOf(1)}, Identity{}, quiet())
	f.Fuzz(func(t *testing.T, answer bool, payload []byte) {
		x, y := net.Pipe()
		defer y.Close()
		c := newConn(n, x, session{class: classCalls, remote: Remote{Role: Member, Cluster: testCluster}}, "")
		defer c.fail(errClosed)
		kind := frameProbe
		if answer {
			kind = frameProbeReply
		}
		if err := c.handleProbe(kind, payload); err == nil && (len(payload) == 0 || len(payload) > binary.MaxVarintLen64) {
			t.Errorf("%x was accepted as a number", payload)
		}
		if len(c.mu.probes) > 0 {
			t.Errorf("%x registered a pending probe", payload)
		}
	})
}

// FuzzSequence checks that OnSequence is called if and only if the payload is exactly one number.
func FuzzSequence(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{1})
	f.Add([]byte{0x80, 0x80, 1, 0})
	heard := 0
	n := NewNet(Config{Key: keyOf(1), OnSequence: func(Remote, uint64) { heard++ }}, Identity{}, quiet())
	f.Fuzz(func(t *testing.T, payload []byte) {
		x, y := net.Pipe()
		defer y.Close()
		c := newConn(n, x, session{class: Beats, remote: Remote{Role: Member, Cluster: testCluster}}, "")
		defer c.fail(errClosed)
		heard = 0
		_, size := binary.Uvarint(payload)
		if err := c.handleSequence(payload); (err == nil) != (heard == 1) || (err == nil) != (size > 0 && size == len(payload)) {
			t.Errorf("%x caused %d calls of OnSequence: %v", payload, heard, err)
		}
	})
}

// FuzzKey checks that text is either rejected or survives a round trip.
func FuzzKey(tf *testing.F) {
	f := fuzz.WithMutations(tf)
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

func TestHelloOfARetiredLevelIsRefused(t *testing.T) {
	for l, want := range map[level.Level]error{level.OldestPeer - 1: errVersion, level.OldestPeer: nil} {
		h := hello{level: l}
		if _, _, err := readHello(bytes.NewReader(h.append(nil))); !errors.Is(err, want) {
			t.Errorf("level %d: got %v, want %v", l, err, want)
		}
	}
}
