package statedir

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file reads and writes the progress file, which lets the transfer of a snapshot resume after a
// restart. Only the receiver of the snapshot writes it, and replaces it atomically. See
// docs/internals/snapshots.md.

// progressName is the file in an incoming snapshot's directory that identifies the snapshot and
// records how much of it was received.
const progressName = "progress"

var progressMagic = checkfile.Magic{'T', 'A', 'R', 'C', 'O', 'P', 'Y', '5'}

// Progress records the part of a snapshot that is durable on the receiver.
type Progress struct {
	Snapshot  consensus.SnapshotID
	Meta      consensus.SnapshotMeta
	Files     []byte // the files written so far; see store.Loader.Sync
	HashState []byte // the marshaled SHA-256 state of the key-value pairs up to LastKey
	LastKey   []byte // the key of the last pair received
}

func (p Progress) append(dst []byte) []byte {
	dst = append(dst, p.Snapshot[:]...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.Meta.Index))
	dst = binary.AppendUvarint(dst, uint64(p.Meta.Term))
	dst = unpack.AppendPrefixed(dst, p.Meta.Record)
	dst = unpack.AppendPrefixed(unpack.AppendPrefixed(dst, p.Files), p.HashState)
	return unpack.AppendPrefixed(dst, p.LastKey)
}

func parseProgress(src []byte) (Progress, error) {
	d := unpack.Checked(src)
	var p Progress
	copy(p.Snapshot[:], d.Next(len(p.Snapshot)))
	p.Meta.Index, p.Meta.Term = id.Index(d.BigUint64()), id.Term(d.Uvarint())
	p.Meta.Record = bytes.Clone(d.Prefixed())
	p.Files, p.HashState = bytes.Clone(d.Prefixed()), bytes.Clone(d.Prefixed())
	p.LastKey = bytes.Clone(d.Prefixed())
	return p, d.End()
}

// ReadProgress returns the progress of the incoming snapshot in dir. It returns ErrNoPartialSnapshot if
// there is no snapshot to resume.
func ReadProgress(dir string) (Progress, error) {
	content, err := checkfile.Read(filepath.Join(dir, progressName), progressMagic)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, checkfile.ErrCorrupt) {
		return Progress{}, ErrNoPartialSnapshot
	}
	if err != nil {
		return Progress{}, err
	}
	p, err := parseProgress(content)
	if err != nil {
		return Progress{}, ErrNoPartialSnapshot
	}
	return p, nil
}

// ErrNoPartialSnapshot means that there is no partial snapshot to resume.
var ErrNoPartialSnapshot = errors.New("no partial snapshot to resume")

// Save atomically replaces the progress file in dir. The data that p describes must already be durable.
func (p Progress) Save(dir string) error {
	return checkfile.Write(filepath.Join(dir, progressName), progressMagic, p.append(nil))
}
