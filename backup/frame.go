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

// magic begins every part: the kind of file, and the version of the format.
const (
	magic  = "TARBKUP2"
	magic1 = "TARBKUP1" // without days: all rows are in the part of their vgroup
)

// checkMagic refuses what does not begin like a part.
func checkMagic(b []byte) error {
	if word := string(b[:min(len(b), len(magic))]); word != magic && word != magic1 {
		return fmt.Errorf("this is no backup, or one of a newer version: it starts with %q, want %q", word, magic)
	}
	return nil
}

// Kind says what a frame holds.
type Kind byte

// The kinds of frame.
const (
	KindShard  Kind = 1 // begins the part of one vgroup
	KindStable Kind = 2 // one super table
	KindTables Kind = 3 // tables with rows
	KindEnd    Kind = 4 // ends the part of a vgroup or a day
	KindWhole  Kind = 5 // ends the backup: all parts that it has
	KindDay    Kind = 6 // lists a day in the part of its vgroup, and begins its own part
)

// Frame is a piece of a backup with a checksum of its own.
type Frame struct {
	Kind    Kind
	Payload []byte
}

// ErrDamaged means that bytes are not those that were written.
var ErrDamaged = errors.New("the backup is damaged")

const (
	headBytes = 1 + 4 + 4
	// maxPayload bounds what is believed of a length. Who writes stays far below.
	maxPayload = 16 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Append appends the bytes of a frame.
func (f Frame) Append(dst []byte) []byte {
	return append(append(dst, f.head()...), f.Payload...)
}

// head is kind, length and checksum.
func (f Frame) head() []byte {
	b := append(make([]byte, 0, headBytes), byte(f.Kind))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(f.Payload)))
	return binary.LittleEndian.AppendUint32(b, sumOf(b, f.Payload))
}

func sumOf(head, payload []byte) uint32 {
	return crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, payload)
}

// ReadFrame reads one frame. io.EOF means that there is not a byte of one.
func ReadFrame(from io.Reader) (Frame, error) {
	var head [headBytes]byte
	if _, err := io.ReadFull(from, head[:]); err != nil {
		return Frame{}, err
	}
	n := binary.LittleEndian.Uint32(head[1:])
	if n > maxPayload {
		return Frame{}, fmt.Errorf("%w: a frame of %d bytes", ErrDamaged, n)
	}
	f := Frame{Kind: Kind(head[0]), Payload: make([]byte, n)}
	if _, err := io.ReadFull(from, f.Payload); err != nil {
		return Frame{}, cut(err)
	}
	if got, want := sumOf(head[:5], f.Payload), binary.LittleEndian.Uint32(head[5:]); got != want {
		return Frame{}, fmt.Errorf("%w: the checksum of a frame is %08x, want %08x", ErrDamaged, got, want)
	}
	return f, nil
}

// cut is err, but for the end of what should go on.
func cut(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// DecodeFrame reads the one frame that b is.
func DecodeFrame(b []byte) (Frame, error) {
	if len(b) >= headBytes && int(binary.LittleEndian.Uint32(b[1:])) > len(b)-headBytes { // ReadFrame would allocate that
		return Frame{}, fmt.Errorf("%w: %w", ErrDamaged, io.ErrUnexpectedEOF)
	}
	from := bytes.NewReader(b)
	f, err := ReadFrame(from)
	switch {
	case errors.Is(err, ErrDamaged):
		return f, err
	case err != nil:
		return f, fmt.Errorf("%w: %w", ErrDamaged, err)
	case from.Len() > 0:
		return f, fmt.Errorf("%w: %d bytes behind a frame", ErrDamaged, from.Len())
	}
	return f, nil
}

// Digest stands for the rows that one vgroup has in one day: equal digests, equal rows. How it
// is made is up to the host, and no part of the format: it is only compared.
type Digest [16]byte

// Day names the part with the rows of one vgroup whose timestamps lie in one day. Nothing in
// that part says when it was taken, so every backup that lists the same Day may share it.
type Day struct {
	Number int64 // counts days of UTC from 1970
	Rows   uint64
	Digest Digest
}

// Start returns the first instant of the day.
func (d Day) Start() time.Time { return time.Unix(d.Number*24*60*60, 0).UTC() }

// String is the date.
func (d Day) String() string { return d.Start().Format(time.DateOnly) }

func (d Day) frame() Frame {
	return Frame{KindDay, append(binary.AppendUvarint(binary.AppendVarint(nil, d.Number), d.Rows), d.Digest[:]...)}
}

func (f Frame) day() (Day, error) {
	r := read(f.Payload)
	d := Day{Number: r.Varint(), Rows: r.Uvarint()}
	r.Fill(d.Digest[:])
	return d, r.end()
}

// Known is the days that somebody has already, and need not be sent.
type Known map[Digest]bool

// MaxKnown is how many of them fit into a request: 179 years.
const MaxKnown = 1 << 16

// Append appends the digests, in any order.
func (k Known) Append(dst []byte) []byte {
	for d := range k {
		dst = append(dst, d[:]...)
	}
	return dst
}

// DecodeKnown reads what Append has written.
func DecodeKnown(b []byte) (Known, error) {
	const each = len(Digest{})
	if len(b)%each != 0 || len(b) > MaxKnown*each {
		return nil, fmt.Errorf("%d bytes are no list of at most %d digests", len(b), MaxKnown)
	}
	k := Known{}
	for ; len(b) > 0; b = b[each:] {
		k[Digest(b)] = true
	}
	return k, nil
}

// User is an account with its grants. Super users are never saved.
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
	Database string `json:"database,omitempty"` // empty: all
	Table    string `json:"table,omitempty"`    // empty: all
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
