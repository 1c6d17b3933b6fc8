package csvfile

import (
	"errors"
	"hash/crc32"
	"io"
	"os"
	"slices"
)

// This file reads a file as it was when the import began. A logger may append to it meanwhile.

const snapshotBlockBytes = 256 << 10

var errChanged = errors.New("the file was modified during the import")

// A snapshot is the start of a file, up to the size that it had at first.
//
// Invariant: every reader gets the bytes that the first reader got, or errChanged. So no line is stored without its checks.
type snapshot struct {
	file *os.File
	size int64
	sums []uint32 // of the blocks that have been read
}

func newSnapshot(f *os.File) (*snapshot, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	return &snapshot{file: f, size: info.Size()}, nil
}

// hasGrown reports whether the file is known to be longer than the snapshot.
func (s *snapshot) hasGrown() bool {
	info, err := s.file.Stat()
	return err == nil && info.Size() > s.size
}

func (s *snapshot) open() io.Reader { return &snapshotReader{snapshot: s} }

// reader is open for inputFile.raw.
func (s *snapshot) reader() (io.Reader, error) { return s.open(), nil }

type snapshotReader struct {
	*snapshot
	blocks  int // read so far
	block   []byte
	pending []byte // the rest of block
}

func (r *snapshotReader) Read(b []byte) (int, error) {
	if len(r.pending) == 0 {
		if err := r.readBlock(); err != nil {
			return 0, err
		}
	}
	n := copy(b, r.pending)
	r.pending = r.pending[n:]
	return n, nil
}

func (r *snapshotReader) readBlock() error {
	offset := int64(r.blocks) * snapshotBlockBytes
	if offset >= r.size {
		return io.EOF
	}
	n := int(min(snapshotBlockBytes, r.size-offset))
	r.block = slices.Grow(r.block[:0], n)[:n]
	if _, err := r.file.ReadAt(r.block, offset); errors.Is(err, io.EOF) {
		return errChanged
	} else if err != nil {
		return err
	}

	sum := crc32.ChecksumIEEE(r.block)
	if r.blocks == len(r.sums) {
		r.sums = append(r.sums, sum)
	}
	if r.sums[r.blocks] != sum {
		return errChanged
	}
	r.blocks++
	r.pending = r.block
	return nil
}
