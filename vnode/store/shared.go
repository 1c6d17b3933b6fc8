package store

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A collector writes many series in each request, so their blocks have the same write times, and often
// the same timestamps. These can take more space than the values. This file stores such a section once
// in a row file: a later block is written with a reference in its place, and Reader.Load puts it back.
// Blocks outside a file are always whole.
//
//	byte     referenceMark
//	uvarint  number of references, and for each:
//	         uvarint length, and the bytes of the block that precede the section
//	         uvarint file offset, uvarint length and uint32 checksum of the section
//	         the rest of the block
//
// Invariant: a reference points into an earlier block of the same file. If those bytes are damaged, each
// block that refers to them is a lost region of its own.

// A SectionsFunc returns the bounds of two adjacent sections of a block, data[from:mid] and data[mid:to],
// that the blocks of other series may have too. They may be empty.
type SectionsFunc func(data []byte) (from, mid, to int)

const (
	// referenceMark starts a stored block with references. No block format starts with it.
	referenceMark = 0
	// minSharedBytes is the size of the smallest section that is shared.
	minSharedBytes = 32
	// maxReferences limits the references to one section, so that damage to it loses no more blocks
	// than damage to an index page.
	maxReferences = pageBlocks - 1
	// maxSharingBytes limits the memory in which a writer remembers sections, each of which takes
	// about sectionOverhead more than its length.
	maxSharingBytes, sectionOverhead = 8 << 20, 64
)

// sharing finds the repeated sections in the blocks of one file.
type sharing struct {
	sections SectionsFunc // nil if nothing is shared
	known    map[string]*knownSection
	bytes    int    // the memory of known
	stored   []byte // reused buffer
}

// knownSection is a section that the file already has.
type knownSection struct {
	offset     int64
	references int
}

// forget drops all known sections.
func (s *sharing) forget() { s.known, s.bytes = map[string]*knownSection{}, 0 }

// encode returns the bytes to store for a block at an offset of the file. They are valid until the next call.
func (s *sharing) encode(data []byte, offset int64) []byte {
	var from, mid, to int
	if s.sections != nil {
		from, mid, to = s.sections(data)
	}
	if s.bytes > maxSharingBytes {
		s.forget()
	}

	var repeated, fresh [][2]int
	for _, bounds := range [][2]int{{from, mid}, {mid, to}} {
		section := data[bounds[0]:bounds[1]]
		if len(section) < max(minSharedBytes, len(data)/8) { // not worth a second read
			continue
		}
		if k := s.known[string(section)]; k != nil && k.references < maxReferences {
			repeated = append(repeated, bounds)
		} else {
			fresh = append(fresh, bounds)
		}
	}

	stored := data
	if len(repeated) > 0 || data[0] == referenceMark {
		stored = s.withReferences(data, repeated)
	}
	for _, bounds := range fresh {
		section := data[bounds[0]:bounds[1]]
		s.known[string(section)] = &knownSection{offset: offset + int64(bytes.Index(stored, section))}
		s.bytes += len(section) + sectionOverhead
	}
	return stored
}

// withReferences returns data with references in place of the given known sections.
func (s *sharing) withReferences(data []byte, sections [][2]int) []byte {
	dst, done := append(s.stored[:0], referenceMark, byte(len(sections))), 0
	for _, bounds := range sections {
		section := data[bounds[0]:bounds[1]]
		k := s.known[string(section)]
		k.references++
		dst = unpack.AppendPrefixed(dst, data[done:bounds[0]])
		dst = binary.AppendUvarint(dst, uint64(k.offset))
		dst = binary.AppendUvarint(dst, uint64(len(section)))
		dst = binary.LittleEndian.AppendUint32(dst, checksum(section))
		done = bounds[1]
	}
	s.stored = append(dst, data[done:]...)
	return s.stored
}

// readBlock is like read for the region of a block, and also resolves its references.
func (c *fileCursor) readBlock(p region, buf []byte) ([]byte, error) {
	buf, err := c.read(p, buf)
	if err != nil || buf[0] != referenceMark {
		return buf, err
	}

	// The block is rebuilt in buf, so the stored form must be copied out of buf first.
	c.reader.pageBuffer = append(c.reader.pageBuffer[:0], buf[1:]...)
	r := unpack.Checked(c.reader.pageBuffer)
	buf = buf[:0]
	for i := range r.UpTo(maxSections) {
		buf = append(buf, r.Prefixed()...)
		offset := r.UpTo(uint64(p.offset))
		size := int(r.UpTo(min(uint64(p.offset)-offset, maxBlockBytes)))
		sum := r.Uint32()
		if r.Err() != nil {
			break
		}

		section, at := &c.reader.sections[i], region{offset: int64(offset), size: size, sum: sum}
		if err := section.load(c, at); err != nil {
			return nil, c.readError(p, fmt.Errorf("shared section at %d: %w", offset, err))
		}
		buf = append(buf, section.data...)
	}

	if r.Err() != nil {
		return nil, fmt.Errorf("%s: references of the block at %d: %w", c.path, p.offset, r.Err())
	}
	return append(buf, r.Rest()...), nil
}

// maxSections is the number of sections to which a block can refer.
const maxSections = 2

// A sharedSection is the section that a reader has resolved last. The blocks of many tables refer to the same timestamps,
// and reading those again for each would double the system calls.
type sharedSection struct {
	file *file // nil if data is not valid
	at   region
	data []byte
}

func (s *sharedSection) load(c *fileCursor, at region) error {
	if s.file == c.file && s.at == at {
		return nil
	}
	s.file, s.at, s.data = nil, at, slices.Grow(s.data[:0], at.size)[:at.size]
	if _, err := c.fd.ReadAt(s.data, at.offset); err != nil { // readAt would move the read-ahead buffer
		return err
	}
	if checksum(s.data) != at.sum {
		return errChecksum
	}
	s.file = c.file
	return nil
}
