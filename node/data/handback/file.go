package handback

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file keeps the entries of a Service on disk, in one checksummed file that exists only while there are any.
// A vgroup has one entry in flight, and each append stores the commit index, so a boot adds about one entry for each group.

const fileName = "handback" // in the data directory

var fileMagic = checkfile.Magic([]byte("TARHAND1"))

// Open returns a Service with the entries that earlier processes have left. It reports a damaged file only in the log.
func Open(c Config) (*Service, error) {
	s := &Service{Config: c}
	content, err := checkfile.Read(s.path(), fileMagic)
	if err == nil {
		s.entries, err = decodeEntries(content)
	}

	switch {
	case err == nil, errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, checkfile.ErrCorrupt):
		s.Log.Error("saved writes from before a boot are damaged, and cannot be handed back", "file", s.path(), "err", err)
		s.unsaved = true
	default:
		return nil, fmt.Errorf("read the saved writes from before a boot: %w", err)
	}

	for _, e := range s.entries {
		s.sources.Store(e.group, nil)
	}
	return s, nil
}

func (s *Service) path() string { return filepath.Join(s.DataDir, fileName) }

// SaveUncommitted adds the entries of log that are not known to be committed. Call it after a boot, before the groups run.
//
// No error stops the start. If the disk is full, the entries stay in memory, and Run writes the file as soon as it can.
func (s *Service) SaveUncommitted(log core.LogReader) {
	for _, g := range log.Groups() {
		if err := s.addUncommitted(log, g); err != nil {
			s.Log.Error("reading the last writes from before the boot failed; they cannot be handed back", "group", g.Group, "err", err)
		}
	}
	s.save()
}

func (s *Service) addUncommitted(log core.LogReader, g wal.GroupState) error {
	group, _ := s.Host.View().Group(g.Group)
	if len(group.Members) == 1 { // no other host can overwrite the log
		return nil
	}

	after := max(g.Hard.Commit, g.Checkpoint, g.Start.Index)
	if after >= g.Last.Index {
		return nil
	}
	previous, err := lastTime(log, g, after)
	if err != nil {
		return err
	}

	for after < g.Last.Index {
		read, err := core.ReadEntries(log, g.Group, after, g.Last.Index, math.MaxUint64)
		if err != nil {
			return err
		}
		for _, found := range read {
			e := &entry{group: g.Group, index: found.Index, term: found.Term, database: group.Database, followsState: previous == 0}
			e.data = op.Backdate(found.Data, previous)
			s.add(e)
			after, previous = found.Index, max(previous, op.LastTime(found.Data))
		}
	}
	return nil
}

// lastTime returns the last HLC timestamp in the log of g up to index, or zero if the log no longer has one.
func lastTime(log core.LogReader, g wal.GroupState, index id.Index) (last hlc.Timestamp, _ error) {
	for ; last == 0 && index > g.Start.Index && g.Group != id.Mnode; index-- {
		read, err := core.ReadEntries(log, g.Group, index-1, index, math.MaxUint64)
		if err != nil {
			return 0, err
		}
		last = op.LastTime(read[0].Data)
	}
	return last, nil
}

// add adds e, unless it has no statement or an earlier start has saved it.
func (s *Service) add(e *entry) {
	isSame := func(other *entry) bool {
		return other.group == e.group && other.index == e.index && other.term == e.term
	}
	if len(e.data) == 0 || slices.ContainsFunc(s.entries, isSame) {
		return
	}
	if e.group == id.Mnode { // it is never repeated, and may hold a secret
		e.data = nil
	}
	s.entries, s.unsaved = append(s.entries, e), true
	s.sources.Store(e.group, nil)
}

// save updates the file, if the entries have changed.
func (s *Service) save() {
	if !s.unsaved {
		return
	}

	var err error
	if len(s.entries) > 0 {
		err = checkfile.Write(s.path(), fileMagic, encodeEntries(s.entries))
	} else {
		err = os.RemoveAll(s.path()) // if a power cut undoes it, the hand-back is repeated
	}

	if err != nil && !s.failing {
		s.Log.Warn("saving the writes from before the boot failed; it is retried", "file", s.path(), "err", err)
	}
	s.unsaved, s.failing = err != nil, err != nil
}

func encodeEntries(entries []*entry) []byte {
	b := binary.AppendUvarint(nil, uint64(len(entries)))
	for _, e := range entries {
		b = binary.AppendUvarint(b, uint64(e.group))
		b = binary.AppendUvarint(b, uint64(e.index))
		b = binary.AppendUvarint(b, uint64(e.term))
		b = unpack.AppendPrefixed(b, e.database)
		b = unpack.AppendBool(b, e.extracted)
		if !e.extracted {
			b = unpack.AppendPrefixed(b, e.data)
			continue
		}

		b = op.AppendLoggedRows(b, e.rows)
		b = binary.AppendUvarint(b, uint64(len(e.omitted)))
		for _, statement := range e.omitted {
			b = unpack.AppendPrefixed(b, statement)
		}
	}
	return b
}

// decodeEntries decodes the output of encodeEntries. Its error wraps checkfile.ErrCorrupt.
func decodeEntries(b []byte) ([]*entry, error) {
	const minBytes = 6 // of one entry

	d := unpack.Checked(b)
	entries := make([]*entry, d.ListLen(minBytes))
	for i := range entries {
		e := &entry{
			group:     id.Group(d.UpTo(math.MaxUint32)),
			index:     id.Index(d.Uvarint()),
			term:      id.Term(d.Uvarint()),
			database:  d.PrefixedText(),
			extracted: d.Byte() != 0,
		}
		entries[i] = e
		if !e.extracted {
			e.data = d.Prefixed()
			continue
		}

		e.rows = op.DecodeLoggedRows(&d)
		for range d.ListLen(1) {
			e.omitted = append(e.omitted, d.PrefixedText())
		}
	}

	if err := d.End(); err != nil {
		return nil, fmt.Errorf("%w: %w", checkfile.ErrCorrupt, err)
	}
	return entries, nil
}
