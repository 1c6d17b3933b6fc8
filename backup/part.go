package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"hash"
	"io"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines the plain values that describe a backup, and reads and verifies one part of it.
// A frame is a checksummed record. A part is a magic string and a sequence of frames, and can be
// verified on its own. reader.go checks the order of the parts. There are three kinds:
//
//	part       contents                           frames
//	vgroup     the tables of one vgroup           KindShard, super tables, tables, list of days, KindEnd
//	day        its rows with timestamps in a day  KindDay, tables, KindEnd
//	manifest   the list of vgroups; always last   KindManifest

// Shard identifies the source of a part: one vgroup of a database at one log index.
type Shard struct {
	Database string     `json:"database"`
	Options  string     `json:"options"` // in CREATE DATABASE syntax
	Group    id.Group   `json:"vgroup"`
	Cluster  id.Cluster `json:"cluster"`
	Index    id.Index   `json:"index"`
	// HLCTime is the HLC timestamp of the last entry up to Index. No row version in the part is newer.
	HLCTime hlc.Timestamp `json:"stamp"`
	Taken   time.Time     `json:"taken"`
	Version string        `json:"version"` // program version, for information only
}

// Plan is a host's response to a backup request.
type Plan struct {
	Shards []Shard `json:"shards"`
	Disk   Disk    `json:"disk"`
	Users  []User  `json:"users,omitempty"`
}

// Disk specifies how much space a backup must leave free on the file system of a host's data
// directory.
type Disk struct {
	DataDir      string `json:"data_dir"` // absolute path
	ReserveBytes uint64 `json:"reserve_bytes"`
}

// PartSummary summarizes the contents of a part that has been read.
type PartSummary struct {
	Shard  Shard  `json:"shard"`
	Tables uint64 `json:"tables"`
	Rows   uint64 `json:"rows"`
	Bytes  uint64 `json:"bytes"`
	Sum    []byte `json:"sha256"` // SHA-256 of all bytes before the part's KindEnd frame

	Days []Day `json:"-"` // for a vgroup part: the days that follow it
	Day  Day   `json:"-"` // for a day part, which has no Shard: its day
}

// AddDay returns the vgroup part p with the row and byte counts of one of its days added.
func (p PartSummary) AddDay(day PartSummary) PartSummary {
	p.Rows, p.Bytes = p.Rows+day.Rows, p.Bytes+day.Bytes
	return p
}

// Manifest is the last frame of a backup. A backup without it is invalid.
type Manifest struct {
	Parts []PartSummary `json:"parts"`
	Taken time.Time     `json:"taken"` // when the last part was finished
	// Missing lists the vgroups that could not be read. A backup is complete if there are none.
	Missing []MissingVgroup `json:"missing,omitempty"`
	// Users is set only in a super user's backup of all databases.
	Users []User `json:"users,omitempty"`
}

// MissingVgroup records why a vgroup could not be backed up.
type MissingVgroup struct {
	Database string   `json:"database"`
	Group    id.Group `json:"vgroup"`
	Reason   string   `json:"reason"`
}

// String describes the missing vgroup in one line.
func (m MissingVgroup) String() string {
	return fmt.Sprintf("%s, vgroup %d: not backed up: %s", m.Database, m.Group, m.Reason)
}

// Shard decodes a KindShard frame.
func (f Frame) Shard() (s Shard, err error) { return s, f.json(KindShard, &s) }

// Manifest decodes a KindManifest frame.
func (f Frame) Manifest() (m Manifest, err error) { return m, f.json(KindManifest, &m) }

func (f Frame) json(want Kind, to any) error {
	if f.Kind != want {
		return fmt.Errorf("%w: frame kind is %d, want %d", ErrCorrupt, f.Kind, want)
	}
	if err := json.Unmarshal(f.Payload, to); err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return nil
}

// Append appends the final part of a backup, which holds m, to dst.
func (m Manifest) Append(dst []byte) ([]byte, error) {
	payload, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("write backup manifest: %w", err)
	}
	return Frame{KindManifest, payload}.Append(append(dst, magic...)), nil
}

