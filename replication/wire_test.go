package replication

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

var (
	someStream     = op.StreamID{Source: 11, Sink: 12, Group: 2, Pipe: 13}
	someCheckpoint = op.StreamCheckpoint{Count: 5, Position: op.Position{Index: 6, HLCTime: 7}, Omitted: []id.Cluster{14}, LastDelivery: 8}
	someRequest    = DeliveryRequest{Database: "d", Group: 3, Delivery: delta.Delivery{Stream: someStream, StreamCheckpoint: someCheckpoint, ResyncCutoff: 9, Payload: []byte("a\nparcel")}}
	someResponse   = HandshakeResponse{
		Cluster: 12, Origin: 12, Groups: []id.Group{3}, Checkpoints: []op.StreamCheckpoint{someCheckpoint},
		OldestRetained: -1, Clock: time.Unix(1, 0).UTC(),
	}
)

// fifthResponse is someResponse from release 0.5.0, which also lists the clusters with direct pipes to the sink.
const fifthResponse = `{"Result":{"Cluster":12,"Origin":12,"Groups":[3],` +
	`"Receipts":[{"Count":5,"Index":6,"Stamp":7,"Omitted":[14],"Heard":8}],"Direct":[14],"Oldest":-1,"Clock":"1970-01-01T00:00:01Z"}}`

// bodies returns one encoding of each message that another version must be able to read.
func bodies(t testing.TB) (list [][]byte) {
	add := func(b []byte, err error) {
		if list = append(list, b); err != nil {
			t.Fatal(err)
		}
	}
	add(json.Marshal(HandshakeRequest{Pipe: "p", Cluster: 10, From: "a:6030", Stream: someStream, Database: "d", Options: meta.DefaultOptions()}))
	add([]byte(fifthResponse), nil)
	add(EncodeResponse(someResponse, nil))
	add(someRequest.Encode())
	add(EncodeResponse(delta.DeliveryResult{Checkpoint: someCheckpoint, RowCounts: delta.RowCounts{Stored: 1, TooOld: 2, Dropped: 3}, Differ: []int{4}}, nil))
	add(EncodeResponse(0, &Failure{Cause: Refused, Text: "no", Table: "t"}))
	add(json.Marshal(Progress{
		Fingerprint: "11 12 [3]", Resyncs: 1, DeliveryCounts: []uint64{5},
		Resync: Resync{Pass: 2, Why: "first copy", Cursor: delta.Cursor{Table: 1, Begun: true, Time: 2, Tables: 3}, Found: true, RepairedRows: 4},
	}))
	return list
}

func TestWireGolden(t *testing.T) {
	golden.CheckFormat(t, "wire.golden", append(bytes.Join(bodies(t), []byte("\n")), '\n'))
}

func TestResponseOfFifthRelease(t *testing.T) {
	got, err := DecodeResponse[HandshakeResponse]([]byte(fifthResponse))
	if err != nil || !reflect.DeepEqual(got, someResponse) {
		t.Errorf("got %+v, %v, want %+v", got, err, someResponse)
	}
}

func TestCauses(t *testing.T) {
	for err, want := range map[error]Cause{
		&catalog.ConflictError{}: Refused, fault.ErrDiskSpace: Refused, consensus.ErrDiskFull: Refused, fault.ErrCorrupt: Refused,
		fault.ErrGap: Gap, fault.ErrAhead: ClockAhead, fault.ErrUndescribed: UnknownTable,
		fault.ErrStaleDelivery: Stale, fault.ErrSuperseded: Stale, outcome.ErrDropped: Stale,
		consensus.ErrUnknownOutcome: Unavailable, consensus.ErrBusy: Unavailable, &outcome.NoMasterError{}: Unavailable, context.Canceled: Unavailable,
	} {
		body, _ := EncodeResponse(0, fmt.Errorf("wrapped: %w", err))
		if _, got := DecodeResponse[int](body); FailureOf(got).Cause != want {
			t.Errorf("%v: got %s, want %s", err, FailureOf(got).Cause, want)
		}
	}
}

func TestBodiesAreBoundedAndChecked(t *testing.T) {
	long := Compress(make([]byte, MaxRequestBytes+1))
	changed := Compress([]byte("some rows"))
	changed[len(changed)-6] ^= 1
	for _, b := range [][]byte{long, changed} {
		if got, err := Decompress(b); err == nil {
			t.Errorf("got %d bytes", len(got))
		}
	}
}

// FuzzWire checks that no input makes a decoder panic, and that the batch of a decoded request
// round-trips.
func FuzzWire(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, b := range bodies(f) {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		progressOf(apply.RetentionPin{SenderState: b})
		_, _ = Decompress(b)
		_, _ = DecodeResponse[HandshakeResponse](b)
		if r, err := DecodeDeliveryRequest(b); err == nil {
			b, _ = r.Encode()
			if again, err := DecodeDeliveryRequest(b); err != nil || !bytes.Equal(again.Payload, r.Payload) {
				t.Errorf("got %+v, %v, want %+v", again, err, r)
			}
		}
	})
}

func FuzzHandshakeRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Pipe":"ab","Database":"d","To":9}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if h, err := DecodeHandshakeRequest(b); err != nil && h.Database != "" {
			t.Errorf("got %+v together with the error %v", h, err)
		}
	})
}

// The error text is shown at the source, whose dnodes have the same numbers as the sink's.
func TestSinkLimitErrorNamesSink(t *testing.T) {
	for _, err := range []error{fault.ErrCatalogFull, &meta.Error{Code: errcode.OutOfVnodes, Text: "dnode 1 is full"}} {
		want := Failure{Cause: Refused, Text: "at the sink: " + err.Error()}
		if got := FailureOf(FailureOf(err)); *got != want {
			t.Errorf("got %+v, want %+v", *got, want)
		}
	}
}
