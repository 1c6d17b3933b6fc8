package csvfile

import (
	"bufio"
	"cmp"
	"container/heap"
	"encoding/binary"
	"errors"
	"io"
	"math/bits"
	"os"
	"slices"
)

// This file sorts the keys of all stored lines, so that the summary can count those that have replaced
// each other. A file may be in any order and larger than memory, so this is an external merge sort.

// key identifies the row that a line is stored in, or one cell of that row.
type key struct {
	table   uint64 // a hash of its name
	time    int64
	line    int64  // its Line.Order
	tags    uint64 // a hash of the line's tag values
	columns uint64 // row.signal, or for a cell a hash of the name of its column
	content uint64 // as in row, or for a cell a hash of its value
}

func compareKeys(a, b key) int {
	switch {
	case a.table != b.table:
		return cmp.Compare(a.table, b.table)
	case a.time != b.time:
		return cmp.Compare(a.time, b.time)
	case a.columns != b.columns:
		return cmp.Compare(a.columns, b.columns)
	}
	return cmp.Compare(a.line, b.line)
}

const (
	keyBytes = 48
	runKeys  = 1 << 18 // 12 MiB, twice. The merge needs a buffer of 4 KiB for each run, or 16 MiB for a billion lines.
)

// keySorter collects keys, and writes them to a temporary file in sorted runs. It must be closed.
type keySorter struct {
	rejects string // see createTemp
	runKeys int    // the length of each run but the last
	pending []key
	sorted  []key    // the memory of sort
	file    *os.File // nil before the first run
	runs    int64
}

func (s *keySorter) add(k key) error {
	if len(s.pending) == cap(s.pending) { // a small file needs little memory, and a large one few copies
		s.pending = slices.Grow(s.pending, min(max(15*len(s.pending), 1<<10), s.runKeys-len(s.pending)))
	}
	s.pending = append(s.pending, k)
	if len(s.pending) < s.runKeys {
		return nil
	}
	return s.writeRun()
}

// sort returns the pending keys in order. It first distributes them by table, in the order of their lines.
// The times of one table usually ascend, which slices.SortFunc finds in one pass.
func (s *keySorter) sort() []key {
	shift := 64 - min(bits.Len(uint(len(s.pending))), 17)
	next := make([]int32, 1<<(64-shift)+1) // for each bucket, the place of its next key
	for i := range s.pending {
		next[s.pending[i].table>>shift+1]++
	}
	for i := 1; i < len(next); i++ {
		next[i] += next[i-1]
	}

	s.sorted = slices.Grow(s.sorted[:0], len(s.pending))[:len(s.pending)]
	for _, k := range s.pending {
		s.sorted[next[k.table>>shift]] = k
		next[k.table>>shift]++
	}

	var start int32
	for _, end := range next {
		if end-start > 1 {
			slices.SortFunc(s.sorted[start:end], compareKeys)
		}
		start = end
	}
	return s.sorted
}

func (s *keySorter) writeRun() (err error) {
	if s.file == nil {
		if s.file, err = createTemp(s.rejects); err != nil {
			return err
		}
	}
	w := bufio.NewWriterSize(s.file, 64<<10)
	for _, k := range s.sort() {
		b := w.AvailableBuffer()
		for _, n := range [...]uint64{k.table, uint64(k.time), uint64(k.line), k.tags, k.columns, k.content} {
			b = binary.LittleEndian.AppendUint64(b, n)
		}
		if _, err := w.Write(b); err != nil {
			return err
		}
	}
	s.pending = s.pending[:0]
	s.runs++
	return w.Flush()
}

// each calls visit for all keys, in order. No keys may be added afterwards.
func (s *keySorter) each(visit func(key)) error {
	if s.file == nil {
		for _, k := range s.sort() {
			visit(k)
		}
		return nil
	}

	if len(s.pending) > 0 {
		if err := s.writeRun(); err != nil {
			return err
		}
	}

	var runs runHeap
	runBytes := int64(s.runKeys) * keyBytes
	for i := range s.runs {
		r := &run{in: bufio.NewReader(io.NewSectionReader(s.file, i*runBytes, runBytes))}
		if err := r.advance(); err != nil {
			return err
		}
		heap.Push(&runs, r)
	}

	for len(runs) > 0 {
		visit(runs[0].head)
		switch err := runs[0].advance(); {
		case errors.Is(err, io.EOF):
			heap.Pop(&runs)
		case err != nil:
			return err
		default:
			heap.Fix(&runs, 0)
		}
	}
	return nil
}

func (s *keySorter) close() {
	if s.file != nil {
		s.file.Close()
	}
}

// run reads one sorted run.
type run struct {
	in     *bufio.Reader
	head   key
	buffer [keyBytes]byte
}

// advance reads the next key into head, or returns io.EOF.
func (r *run) advance() error {
	_, err := io.ReadFull(r.in, r.buffer[:])
	word := func(i int) uint64 { return binary.LittleEndian.Uint64(r.buffer[8*i:]) }
	r.head = key{table: word(0), time: int64(word(1)), line: int64(word(2)), tags: word(3), columns: word(4), content: word(5)}
	return err
}

// runHeap implements heap.Interface. The run with the smallest head comes first.
type runHeap []*run

func (h runHeap) Len() int           { return len(h) }
func (h runHeap) Less(i, j int) bool { return compareKeys(h[i].head, h[j].head) < 0 }
func (h runHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *runHeap) Push(r any)        { *h = append(*h, r.(*run)) }

func (h *runHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
