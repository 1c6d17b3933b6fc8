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
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// Sink is the other cluster. Both calls may be repeated. FailureOf says what their errors mean.
type Sink interface {
	Greet(ctx context.Context, h Hello) (Welcome, error)
	Deliver(ctx context.Context, r Request) (vnode.Delivered, error)
}

// Hello begins a stream, and is said again every few seconds.
type Hello struct {
	Pipe     string
	Cluster  id.Cluster
	From     string         // the end point of the host that sends
	Stream   vnode.StreamID // without its Sink
	Database string
	Options  mnode.Options // a database that is missing gets these
	// SchemaOwner is the owner of the database, as far as the source knows.
	SchemaOwner mnode.SchemaOwner `json:",omitzero"`
	// To is the only cluster that is to answer, at an address that the pipe was not given; zero: any.
	To id.Cluster `json:",omitzero"`
	// Mark is the restore mark of the source's database.
	Mark mnode.RestoreMark `json:",omitzero"`
}

// Welcome is what a sink has of a stream.
type Welcome struct {
	Cluster  id.Cluster
	Origin   id.Cluster
	Groups   []id.Group      // of the database, as tables are dealt over them
	Receipts []vnode.Receipt // of each
	Direct   []id.Cluster    `json:",omitempty"` // the origins that all of them have heard of lately
	Oldest   int64           // the smallest timestamp that all of them keep
	Lost     []hlc.Stamp     `json:",omitempty"` // see vnode.Sink
	Newest   id.Group        `json:",omitzero"`  // the last vgroup of the source that has a receipt
	OneWay   bool            `json:",omitzero"`  // no pipe leaves the database at the sink
	Empty    bool            `json:"-"`          // the database has no tables or super tables; used only at the sink
	Clock    time.Time
	// Hosts is the URL of each of its dnodes; empty: not known now.
	Hosts map[id.Host]string `json:",omitempty"`
}

// Request is a delivery with its address.
type Request struct {
	Database string
	Group    id.Group
	// Client is set by the host of the sink that has authenticated the request, whatever the source has sent.
	Client Client `json:",omitzero"`
	vnode.Delivery
}

// Client is the account and the address from which a delivery came.
type Client struct{ User, Address string }

// MaxRequestBytes bounds a request, compressed or not.
const MaxRequestBytes = 4 << 20

// Encode is the bytes of a request: a line of JSON, and the parcel (docs/format/pipe.md).
func (r *Request) Encode() ([]byte, error) {
	head, err := json.Marshal(r)
	return slices.Concat(head, []byte{'\n'}, r.Parcel), err
}

// DecodeRequest reads what Encode wrote. The parcel is a part of b, and is not looked at.
func DecodeRequest(b []byte) (r Request, err error) {
	head, parcel, _ := bytes.Cut(b, []byte{'\n'})
	if err := decodeHead(head, &r); err != nil {
		return Request{}, fmt.Errorf("read a delivery: %w", err)
	}
	r.Parcel = parcel
	return r, nil
}

// DecodeHello reads the JSON of a greeting.
func DecodeHello(b []byte) (h Hello, _ error) {
	if err := decodeHead(b, &h); err != nil {
		return Hello{}, fmt.Errorf("read a greeting: %w", err)
	}
	return h, nil
}

// maxHeadBytes bounds the JSON that names the database, and so is read before rights can be checked.
const maxHeadBytes = 64 << 10

func decodeHead(b []byte, into any) error {
	if len(b) > maxHeadBytes {
		return fmt.Errorf("%d bytes of JSON, want %d at most", len(b), maxHeadBytes)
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

// answer is what a call has returned, between hosts and between clusters.
type answer[T any] struct {
	Result  *T       `json:",omitempty"`
	Failure *Failure `json:",omitempty"`
}

// EncodeAnswer is the JSON of what a call has returned.
func EncodeAnswer[T any](result T, err error) ([]byte, error) {
	if err != nil {
		return json.Marshal(answer[T]{Failure: FailureOf(err)})
	}
	return json.Marshal(answer[T]{Result: &result})
}

// DecodeAnswer reads it. Its error is a *Failure.
func DecodeAnswer[T any](b []byte) (result T, _ error) {
	var a answer[T]
	switch err := json.Unmarshal(b, &a); {
	case err == nil && a.Failure != nil:
		return result, a.Failure
	case err != nil || a.Result == nil:
		return result, &Failure{Cause: Silent, Text: fmt.Sprintf("that is no answer of a tnode: %.100q", b)}
	}
	return *a.Result, nil
}
