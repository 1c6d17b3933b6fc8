package block

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
)

// listedSchema is a Schema that has only the columns that the blocks of a test list.
type listedSchema map[uint16]col.Column

func (listedSchema) Latest() (uint32, []col.Column) { return 1, nil }

func (listedSchema) ColumnsAt(uint32) ([]col.Column, error) { return nil, nil }

func (s listedSchema) ColumnAt(_ uint32, id uint16) (col.Column, bool) {
	c, ok := s[id]
	return c, ok
}

func wideTarget(columns int) Target {
	t := Target{SchemaVersion: 3, IDs: make([]uint16, columns)}
	for i := range t.IDs {
		t.IDs[i] = uint16(i + 1)
	}
	return t
}

func TestSparseGolden(t *testing.T) {
	target := wideTarget(20_000)
	one := &SparseRows{Rows: testrows.Sensor(1, 1_700_000_000_000, 0), Indexes: []int{1, 19_999}}
	golden.CheckFormat(t, "block-sparse-one.golden", AppendRowFor(nil, target, one, 0))
	many := &SparseRows{Rows: testrows.Sensor(40, 1_700_000_000_000, 0), Indexes: one.Indexes}
	golden.CheckFormat(t, "block-sparse.golden", new(Encoder).AppendFor(nil, target, many, 0, 40, nil))
}

// FuzzSparseRoundTrip checks that a sparse block has exactly the columns that are not absent, with their
// values and versions.
func FuzzSparseRoundTrip(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for seed := range uint64(40) {
		f.Add(seed, uint8(seed*seed%50))
	}
	target := wideTarget(30_000)
	f.Fuzz(func(t *testing.T, seed uint64, extraRows uint8) {
		rng, n := rand.New(rand.NewPCG(seed, 1)), 1+int(extraRows)
		p, schema := &SparseRows{Rows: randomRows(rng, n)}, listedSchema{}
		versions := &RowVersions{All: Version{HLCTime: 7 << HLCShift, Origin: 1}}
		want, wantIDs, wantColumns := &col.Rows{Timestamps: p.Rows.Timestamps}, []uint16{}, []int{}
		for j, index := 0, -1; j < len(p.Rows.Columns); j++ {
			index += 1 + rng.IntN(1<<rng.IntN(10))
			p.Indexes = append(p.Indexes, index)
			c := &p.Rows.Columns[j]
			schema[target.IDs[index]] = c.Column
			if rng.IntN(4) == 0 {
				c.Reset()
				c.AppendNulls(n)
			}
			if rng.IntN(2) == 0 { // its NULLs are absent
				for row := range n {
					if c.Nulls.Get(row) {
						versions.EnsureCells(j, n)[row] = Absent
					}
				}
			}
			if !allAbsent(versions.Column(j)) {
				want.Columns, wantIDs, wantColumns = append(want.Columns, *c), append(wantIDs, target.IDs[index]), append(wantColumns, j)
			}
		}
		encoded := new(Encoder).AppendFor([]byte("prefix"), target, p, 0, n, versions)[len("prefix"):]
		got, gotVersions, ids, err := decodeSparse(encoded, schema, versions.All)
		if err != nil || !slices.Equal(ids, wantIDs) {
			t.Fatalf("got the columns %v, %v, want %v", ids, err, wantIDs)
		}
		if err := sameRows(got, want); err != nil {
			t.Fatal(err)
		}
		for k, j := range wantColumns {
			for row := range n {
				if got, want := gotVersions.Cell(k, row), versions.Cell(j, row); got != want {
					t.Fatalf("column %d, row %d has version %v, want %v", j, row, got, want)
				}
			}
		}
	})
}

// FuzzSparseBlock checks that a malformed column list causes no panic, and that an accepted one is ascending.
func FuzzSparseBlock(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	schema := listedSchema{2: testrows.SensorColumns[0], 300: testrows.SensorColumns[1]}
	for _, n := range []int{1, 20} {
		p := &SparseRows{Rows: testrows.Sensor(n, 1, 0), Indexes: []int{1, 299}}
		f.Add(new(Encoder).AppendFor(nil, wideTarget(300), p, 0, n, nil))
	}
	f.Add([]byte{plainRow | formatSparse, 1, 2, 2, 0, 0, 0, 0, 0, 0})                // a column twice
	f.Add([]byte{plainRow | formatSparse, 1, 4, 2, 0x80, 0x80, 0x04, 0, 0, 0, 0, 0}) // the same, by overflow
	f.Fuzz(func(t *testing.T, encoded []byte) {
		_, time, body := CutOneRow(encoded)
		rows, _, ids, err := decodeSparse(encoded, schema, Version{HLCTime: 1})
		if err != nil {
			return
		}
		if !slices.IsSorted(ids) || len(slices.Compact(slices.Clone(ids))) < len(ids) {
			t.Fatalf("accepted the columns %v", ids)
		}
		if body != nil && time != rows.Timestamps[0] {
			t.Fatalf("CutOneRow returned the timestamp %d, want %d", time, rows.Timestamps[0])
		}
	})
}

func decodeSparse(encoded []byte, s Schema, all Version) (*col.Rows, *RowVersions, []uint16, error) {
	var dec Decoder
	h, err := ParseHeader(encoded)
	if err == nil {
		_, err = dec.Measure(&h, s)
	}
	if err != nil {
		return nil, nil, nil, err
	}
	ids, columns, err := h.ListedColumns(s)
	if err != nil {
		return nil, nil, nil, err
	}
	rows, versions := col.NewRows(columns, 0), &RowVersions{All: all}
	return rows, versions, ids, dec.Decode(rows, versions, &h, columns, identityProjection(len(columns)))
}
