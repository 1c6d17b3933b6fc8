package peer

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"fmt"
	"io"
)

// This file defines the frames of a connection and encrypts them with AES-GCM
// (docs/internals/format/wire.md). Each direction has its own key and its own sealer, which only
// one goroutine uses at a time: first the handshake, then the connection's reader or writer.
//
// The limits depend on the connection: Beats carries votes and heartbeats, and Bulk log entries.

// frameType is the type of a frame. The values are part of the wire format.
type frameType uint8

const (
	frameNop        frameType = 1 // keep-alive
	frameMessages   frameType = 2 // messages, encoded by AppendMessages
	frameRequest    frameType = 3 // a chunk of a request
	frameReply      frameType = 4 // a chunk of a response
	frameCancel     frameType = 5 // the caller cancelled a call
	frameLineage    frameType = 6 // encoded by AppendLineage, in the handshake only
	frameVerdict    frameType = 7 // result of verifying the peer's lineage, in the handshake only
	frameSequence   frameType = 8 // the sender's WAL sequence number
	frameProbe      frameType = 9 // liveness probe; frameProbeReply is the response
	frameProbeReply frameType = 10
)

// A frame header holds the type, three zero bytes and the payload length (little endian). It is
// followed by the encrypted payload and an authentication tag over header and payload.
const (
	headerBytes = 8
	tagBytes    = 16
	// maxFrame bounds the payload of one frame on Bulk and calls. A Raft
	// message holds at most 1 MiB of entries, or a single one of up to 8 MiB.
	maxFrame = 16 << 20
	// maxBeatsFrame is the limit on Beats. It protects an arbitrator's memory from untrusted
	// clusters.
	maxBeatsFrame = 256 << 10
)

func frameLimit(c Class) int {
	if c == Beats {
		return maxBeatsFrame
	}
	return maxFrame
}

// sealer encrypts or decrypts the frames of one direction, in order. The frame number is the nonce
// and is never transmitted, so a replayed, omitted or reordered frame fails authentication.
type sealer struct {
	aead  cipher.AEAD
	count uint64
}

func newSealer(key []byte) (*sealer, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, fmt.Errorf("create cipher: %w", err)
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		return nil, fmt.Errorf("create cipher: %w", err)
	}
	return &sealer{aead: aead}, nil
}

// nonce returns the nonce for the next frame and advances the counter.
func (s *sealer) nonce() [12]byte {
	var n [12]byte
	binary.LittleEndian.PutUint64(n[:], s.count)
	s.count++
	return n
}

// beginFrame appends a frame header to dst and returns its offset. The caller appends the payload and
// then passes the offset to sealer.end.
func beginFrame(dst []byte, t frameType) ([]byte, int) {
	return append(dst, byte(t), 0, 0, 0, 0, 0, 0, 0), len(dst)
}

// end sets the length of the frame at dst[start:] and encrypts it in place.
func (s *sealer) end(dst []byte, start int) []byte {
	header := dst[start : start+headerBytes]
	payload := dst[start+headerBytes:]
	binary.LittleEndian.PutUint32(header[4:], uint32(len(payload)))
	nonce := s.nonce()
	return s.aead.Seal(dst[:start+headerBytes], nonce[:], payload, header)
}

// readFrame reads and decrypts the next frame from r. The caller owns the payload.
func (s *sealer) readFrame(r io.Reader, limit int) (frameType, []byte, error) {
	var header [headerBytes]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return 0, nil, err
	}

	n := int64(binary.LittleEndian.Uint32(header[4:])) // an int of 32 bits could be negative
	if n > int64(limit) {
		return 0, nil, fmt.Errorf("frame of %d bytes: at most %d", n, limit)
	}
	sealed, err := readBytes(r, int(n)+tagBytes)
	if err != nil {
		return 0, nil, err
	}

	nonce := s.nonce()
	payload, err := s.aead.Open(sealed[:0], nonce[:], sealed, header[:])
	if err != nil {
		return 0, nil, fmt.Errorf("decrypt frame %d: %w", s.count, err)
	}
	return frameType(header[0]), payload, nil
}

// readBytes reads n bytes. The length comes from a header that is not yet authenticated, so the
// buffer grows only as data arrives.
func readBytes(r io.Reader, n int) ([]byte, error) {
	const step = 256 << 10
	b := make([]byte, min(n, step))
	for read := 0; ; {
		if _, err := io.ReadFull(r, b[read:]); err != nil {
			return nil, err
		}
		read = len(b)
		if read == n {
			return b, nil
		}
		more := min(n-read, read) // double the buffer
		b = append(b, make([]byte, more)...)
	}
}
