package consensus

import (
	"encoding/binary"
	"errors"

	"github.com/klauspost/compress/s2"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file encodes the requests, responses and errors of a snapshot transfer between two hosts
// (snapshot_receive.go and snapshot_send.go). It keeps no state, and decoded values alias their
// input. The method names and encodings are part of the wire format.

// The methods of a snapshot transfer; see docs/internals/format/wire.md. The receiver pulls the chunks, so
// it never gets more data than it has requested.
const (
	callOpenSnapshot   = "copy.open"
	callReadSnapshot   = "copy.read"
	callDigestSnapshot = "copy.digest"
)

// codeCompacted is the peer.CallError code for ErrCompacted.
const codeCompacted = 1

// toCallError converts err to the form that is sent to the other host.
func toCallError(err error) error {
	if errors.Is(err, core.ErrCompacted) {
		return &peer.CallError{Code: codeCompacted, Text: core.ErrCompacted.Error()}
	}
	return err
}

// fromCallError is the inverse of toCallError.
func fromCallError(err error) error {
	if callErr, ok := errors.AsType[*peer.CallError](err); ok && callErr.Code == codeCompacted {
		return core.ErrCompacted
	}
	return err
}

// openRequest is a request for a snapshot with an index greater than above.
type openRequest struct {
	group id.Group
	above id.Index
	base  SnapshotBase // may be empty
}

// maxBaseBytes limits the size of a SnapshotBase.
const maxBaseBytes = 1 << 10

// openResponse is the response to openRequest.
type openResponse struct {
	snapshot SnapshotID
	meta     SnapshotMeta
	bytes    uint64 // approximate
}

// readRequest identifies an open snapshot and, for a read, the position to continue from.
type readRequest struct {
	group    id.Group
	snapshot SnapshotID
	after    []byte // nil means the beginning
}

// chunkList is the response to copy.read: the chunks that follow a position.
type chunkList struct {
	list []chunk
	end  bool // the snapshot has no further chunks
}

// chunk is a part of a snapshot's data and the position after it.
type chunk struct{ data, next []byte }

func (o openRequest) encode() []byte {
	return append(appendUvarints(nil, uint64(o.group), uint64(o.above)), o.base...)
}

func decodeOpenRequest(b []byte) (openRequest, error) {
	d := unpack.From(b)
	o := openRequest{group: id.Group(d.Uvarint()), above: id.Index(d.Uvarint())}
	o.base = SnapshotBase(d.Bytes(min(uint64(len(d.Rest())), maxBaseBytes)))
	return o, d.End()
}

func (o openResponse) encode() []byte {
	b := append([]byte(nil), o.snapshot[:]...)
	b = appendUvarints(b, uint64(o.meta.Index), uint64(o.meta.Term), o.bytes)
	return append(b, o.meta.Record...)
}

func decodeOpenResponse(b []byte) (openResponse, error) {
	d := unpack.From(b)
	var o openResponse
	d.Fill(o.snapshot[:])
	o.meta.Index, o.meta.Term, o.bytes = id.Index(d.Uvarint()), id.Term(d.Uvarint()), d.Uvarint()
	o.meta.Record = d.Rest()
	if d.Err() == nil {
		d.Fail(o.meta.Check())
	}
	return o, d.Err()
}

func (r readRequest) encode() []byte {
	b := append(binary.AppendUvarint(nil, uint64(r.group)), r.snapshot[:]...)
	return append(b, r.after...)
}

func decodeReadRequest(b []byte) (readRequest, error) {
	d := unpack.From(b)
	a := readRequest{group: id.Group(d.Uvarint())}
	d.Fill(a.snapshot[:])
	a.after = d.Bytes(uint64(len(d.Rest())))
	return a, d.Err()
}

func (l chunkList) encode() []byte {
	size := 1
	for _, x := range l.list {
		size += len(x.data) + len(x.next) + 2*binary.MaxVarintLen32
	}

	b := make([]byte, 1, size)
	if l.end {
		b[0] = 1
	}
	for _, x := range l.list {
		for _, part := range [][]byte{x.data, x.next} {
			b = append(binary.AppendUvarint(b, uint64(len(part))), part...)
		}
	}
	return b
}

const (
	// compressedMark starts a response to copy.read that continues with the S2 block of a plain response.
	compressedMark = 2
	// maxCompressedBytes limits the size of that plain response.
	maxCompressedBytes = 2 * maxResponseBytes
)

// compressChunks compresses an encoded chunkList, if that makes it smaller. The blocks of different
// tables repeat timestamps and write times, which their files store only once.
func compressChunks(plain []byte) []byte {
	if len(plain) > maxCompressedBytes {
		return plain
	}
	compressed := s2.Encode(nil, plain) //nolint:staticcheck // S2 is part of the protocol, which older peers speak too
	if 1+len(compressed) >= len(plain) {
		return plain
	}
	return append([]byte{compressedMark}, compressed...)
}

// decompressChunks is the inverse of compressChunks.
func decompressChunks(b []byte) ([]byte, error) {
	if len(b) == 0 || b[0] != compressedMark {
		return b, nil
	}
	if size, err := s2.DecodedLen(b[1:]); err != nil || size > maxCompressedBytes {
		return nil, errors.New("compressed snapshot chunks have an invalid size")
	}
	return s2.Decode(nil, b[1:])
}

// decodeChunks decodes and validates a response. Every position in the result is non-empty, and
// so is usable in the next request.
func decodeChunks(b []byte) (chunkList, error) {
	b, err := decompressChunks(b)
	if err != nil {
		return chunkList{}, err
	}

	d := unpack.From(b)
	p := chunkList{end: d.Flags(1) != 0}
	for len(d.Rest()) > 0 {
		x := chunk{data: d.Bytes(d.Uvarint()), next: d.Bytes(d.Uvarint())}
		if len(x.next) == 0 {
			d.Fail(errors.New("snapshot chunk has no next position"))
		}
		p.list = append(p.list, x)
	}

	if !p.end && len(p.list) == 0 {
		d.Fail(errors.New("response has neither a snapshot chunk nor an end marker"))
	}
	return p, d.Err()
}
