package store

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"math"
	"os"
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

var someBlock = Block{Series: 3, First: -5, Last: 9, Rows: 2, Size: 4, HLCTime: 7, Origin: 1, MinHLCTime: 6, Data: []byte("rows")}

// FuzzIndexes checks that an accepted manifest survives a round trip, and that an accepted page
// list or page contains only valid sizes.
func FuzzIndexes(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	p := someBlock.region()
	f.Add(p.append(nil))
	f.Add([]byte{2, 3, 4, 9, 2})
	f.Add([]byte{1, 5, 7, 0, 9, 2})
	f.Add(append(someBlock.appendEntry(nil, base{}), 1, 2, 3, 4))
	f.Add((&manifest{index: 9, records: recordFiles{base: 2}, files: []fileInfo{{number: 1, size: 99, first: -1}}}).append(nil))
	f.Fuzz(func(t *testing.T, src []byte) {
		if m, err := parseManifest(src); err == nil {
			if again, err := parseManifest(m.append(nil)); err != nil || !reflect.DeepEqual(again, m) {
				t.Errorf("got %+v, %v, want %+v", again, err, m)
			}
		}
		for _, version := range "1234" {
			magic := checkfile.Magic([]byte("TARSTOR" + string(version)))
			if m, err := decodeManifest(checkfile.Encode(magic, src)); err == nil {
				if again, err := decodeManifest(m.encode()); err != nil || !reflect.DeepEqual(again, m) {
					t.Errorf("got %+v, %v, want %+v", again, err, m)
				}
			}
		}
		parts, _ := parsePages(src)
		blocks, _ := parsePage(nil, src, 1<<40)
		for i := range blocks {
			parts = append(parts, blocks[i].region())
		}
		for _, p := range parts {
			if p.size <= 0 || p.size > maxBlockBytes {
				t.Errorf("a part of %d bytes", p.size)
			}
		}
	})
}

// FuzzFile checks that verify detects every change to a file.
func FuzzFile(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	w := &writer{dir: f.TempDir(), limit: math.MaxInt64, nextNumber: func() uint64 { return 1 }}
	if w.add(&someBlock) != nil || w.finishFile() != nil {
		f.Fatal("no file")
	}
	intact, err := os.ReadFile(w.done[0].path)
	if err != nil {
		f.Fatal(err)
	}
	for at := range intact {
		f.Add(uint8(at), []byte{intact[at] ^ 1})
	}
	f.Fuzz(func(t *testing.T, at uint8, over []byte) {
		content, x := bytes.Clone(intact), newFile(w.dir, w.done[0].fileInfo)
		copy(content[int(at)%len(content):], over)
		if err := os.WriteFile(x.path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		r := newReader(nil, []*file{x})
		defer r.Close()
		if err := r.files[0].verify(func(int) error { return nil }); err != nil || x.damaged.Load() == bytes.Equal(content, intact) {
			t.Errorf("damaged: %t, %v", x.damaged.Load(), err)
		}
	})
}

// FuzzPatch checks that an accepted RepairRequest or RepairData survives a round trip.
func FuzzPatch(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	req := RepairRequest{Applied: 5, Ranges: []DamagedRange{{3, Span{-5, 10}, 7}}}
	f.Add(req.Encode())
	f.Add((&RepairData{Applied: 6, Answered: 1, Lost: req.Ranges, Blocks: []Block{someBlock}}).Encode()[4:])
	f.Fuzz(func(t *testing.T, src []byte) {
		if q, err := ParseRepairRequest(src); err == nil {
			if again, err := ParseRepairRequest(q.Encode()); err != nil || !reflect.DeepEqual(again, q) {
				t.Errorf("got %+v, %v, want %+v", again, err, q)
			}
		}
		if p, err := req.ParseResponse(append(binary.LittleEndian.AppendUint32(nil, checksum(src)), src...)); err == nil {
			if again, err := req.ParseResponse(p.Encode()); err != nil || !reflect.DeepEqual(again, p) {
				t.Errorf("got %+v, %v, want %+v", again, err, p)
			}
		}
	})
}

// FuzzTail checks that a tail returns short blocks unchanged.
func FuzzTail(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(int64(-1), uint8(0), uint64(9), uint64(1), []byte("row"))
	f.Fuzz(func(t *testing.T, first int64, more uint8, hlcTime, origin uint64, data []byte) {
		b := Block{
			Series: someBlock.Series, First: first / 2, Last: first/2 + int64(more), Rows: 1 + int(more), Size: len(data),
			HLCTime: hlc.Timestamp(hlcTime), Origin: id.Cluster(origin), MinHLCTime: hlc.Timestamp(hlcTime), Data: data,
		}
		if b.Size == 0 || b.Large() {
			return
		}
		var x tail
		x.add(&someBlock)
		x.add(&b)
		if got := x.appendBlocks(nil, AllTime); !reflect.DeepEqual(got, []Block{someBlock, b}) {
			t.Errorf("got %+v, want %+v last", got, b)
		}
	})
}

// noCatalog is a stub Catalog that suffices for a store with an empty head.
type noCatalog struct{ Catalog }

func (noCatalog) Retention() (oldest, window int64) { return 0, 1 }

// withShortestVarints encodes a valid block of a dump again. A varint may be padded with zeros,
// which the store does not preserve.
func withShortestVarints(value []byte) []byte {
	var b Block
	r := unpack.From(value)
	window := binary.AppendVarint(binary.AppendVarint(nil, r.Varint()), r.Varint())
	b.readEntry(&r, base{})
	return append(b.appendEntry(window, base{}), r.Rest()...)
}

// FuzzCopy checks that a pair accepted by a Loader yields a store that opens and dumps the same
// value, and that no resume position makes Walk panic.
func FuzzCopy(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 500
	f.Add([]byte("key"), []byte("value"), []byte{dumpStart})
	key := []byte{dumpBlock, 0, 0, 0, 0, 0, 0, 0, 0}
	f.Add(key, append(someBlock.appendEntry([]byte{0, 0}, base{}), someBlock.Data...), key)
	f.Fuzz(func(t *testing.T, key, value, after []byte) {
		cfg := Config{Dir: t.TempDir(), Disk: NewDisk(nil), Log: slog.Default(), Catalog: func(Records) (Catalog, error) { return noCatalog{}, nil }}
		l, err := NewLoader(cfg.Dir, cfg.Disk, nil, nil)
		if err != nil || l.Add([]byte{dumpStart}, []byte{dumpVersion}) != nil {
			t.Fatal("no loader", err)
		}
		defer l.Close()
		if l.Add(key, value) != nil {
			return
		}
		if key[0] == dumpBlock {
			value = withShortestVarints(value)
		}
		if err := l.Finish(t.Context(), 1, nil); err != nil {
			t.Fatal(err)
		}
		s, err := Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		d, last := s.View(nil, AllTime).Dump(), []byte(nil)
		defer d.Close()
		keep := func(_, value []byte) error { last = bytes.Clone(value); return nil }
		_ = d.Walk(t.Context(), after, keep) // after may be an invalid position
		if err := d.Walk(t.Context(), nil, keep); err != nil || !bytes.Equal(last, value) {
			t.Errorf("got %x, %v, want %x", last, err, value)
		}
	})
}
