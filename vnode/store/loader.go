package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
	"github.com/tarbitrator/tarbitrator/vnode/store/kv"
)

// This file builds a store from a snapshot that another replica sends as sorted key-value pairs
// (dump.go). Blocks arrive in runs, one for each file of the sender and one for its unflushed rows,
// and each run starts a new file here. The store's records, such as table definitions, follow.
// One goroutine calls Add for each pair, Sync to save a resume point, and Finish after the last pair.

// A Loader builds a store from the pairs of a Dump. The directory is not a valid store until
// Finish has written the manifest. After an error, only Close may be called.
type Loader struct {
	disk    *Disk
	w       *writer
	begun   bool           // the first pair, which holds the format version, has been received
	base    id.Index       // the entry up to which the snapshot omits rows; zero if it is complete
	run     uint32         // run of the current file
	damage  []DamagedRange // rows that the sender has lost
	records kv.Editor
}

// NewLoader starts a load in the empty directory dir, or resumes one if resumeState is a result of
// Loader.Sync. sections is as in Config.
func NewLoader(dir string, disk *Disk, sections SectionsFunc, resumeState []byte) (*Loader, error) {
	var m manifest
	if len(resumeState) > 0 {
		var err error
		if m, err = parseManifest(resumeState); err != nil {
			return nil, err
		}
	}
	orphans, highest, err := m.orphans(dir)
	for _, path := range orphans {
		err = errors.Join(err, os.Remove(path))
	}
	w := &writer{dir: dir, limit: disk.maxFileBytes(), done: m.open(dir), nextNumber: func() uint64 { highest++; return highest }}
	w.sharing.sections = sections
	for _, f := range w.done {
		_, missing := os.Stat(f.path)
		err = errors.Join(err, missing)
	}
	return &Loader{disk: disk, w: w, begun: len(resumeState) > 0, base: m.index, records: kv.New()}, err
}

// EndsFile reports whether the pair with this key ends the current file. A Sync before such a
// pair has no extra cost.
func (l *Loader) EndsFile(key []byte) bool {
	return l.w.out != nil && (len(key) != blockKeyBytes || key[0] != dumpBlock || binary.BigEndian.Uint32(key[1:]) != l.run)
}

// Add adds the next pair. It does not retain key or value. It returns ErrCorrupt for a pair that
// no Dump produces.
func (l *Loader) Add(key, value []byte) error {
	if l.EndsFile(key) {
		if err := l.w.finishFile(); err != nil {
			return err
		}
	}

	switch {
	case !l.begun && bytes.Equal(key, []byte{dumpStart}):
		l.base, l.begun = parseDumpHeader(value)
		if l.begun {
			return nil
		}
	case l.base > 0 && EndsRun(key) && len(value) == 0:
		return nil
	case l.base > 0 && len(key) == damageKeyBytes && key[0] == dumpDamage:
		r := unpack.From(value)
		l.damage = append(l.damage, decodeRanges(&r)...)
		if r.End() == nil {
			return nil
		}
	case l.begun && len(key) > 0 && key[0] > dumpDamage:
		l.records.Set(key, value)
		return nil
	case l.begun && len(key) == blockKeyBytes && key[0] == dumpBlock:
		var b Block
		r := unpack.From(value)
		l.run, l.w.template.window = binary.BigEndian.Uint32(key[1:]), Span{r.Varint(), r.Varint()}
		if b.readEntry(&r, base{}) && len(r.Rest()) == b.Size {
			b.Data = r.Bytes(uint64(b.Size))
			return l.w.add(&b)
		}
	}
	return fmt.Errorf("%w: invalid snapshot key %.40x", ErrCorrupt, key)
}

// parseDumpHeader decodes the output of Dump.header.
func parseDumpHeader(value []byte) (base id.Index, ok bool) {
	r := unpack.From(value)
	switch r.Byte() {
	case dumpVersion:
	case dumpIncremental:
		base = id.Index(r.Uvarint())
	default:
		return 0, false
	}
	return base, r.End() == nil
}

// Sync syncs the added data, but not the directory, and returns the state that NewLoader needs to
// resume from this point. It returns nil once damaged ranges or records have been added; they are
// fetched again.
func (l *Loader) Sync() (resumeState []byte, err error) {
	if !l.begun || len(l.damage) > 0 || l.records.DiskBytes() > 0 {
		return nil, nil
	}
	if err := l.w.finishFile(); err != nil {
		return nil, err
	}
	return (&manifest{index: l.base, files: infos(l.w.done)}).append(nil), nil
}

// Finish verifies the written files and durably installs them as the store as of index. If the
// snapshot has a base, the new store shares the row files of current, the receiver's store. Finish does
// not change current.
func (l *Loader) Finish(ctx context.Context, index id.Index, current *Store) error {
	if err := l.w.finishFile(); err != nil {
		return err
	}

	t := fileio.NewThrottle(ctx, l.disk.Lull, l.disk.lowSpace.Load)
	for _, f := range l.w.done {
		if err := f.findDamage(nil, t); err != nil {
			return err
		}
		if f.damaged.Load() {
			return f.found.first
		}
	}
	if err := l.w.writeDamaged(mergeRanges(l.damage)); err != nil {
		return err
	}

	m := manifest{index: index, records: recordFiles{base: l.w.nextNumber()}, files: infos(l.w.done)}
	if l.base > 0 {
		// The links take the numbers after those of the received files, but must sort as older (byAge).
		linked, highest, err := current.linkFiles(l.w.dir, l.base, index, m.records.base)
		if err != nil {
			return err
		}
		for i := range m.files {
			m.files[i].firstNumber += highest
		}
		m.files = append(m.files, linked...)
		m.records.base += highest + 1
	}

	if err := writeRecords(numberedPath(l.w.dir, m.records.base, recordsSuffix), kv.Delta{To: l.records.Map}, t); err != nil {
		return err
	}
	m.forgetHistory()
	return m.write(l.w.dir)
}

// Close discards the unfinished file, if any.
func (l *Loader) Close() error {
	l.w.done = nil
	return l.w.discard()
}
