package peer

import (
	"slices"
	"testing"
)

func TestEndorsement(t *testing.T) {
	former, impostor, verifier := NewKey(), NewKey(), NewKey()
	successor := NewKey().UUID()
	endorse := func(k Key) []byte {
		endorsement, err := k.Endorse(successor, verifier.Public())
		if err != nil {
			t.Fatal(err)
		}
		return endorsement
	}

	valid := endorse(former)
	if got := verifier.Endorser(successor, valid); got != former.UUID() {
		t.Errorf("the endorser is %v, want %v", got, former.UUID())
	}
	if got := verifier.Endorser(impostor.UUID(), valid); !got.IsZero() {
		t.Errorf("an endorsement is valid for another successor: %v", got)
	}
	if got := NewKey().Endorser(successor, valid); !got.IsZero() {
		t.Errorf("an endorsement can be replayed: %v", got)
	}

	for name, invalid := range map[string][]byte{
		"empty":                 nil,
		"truncated":             valid[:len(valid)-1],
		"MAC of another key":    slices.Concat(former.Public(), endorse(impostor)[32:]),
		"public key of order 1": make([]byte, len(valid)),
	} {
		if got := verifier.Endorser(successor, invalid); !got.IsZero() {
			t.Errorf("%s: the endorser is %v", name, got)
		}
	}
	for _, challenge := range [][]byte{nil, make([]byte, 32), make([]byte, 33)} {
		if _, err := former.Endorse(successor, challenge); err == nil {
			t.Errorf("the challenge %x was accepted", challenge)
		}
	}
}
