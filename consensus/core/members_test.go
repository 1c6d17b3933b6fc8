package core

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

func exampleRecord() record {
	r := record{self: 1, formed: true, conf: newConfiguration(300,
		Member{Replica: 1, UUID: id.UUID{1, 2}}, Member{Replica: 2, UUID: id.UUID{3, 4}}, Member{Replica: 9, UUID: id.UUID{5, 6}, Witness: true})}
	r.conf.set(confOf(1, 2, 9))
	return r
}

func TestGroupRecordRoundTrip(t *testing.T) {
	r := exampleRecord()
	got, err := decodeRecord(r.encode())
	if err != nil {
		t.Fatal(err)
	}
	if got.self != r.self || !got.formed || got.conf.index != r.conf.index || !slices.Equal(got.conf.list(), r.conf.list()) {
		t.Errorf("got %+v, want %+v", got, r)
	}
	if err := got.conf.state.Equivalent(r.conf.state); err != nil {
		t.Error(err)
	}
}

// A stored record may have this flag, from a time in which a master served alone.
func TestRecordWithRetiredFlag(t *testing.T) {
	want := exampleRecord().encode()
	old := slices.Clone(want)
	old[1] |= 4
	if got, err := decodeRecord(old); err != nil || !slices.Equal(got.encode(), want) {
		t.Errorf("got %+v, %v", got, err)
	}
}

// TestRecordGolden checks that the encoding of a configuration stays compatible with other
// versions.
func TestRecordGolden(t *testing.T) {
	c := newConfiguration(3, Member{Replica: 1, UUID: id.UUID{1}}, Member{Replica: 2, UUID: id.UUID{2}, Witness: true})
	c.set(confOf(1, 2))
	golden.CheckFormat(t, "record.golden", fmt.Appendf(nil, "%x\n", c.encode(nil)))
}

func confOf(voters ...uint64) *raftpb.ConfState { return &raftpb.ConfState{Voters: voters} }

// FuzzChange checks that a membership change entry is either rejected, or has directory bindings
// that survive a round trip.
func FuzzChange(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, list := range [][]Member{nil, {{Replica: 3, UUID: id.UUID{3}}, {Replica: 4, UUID: id.UUID{4}, Witness: true}}} {
		b, err := proto.Marshal(&raftpb.ConfChangeV2{Context: encodeMembers(nil, list)})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		_, bound, err := decodeChange(b)
		if err != nil {
			return
		}
		if again, err := decodeMembers(encodeMembers(nil, bound)); err != nil || !slices.Equal(again, bound) {
			t.Errorf("%v is written as %v, %v", bound, again, err)
		}
	})
}

// FuzzGroupRecord checks that a decoded record survives a round trip, and that no input causes a
// panic or an allocation based on an invalid length.
func FuzzGroupRecord(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(exampleRecord().encode())
	f.Add([]byte{1, 0, 1, 1, 0, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeRecord(b)
		if err != nil {
			return
		}
		once := r.encode()
		again, err := decodeRecord(once)
		if err != nil {
			t.Fatalf("own encoding does not decode: %v", err)
		}
		if !bytes.Equal(once, again.encode()) {
			t.Error("encoding is not stable")
		}
	})
}

func TestTruncatedGroupRecord(t *testing.T) {
	r := exampleRecord()
	whole := r.encode()
	for n := range whole {
		if got, err := decodeRecord(whole[:n]); err == nil && len(got.conf.members) == len(r.conf.members) {
			t.Errorf("the first %d of %d bytes decode", n, len(whole))
		}
	}
}
