package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
)

// gentlePiece is how much is written before the disk has it. It is what a sync of the log may
// find in front of it.
const gentlePiece = 64 << 10

// output is a new file, which the disk takes piece by piece: no sync is long.
type output struct {
	fd      *os.File
	written int
	buffer  []byte
}

func create(path string) (*output, error) {
	fd, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	return &output{fd: fd}, nil
}

func (o *output) size() int64 { return int64(o.written + len(o.buffer)) }

func (o *output) write(b []byte) error {
	for len(o.buffer)+len(b) >= gentlePiece {
		n := gentlePiece - len(o.buffer)
		o.buffer, b = append(o.buffer, b[:n]...), b[n:]
		if _, err := o.fd.Write(o.buffer); err != nil {
			return err
		}
		if err := writeOut(o.fd, o.written, gentlePiece); err != nil {
			return err
		}
		o.written, o.buffer = o.written+gentlePiece, o.buffer[:0]
	}
	o.buffer = append(o.buffer, b...)
	return nil
}

// finish writes the last bytes, and makes the file durable except for its name.
func (o *output) finish(last []byte) error {
	if err := o.write(last); err != nil {
		return err
	}
	if _, err := o.fd.Write(o.buffer); err != nil {
		return err
	}
	return errors.Join(o.fd.Sync(), o.fd.Close())
}

// discard removes a file that was not finished.
func (o *output) discard() error {
	_ = o.fd.Close() // finish may have
	return os.Remove(o.fd.Name())
}

// writer makes files of blocks. After an error only discard may follow.
type writer struct {
	dir    string
	number func() uint64 // of the next file
	limit  int64         // a file takes no more blocks above so many bytes
	like   fileInfo      // window, swept and born (zero: its own number) of the next file
	done   []*file

	// The file at hand:
	out     *output // nil: there is none
	info    fileInfo
	list    []byte
	page    page
	entries []byte
	count   int // of these
	last    base
}

// add writes a block with its Data. It must not come before the last one of the file at hand.
func (w *writer) add(b *Block) error {
	if w.out == nil {
		if err := w.begin(b); err != nil {
			return err
		}
	}
	if b.Series < w.last.series || b.Series == w.last.series && b.First < w.last.first {
		return fmt.Errorf("%w: block %d of series %d behind block %d of %d", ErrCorrupt, b.First, b.Series, w.last.first, w.last.series)
	}
	if w.count == 0 {
		w.page, w.last = b.part(), base{}
	}
	w.page.high, w.page.first, w.page.last = b.Series, min(w.page.first, b.First), max(w.page.last, b.Last)
	w.info.first, w.info.last = min(w.info.first, b.First), max(w.info.last, b.Last)
	w.entries = binary.LittleEndian.AppendUint32(b.appendEntry(w.entries, w.last), checksum(b.Data))
	w.last, w.count = b.base(), w.count+1
	switch err := w.out.write(b.Data); {
	case err != nil:
		return err
	case w.out.size() >= w.limit:
		return w.cut()
	case w.count == pageBlocks:
		return w.endPage()
	}
	return nil
}

func (w *writer) begin(b *Block) (err error) {
	w.info, w.list, w.last = w.like, w.list[:0], base{}
	w.info.number, w.info.first, w.info.last = w.number(), b.First, b.Last
	if w.info.born == 0 {
		w.info.born = w.info.number
	}
	if w.out, err = create(numbered(w.dir, w.info.number, rowsSuffix)); err != nil {
		return err
	}
	return w.out.write([]byte(fileMagic))
}

func (w *writer) endPage() error {
	if w.count == 0 {
		return nil
	}
	entries := w.entries
	w.page.offset, w.page.size, w.page.sum = w.out.size(), len(entries), checksum(entries)
	w.list, w.entries, w.count = w.page.append(w.list), entries[:0], 0
	return w.out.write(entries)
}

// cut finishes the file at hand, if there is one.
func (w *writer) cut() error {
	if w.out == nil {
		return nil
	}
	if err := w.endPage(); err != nil {
		return err
	}
	end := binary.LittleEndian.AppendUint32(w.list, uint32(len(w.list)))
	if err := w.out.finish(binary.LittleEndian.AppendUint32(end, checksum(w.list))); err != nil {
		return err
	}
	w.info.size, w.out = w.out.size(), nil
	w.done = append(w.done, newFile(w.dir, w.info))
	return nil
}

// discard removes all that was written.
func (w *writer) discard() (err error) {
	if w.out != nil {
		err = w.out.discard()
	}
	for _, f := range w.done {
		err = errors.Join(err, os.Remove(f.path))
	}
	w.out, w.done = nil, nil
	return err
}
