package replication

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/klauspost/compress/zstd"
)

// This file encodes and compresses the messages of wire.go. The input comes from another cluster, so
// the size of a request is limited before it is parsed. All functions are safe for concurrent use.

// MaxRequestBytes limits the size of a request, both compressed and uncompressed.
const MaxRequestBytes = 4 << 20

// Encode returns the wire encoding of r: a line of JSON followed by the payload.
func (r *DeliveryRequest) Encode() ([]byte, error) {
	header, err := json.Marshal(r)
	return slices.Concat(header, []byte{'\n'}, r.Payload), err
}

// DecodeDeliveryRequest decodes the output of DeliveryRequest.Encode. r.Payload aliases b and is not validated.
func DecodeDeliveryRequest(b []byte) (r DeliveryRequest, err error) {
	header, payload, _ := bytes.Cut(b, []byte{'\n'})
	if err := decodeHeader(header, &r); err != nil {
		return DeliveryRequest{}, fmt.Errorf("decode delivery: %w", err)
	}
	r.Payload = payload
	return r, nil
}

// DecodeHandshakeRequest decodes a JSON-encoded HandshakeRequest.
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
