package replication

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file defines the two calls that the source cluster of a pipe makes to the sink cluster:
//
//	call        request   response               purpose
//	handshake   Hello     Welcome                ask how much of a source vgroup's log the sink has
//	delivery    Request   delta.DeliveryResult   send tables and rows to one vgroup of the sink
//
// Each vgroup of the sink stores how much it has as a stream checkpoint. The messages are plain
// values, and their encoding and compression follow below.
//
// Their field names and JSON tags are the wire format, and must not change;
// see docs/internals/format/pipe.md.

// A Sink is the receiving cluster. Both methods are safe to retry. FailureOf classifies their errors.
type Sink interface {
	Handshake(ctx context.Context, h HandshakeRequest) (HandshakeResponse, error)
	Deliver(ctx context.Context, r DeliveryRequest) (delta.DeliveryResult, error)
}

// HandshakeRequest is the handshake request. A stream sends it when it starts and then every few seconds.
type HandshakeRequest struct {
	Pipe     string
	Cluster  id.Cluster
	From     string      // endpoint of the sending host
	Stream   op.StreamID // Stream.Sink is not set
	Database string
	Options  meta.Options // used to create the database if it is missing
	// SchemaOwner is the cluster that may drop and rename columns, according to the source.
	SchemaOwner meta.SchemaOwner `json:",omitzero"`
	// To, if not zero, is the only cluster that may answer. It is set for addresses that were
	// discovered rather than configured.
	To id.Cluster `json:",omitzero"`
	// Mark identifies the tnode restore, if any, that the source's database descends from.
	Mark meta.RestoreMark `json:",omitzero"`
}

// HandshakeResponse is the handshake response: the sink's state for a stream.
//
// Lost matters if pipes form a ring, such as A → B → C → A. The source C normally does not send A's own
// rows back to the sink A. If A sent them before the time in Lost, it may no longer have them, so C
// returns them in a resync.
type HandshakeResponse struct {
	Cluster     id.Cluster            // permanent ID of the sink
	Origin      id.Cluster            // ID that marks the sink's writes; changes with each tnode recover
	Groups      []id.Group            // vgroups of the database, in shard order
	Checkpoints []op.StreamCheckpoint `json:"Receipts"`   // stream checkpoint of each vgroup
	Direct      []id.Cluster          `json:",omitempty"` // origins that recently delivered to every vgroup
	Oldest      int64                 // oldest timestamp that every vgroup retains
	Lost        []hlc.Timestamp       `json:",omitempty"` // when each vgroup last suspected that it had lost data; see above
	Newest      id.Group              `json:",omitzero"`  // highest source vgroup that has a checkpoint
	OneWay      bool                  `json:",omitzero"`  // the sink has no outgoing pipe for the database
	Empty       bool                  `json:"-"`          // the database has no tables or super tables; used only at the sink
	Clock       time.Time             // the sink's time when it responded
	// Hosts holds the URL of each dnode of the sink. An empty URL is currently unknown.
	Hosts map[id.Host]string `json:",omitempty"`
}

// A DeliveryRequest is a delivery with its destination.
type DeliveryRequest struct {
	Database string
	Group    id.Group
	// Client is set by the sink host that authenticated the request. It overwrites any value from
	// the source.
	Client Client `json:",omitzero"`
	delta.Delivery
}

// Client is the account and the address from which a delivery came.
type Client struct{ User, Address string }

// MaxRequestBytes limits the size of a request, both compressed and uncompressed.
const MaxRequestBytes = 4 << 20

// Encode returns the wire encoding of r: a line of JSON followed by the payload. See
// docs/internals/format/pipe.md.
func (r *DeliveryRequest) Encode() ([]byte, error) {
	header, err := json.Marshal(r)
	return slices.Concat(header, []byte{'\n'}, r.Payload), err
}

// DecodeDeliveryRequest decodes the output of Request.Encode. r.Payload aliases b and is not validated.
func DecodeDeliveryRequest(b []byte) (r DeliveryRequest, err error) {
	header, payload, _ := bytes.Cut(b, []byte{'\n'})
	if err := decodeHeader(header, &r); err != nil {
		return DeliveryRequest{}, fmt.Errorf("decode delivery: %w", err)
	}
	r.Payload = payload
	return r, nil
}

// DecodeHandshakeRequest decodes a JSON-encoded Hello.
func DecodeHandshakeRequest(b []byte) (h HandshakeRequest, _ error) {
	if err := decodeHeader(b, &h); err != nil {
		return HandshakeRequest{}, fmt.Errorf("decode handshake: %w", err)
	}
	return h, nil
}

// maxHeaderBytes limits the JSON header. It names the database, so it is parsed before authorization.
const maxHeaderBytes = 64 << 10

func decodeHeader(b []byte, into any) error {
	if len(b) > maxHeaderBytes {
		return fmt.Errorf("JSON header has %d bytes, the limit is %d", len(b), maxHeaderBytes)
	}
	return json.Unmarshal(b, into)
}

// The constructors fail only on invalid options, and these are constants. Blocks are
// compressed already, so the fastest level is enough for the remaining names and headers.
var (
	compressor, _   = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(1<<20))
	decompressor, _ = zstd.NewReader(nil, zstd.WithDecoderMaxMemory(MaxRequestBytes))
)

// Compress encodes a request body for another cluster: zstd, with a checksum.
func Compress(b []byte) []byte { return compressor.EncodeAll(b, nil) }

// Decompress reverses Compress. It fails if the result exceeds MaxRequestBytes.
func Decompress(b []byte) ([]byte, error) {
	b, err := decompressor.DecodeAll(b, nil)
	if err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	return b, nil
}

// response is the wire form of a call's result, between hosts and between clusters.
type response[T any] struct {
	Result  *T       `json:",omitempty"`
	Failure *Failure `json:",omitempty"`
}

// EncodeResponse encodes the result or the error of a call as JSON.
func EncodeResponse[T any](result T, err error) ([]byte, error) {
	if err != nil {
		return json.Marshal(response[T]{Failure: FailureOf(err)})
	}
	return json.Marshal(response[T]{Result: &result})
}

// DecodeResponse decodes the output of EncodeResponse. Any error is a *Failure.
func DecodeResponse[T any](b []byte) (result T, _ error) {
	var a response[T]
	switch err := json.Unmarshal(b, &a); {
	case err == nil && a.Failure != nil:
		return result, a.Failure
	case err != nil || a.Result == nil:
		return result, &Failure{Cause: Unavailable, Text: fmt.Sprintf("not a valid tnode response: %.100q", b)}
	}
	return *a.Result, nil
}
