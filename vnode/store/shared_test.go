package store

import (
	"bytes"
	"math"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// quarters is a SectionsFunc that returns the second and the third quarter of a block.
func quarters(data []byte) (from, mid, to int) {
	return len(data) / 4, len(data) / 2, 3 * len(data) / 4
}

// writeBlocks writes a file with one series for each of the blocks, and returns their stored sizes.
// It checks that the file returns the blocks unchanged.
func writeBlocks(t *testing.T, blocks [][]byte) (sizes []int) {
	w := &writer{dir: t.TempDir(), limit: math.MaxInt64, sharing: sharing{sections: quarters}, nextNumber: func() uint64 { return 1 }}
	for i, data := range blocks {
		if err := w.add(&Block{Series: Series(1 + i), Rows: 1, Size: len(data), Data: data}); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.finishFile(); err != nil {
		t.Fatal(err)
	}
	r := newReader(nil, w.done)
	defer r.Close()
	var memory []byte
	err := r.files[0].eachBlock(0, func(i int, b *Block) error {
		sizes = append(sizes, b.Size)
		err := r.Load(b, &memory)
		if !bytes.Equal(b.Data, blocks[i]) || b.Size != len(b.Data) {
			t.Errorf("block %d: got %x with size %d, want %x", i, b.Data, b.Size, blocks[i])
		}
		return err
	})
	if err != nil || len(sizes) != len(blocks) {
		t.Fatalf("got %d of %d blocks: %v", len(sizes), len(blocks), err)
	}
	return sizes
}

// FuzzSharing checks that blocks with any combination of equal sections are read back unchanged. Each byte
// of the input describes one block.
func FuzzSharing(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{0x55, 0x55, 0x59, 0x69, 0x65, 0xa5, 0x00, 0x3c, 0x1c})
	f.Fuzz(func(t *testing.T, input []byte) {
		blocks := [][]byte{{referenceMark}}
		for _, b := range input {
			var data []byte
			for quarter := range 4 {
				data = append(data, bytes.Repeat([]byte{b >> (2 * quarter) & 3}, minSharedBytes)...)
			}
			blocks = append(blocks, data)
		}
		writeBlocks(t, blocks)
	})
}

func TestReferencesToOneSectionAreLimited(t *testing.T) {
	data := slices.Concat(bytes.Repeat([]byte{1}, 200), bytes.Repeat([]byte{2}, 200))
	for i, size := range writeBlocks(t, slices.Repeat([][]byte{data}, 3*pageBlocks)) {
		if whole := size == len(data); whole != (i%pageBlocks == 0) {
			t.Errorf("block %d takes %d of %d bytes", i, size, len(data))
		}
	}
}
