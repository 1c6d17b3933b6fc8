package backup

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"
)

// This file defines the frame, from which every part of a backup is built: a kind (1 byte), the
// payload length (4), a CRC-32C of these two and the payload (4), and the payload. It also defines
// days and their digests, which let a backup omit the rows that an earlier one holds, and the JSON
// form of users.

// magic is the first bytes of every part. It identifies the file type and the format version.
const (
	magic  = "TARBKUP2"
	magic1 = "TARBKUP1" // version 1 has no day parts: all rows are in the part of their vgroup
)

// checkMagic returns an error unless b begins with the magic of a supported version.
func checkMagic(b []byte) error {
	if word := string(b[:min(len(b), len(magic))]); word != magic && word != magic1 {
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
)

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
	if len(b) >= headerBytes && int(binary.LittleEndian.Uint32(b[1:])) > len(b)-headerBytes { // check before ReadFrame allocates the payload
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

// Digest is a hash of one vgroup's rows in one day. Equal digests imply equal rows. The host chooses
// the algorithm, which is not part of the format, because digests are only compared.
type Digest [16]byte

// Day identifies the part that holds one vgroup's rows with timestamps in one day. That part does not
// record when it was taken, so all backups that list the same Day can share it.
type Day struct {
	Number int64 // days since 1970-01-01, in UTC
	Rows   uint64
	Digest Digest
}

// Start returns the first instant of the day.
func (d Day) Start() time.Time { return time.Unix(d.Number*24*60*60, 0).UTC() }

// String returns the date as YYYY-MM-DD.
func (d Day) String() string { return d.Start().Format(time.DateOnly) }

func (d Day) frame() Frame {
	return Frame{KindDay, append(binary.AppendUvarint(binary.AppendVarint(nil, d.Number), d.Rows), d.Digest[:]...)}
}

func (f Frame) day() (Day, error) {
	r := newPayloadReader(f.Payload)
	d := Day{Number: r.Varint(), Rows: r.Uvarint()}
	r.Fill(d.Digest[:])
	return d, r.end()
}

// DigestSet identifies the days that the receiver already has and that need not be sent.
type DigestSet map[Digest]bool

// MaxDigests is the maximum number of digests in a request. It corresponds to 179 years.
const MaxDigests = 1 << 16

// Append appends the digests to dst, in unspecified order.
func (k DigestSet) Append(dst []byte) []byte {
	for d := range k {
		dst = append(dst, d[:]...)
	}
	return dst
}

// DecodeDigestSet decodes the output of DigestSet.Append.
func DecodeDigestSet(b []byte) (DigestSet, error) {
	const each = len(Digest{})
	if len(b)%each != 0 || len(b) > MaxDigests*each {
		return nil, fmt.Errorf("invalid digest list of %d bytes; the limit is %d digests", len(b), MaxDigests)
	}
	k := DigestSet{}
	for ; len(b) > 0; b = b[each:] {
		k[Digest(b)] = true
	}
	return k, nil
}

// User is an account with its grants. Super users are never backed up.
type User struct {
	Name     string  `json:"name"`
	Hash     string  `json:"password_hash"`              // argon2id in PHC form
	Default  bool    `json:"default_password,omitempty"` // the password is the well-known initial one
	Enabled  bool    `json:"enabled"`
	Sysinfo  bool    `json:"sysinfo"`
	CreateDB bool    `json:"createdb"`
	Grants   []Grant `json:"grants,omitempty"`

	ImportUsers bool `json:"importusers,omitempty"`
}

// Grant is a right on one table, one database or all databases.
type Grant struct {
	Database string `json:"database,omitempty"` // empty means all databases
	Table    string `json:"table,omitempty"`    // empty means all tables
	Of       string `json:"stable,omitempty"`   // the super table of Table, if any
	Read     bool   `json:"read,omitempty"`
	Write    bool   `json:"write,omitempty"`

	Replicate bool `json:"replicate,omitempty"`
}

// DecodeUser parses the JSON form of a user.
func DecodeUser(b []byte) (u User, err error) {
	if err := json.Unmarshal(b, &u); err != nil {
		return u, fmt.Errorf("decode user: %w", err)
	}
	return u, nil
}
