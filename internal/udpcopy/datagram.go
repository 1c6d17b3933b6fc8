package udpcopy

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
)

// A datagram consists of the connection's ID, the offset of a piece, its data and a tag.
const (
	idBytes       = 8
	headerBytes   = idBytes + 8
	maxPieceBytes = 1200 // the datagram fits into the minimum MTU of IPv6
	tagBytes      = 16
)

// A Key is a random value that only the two sides of one connection share. Its first bytes are the
// connection's public ID, and the rest authenticates the datagrams.
type Key [idBytes + 16]byte

type connID [idBytes]byte

func (k *Key) id() connID { return connID(k[:]) }

// piece is a part of the stream.
type piece struct {
	offset uint64
	data   []byte
}

func (p piece) end() uint64 { return p.offset + uint64(len(p.data)) }

func (k *Key) encodeDatagram(p piece, fromDialler bool) []byte {
	b := make([]byte, 0, headerBytes+len(p.data)+tagBytes)
	b = binary.LittleEndian.AppendUint64(append(b, k[:idBytes]...), p.offset)
	b = append(b, p.data...)
	return append(b, k.tag(b, fromDialler)...)
}

// decodeDatagram returns the piece in b, which it aliases, and reports whether b is authentic.
func (k *Key) decodeDatagram(b []byte, fromDialler bool) (piece, bool) {
	end := len(b) - tagBytes
	if end <= headerBytes || !hmac.Equal(b[end:], k.tag(b[:end], fromDialler)) {
		return piece{}, false
	}
	return piece{binary.LittleEndian.Uint64(b[idBytes:]), b[headerBytes:end]}, true
}

// tag authenticates b and its direction, so that a datagram cannot be reflected to its sender.
func (k *Key) tag(b []byte, fromDialler bool) []byte {
	label := "copy 1 acceptor"
	if fromDialler {
		label = "copy 1 dialler"
	}
	mac := hmac.New(sha256.New, k[idBytes:])
	mac.Write([]byte(label))
	mac.Write(b)
	return mac.Sum(nil)[:tagBytes]
}
