package backup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// This file defines the frame, the checksummed unit from which a backup is built: a kind (1 byte),
// the payload length (4), a CRC-32C of these two and the payload (4), and the payload. A part is a
// magic string followed by frames. It holds one vgroup's tables, one day of its rows, or the
// manifest.

// A magic is the first bytes of every part. It identifies the file type and the format version.
const (
	magic = "TARBKUP3"
	// magicV2 begins the days that an incremental backup shares with an older base. They lack KindBlocks.
	magicV2 = "TARBKUP2"
	magicV1 = "TARBKUP1"
)

// ErrOlder means that a backup is too old to be restored.
var ErrOlder = errors.New("the backup has the format of a release before 0.3.0, which this version cannot read: " +
	"restore it into a new cluster of release 0.3.0, and back that up; see tnode help operate/upgrade#older-releases")

func isMagic(word []byte) bool { return string(word) == magic || string(word) == magicV2 }

// checkMagic returns an error unless b begins with the magic of a supported version.
func checkMagic(b []byte) error {
	switch word := b[:min(len(b), len(magic))]; {
	case string(word) == magicV1:
		return ErrOlder
	case !isMagic(word):
		return fmt.Errorf("not a backup, or written by a newer version: starts with %q, want %q", word, magic)
	}
	return nil
}

// Kind identifies the contents of a frame.
type Kind byte

// The kinds of frame.
const (
	KindShard    Kind = 1 // begins the part of one vgroup
	KindStable   Kind = 2 // one super table
	KindTables   Kind = 3 // tables with rows
	KindEnd      Kind = 4 // ends the part of a vgroup or a day
	KindManifest Kind = 5 // ends the backup and lists its parts
	KindDay      Kind = 6 // lists a day in the part of its vgroup; also begins the day's own part
	KindBlocks   Kind = 7 // like KindTables, but some of the rows are in blocks
)

// HasTables reports whether frames of this kind hold tables.
func (k Kind) HasTables() bool { return k == KindTables || k == KindBlocks }

// Frame is the unit of a backup that has its own checksum.
type Frame struct {
	Kind    Kind
	Payload []byte
}

// ErrCorrupt means that a backup is corrupt.
var ErrCorrupt = errors.New("the backup is damaged")

const (
	headerBytes = 1 + 4 + 4
	// maxPayload is the largest payload length that a reader accepts. Writers stay far below it.
	maxPayload = 16 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Append appends the encoded frame to dst.
func (f Frame) Append(dst []byte) []byte {
	return append(append(dst, f.header()...), f.Payload...)
}

// header returns the frame header: kind, payload length and checksum.
func (f Frame) header() []byte {
	b := append(make([]byte, 0, headerBytes), byte(f.Kind))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(f.Payload)))
	return binary.LittleEndian.AppendUint32(b, frameChecksum(b, f.Payload))
}

func frameChecksum(head, payload []byte) uint32 {
	return crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, payload)
}

// ReadFrame reads one frame and verifies its checksum. It returns io.EOF only if the input ends
// before the first byte of the frame.
func ReadFrame(from io.Reader) (Frame, error) {
	var head [headerBytes]byte
	if _, err := io.ReadFull(from, head[:]); err != nil {
		return Frame{}, err
	}
	n := binary.LittleEndian.Uint32(head[1:])
	if n > maxPayload {
		return Frame{}, fmt.Errorf("%w: frame of %d bytes exceeds the size limit", ErrCorrupt, n)
	}
	f := Frame{Kind: Kind(head[0]), Payload: make([]byte, n)}
	if _, err := io.ReadFull(from, f.Payload); err != nil {
		return Frame{}, unexpectedEOF(err)
	}
	if got, want := frameChecksum(head[:5], f.Payload), binary.LittleEndian.Uint32(head[5:]); got != want {
		return Frame{}, fmt.Errorf("%w: frame checksum is %08x, want %08x", ErrCorrupt, got, want)
	}
	return f, nil
}

// unexpectedEOF converts io.EOF to io.ErrUnexpectedEOF and returns other errors unchanged.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// DecodeFrame decodes b, which must contain exactly one frame. All its errors wrap ErrCorrupt.
func DecodeFrame(b []byte) (Frame, error) {
	// Check the length before ReadFrame allocates the payload.
	if len(b) >= headerBytes && int(binary.LittleEndian.Uint32(b[1:])) > len(b)-headerBytes {
		return Frame{}, fmt.Errorf("%w: %w", ErrCorrupt, io.ErrUnexpectedEOF)
	}
	from := bytes.NewReader(b)
	f, err := ReadFrame(from)
	switch {
	case errors.Is(err, ErrCorrupt):
		return f, err
	case err != nil:
		return f, fmt.Errorf("%w: %w", ErrCorrupt, err)
	case from.Len() > 0:
		return f, fmt.Errorf("%w: %d trailing bytes after a frame", ErrCorrupt, from.Len())
	}
	return f, nil
}