// DecodeManifest decodes the final part of a backup.
func DecodeManifest(b []byte) (Manifest, error) {
	if err := checkMagic(b); err != nil {
		return Manifest{}, err
	}
	f, err := DecodeFrame(b[len(magic):])
	if err != nil {
		return Manifest{}, err
	}
	return f.Manifest()
}

// ReadPart reads and verifies one vgroup or day part, and does not read past its end. It calls visit
// with each frame and the totals so far, and stops if visit returns an error.
func ReadPart(from io.Reader, visit func(Frame, PartSummary) error) (PartSummary, error) {
	r, err := beginPart(from)
	if err != nil {
		return PartSummary{}, asTruncated(err)
	}
	for r.last != KindEnd {
		f, err := r.next()
		if err == nil {
			err = visit(f, r.summary)
		}
		if err != nil {
			return r.summary, err
		}
	}
	return r.summary, nil
}

// SkipToPart discards bytes up to the next place that looks like the start of a part, and
// returns their number. found is false if the input ends or fails first.
func SkipToPart(from *bufio.Reader) (skipped int64, found bool) {
	for ; ; skipped++ {
		if b, err := from.Peek(len(magic)); err != nil || string(b) == magic {
			return skipped, err == nil
		}
		_, _ = from.Discard(1) // the byte is buffered
	}
}

// partReader reads one part and performs all checks that do not depend on other parts.
type partReader struct {
	from        io.Reader
	sum         hash.Hash
	summary     PartSummary
	first, last Kind // kinds of the first and the latest frame; zero before the first
}

// beginPart reads and checks the magic. It returns io.EOF only if the input is already at its end.
func beginPart(from io.Reader) (*partReader, error) {
	word := make([]byte, len(magic))
	if n, err := io.ReadFull(from, word); n == 0 {
		return nil, err
	} else if err != nil {
		return nil, asTruncated(err)
	}
	if err := checkMagic(word); err != nil {
		return nil, err
	}
	r := &partReader{from: from, sum: sha256.New(), summary: PartSummary{Bytes: uint64(len(word))}}
	r.sum.Write(word)
	return r, nil
}

func (r *partReader) next() (Frame, error) {
	f, err := ReadFrame(r.from)
	if err != nil {
		return f, asTruncated(err)
	}
	if !r.allows(f.Kind) {
		return f, fmt.Errorf("%w: unexpected frame of kind %d", ErrCorrupt, f.Kind)
	}
	if r.last = f.Kind; r.first == 0 {
		r.first = f.Kind
	}
	err = r.record(f)
	r.sum.Write(f.header())
	r.sum.Write(f.Payload)
	r.summary.Bytes += uint64(headerBytes + len(f.Payload))
	return f, err
}

// allows reports whether a frame of this kind may come next.
func (r *partReader) allows(k Kind) bool {
	switch r.first {
	case 0:
		return k == KindShard || k == KindDay || k == KindManifest
	case KindShard:
		return k == KindTables || k == KindDay || k == KindEnd || k == KindStable && r.last <= KindStable
	case KindDay:
		return k == KindTables || k == KindEnd
	}
	return false
}

// record adds the contents of f to r.part. For a KindEnd frame, it verifies the counts and checksum.
func (r *partReader) record(f Frame) (err error) {
	p := &r.summary
	switch f.Kind {
	case KindShard:
		p.Shard, err = f.Shard()
	case KindDay:
		var d Day
		if d, err = f.day(); r.first == KindDay {
			p.Day = d
		} else {
			p.Days = append(p.Days, d)
		}
	case KindTables:
		var tables, rows uint64
		tables, rows, err = f.Counts()
		p.Tables, p.Rows = p.Tables+tables, p.Rows+rows
	case KindEnd:
		p.Sum = r.sum.Sum(nil)
		end := newPayloadReader(f.Payload)
		tables, rows := end.Uvarint(), end.Uvarint()
		if end.Err() != nil || tables != p.Tables || rows != p.Rows || !bytes.Equal(end.Rest(), p.Sum) {
			return fmt.Errorf("%w: counts or checksum do not match the end frame", ErrCorrupt)
		}
		if r.first == KindDay && rows != p.Day.Rows {
			return fmt.Errorf("%w: day has %d rows, want %d", ErrCorrupt, rows, p.Day.Rows)
		}
	}
	return err
}
