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
)

// Loader makes a store of the pairs of a Dump. The directory is none until Finish has written its
// manifest. After an error only Close may follow.
type Loader struct {
	disk    *Disk
	w       *writer
	begun   bool   // the version was there
	run     uint32 // of the file at hand
	records Records
}

// NewLoader begins in an empty directory, or goes on there with what Cut has returned.
func NewLoader(dir string, disk *Disk, kept []byte) (*Loader, error) {
	var m manifest
	if len(kept) > 0 {
		var err error
		if m, err = parseManifest(kept); err != nil {
			return nil, err
		}
	}
	orphans, highest, err := m.orphans(dir)
	for _, path := range orphans {
		err = errors.Join(err, os.Remove(path))
	}
	w := &writer{dir: dir, limit: disk.fileBytes(), done: m.open(dir), number: func() uint64 { highest++; return highest }}
	for _, f := range w.done {
		_, missing := os.Stat(f.path)
		err = errors.Join(err, missing)
	}
	return &Loader{disk: disk, w: w, begun: len(kept) > 0, records: newRecords()}, err
}

// EndsFile reports whether the pair with this key can't go into the file at hand: a Cut before it
// costs nothing.
func (l *Loader) EndsFile(key []byte) bool {
	return l.w.out != nil && (len(key) != blockKeyBytes || key[0] != dumpBlock || binary.BigEndian.Uint32(key[1:]) != l.run)
}

// Add takes the next pair, and keeps neither key nor value. What no Dump gives is an ErrCorrupt.
func (l *Loader) Add(key, value []byte) error {
	if l.EndsFile(key) {
		if err := l.w.cut(); err != nil {
			return err
		}
	}
	switch {
	case !l.begun && bytes.Equal(key, []byte{dumpStart}) && bytes.Equal(value, []byte{dumpVersion}):
		l.begun = true
		return nil
	case l.begun && len(key) > 0 && key[0] > dumpBlock:
		l.records.set(key, value)
		return nil
	case l.begun && len(key) == blockKeyBytes && key[0] == dumpBlock:
		var b Block
		r := unpack.From(value)
		l.run, l.w.like.window = binary.BigEndian.Uint32(key[1:]), Span{r.Varint(), r.Varint()}
		if b.readEntry(&r, base{}) && len(r.Rest()) == b.Size {
			b.Data = r.Bytes(uint64(b.Size))
			return l.w.add(&b)
		}
	}
	return fmt.Errorf("%w: key %.40x in a copy", ErrCorrupt, key)
}

// Cut makes what was added durable, except for the names of files, and returns what NewLoader needs
// to go on behind it. That is nil once the records have begun, which are fetched again.
func (l *Loader) Cut() (kept []byte, err error) {
	if !l.begun || l.records.bytes > 0 {
		return nil, nil
	}
	if err := l.w.cut(); err != nil {
		return nil, err
	}
	return (&manifest{files: infos(l.w.done)}).append(nil), nil
}

// Finish reads back what was written, and makes it the store as of an index, durably.
func (l *Loader) Finish(ctx context.Context, index id.Index) error {
	if err := l.w.cut(); err != nil {
		return err
	}
	p := newPacer(ctx, l.disk.tight.Load)
	for _, f := range l.w.done {
		if err := f.findDamage(nil, p); err != nil {
			return err
		}
		if f.damaged.Load() {
			return f.found.first
		}
	}
	m := manifest{index: index, records: l.w.number(), files: infos(l.w.done)}
	if err := l.records.write(numbered(l.w.dir, m.records, recordsSuffix), p); err != nil {
		return err
	}
	return m.write(l.w.dir)
}

// Close gives up the file at hand.
func (l *Loader) Close() error {
	l.w.done = nil
	return l.w.discard()
}
