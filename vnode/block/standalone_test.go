package block

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func declarations(rows *col.Rows) (columns []col.Column) {
	for _, c := range rows.Columns {
		columns = append(columns, c.Column)
	}
	return columns
}

func TestDetachKeepsRowsAndVersions(t *testing.T) {
	var dec Decoder
	for seed := range uint64(50) {
		rows, versions := shapedRows(rand.New(rand.NewPCG(seed, 1)), 2+int(seed)*7)
		if seed%3 == 0 { // the block of one write
			versions = &RowVersions{All: Version{HLCTime: 1 << 60, Origin: 7}}
		}
		stored := encodeCompact(rows, versions)
		if seed%2 == 1 { // a sparse block of the first columns
			indexes := make([]int, len(rows.Columns))
			for i := range indexes {
				indexes[i] = i
			}
			stored = listColumns(stored, 0, wideTarget(100).IDs, indexes)
		}
		h, err := ParseHeader(stored)
		s, ok := dec.Detach(&h, versions.All, declarations(rows))
		if err != nil || !ok {
			t.Fatalf("seed %d: not detached: %v", seed, err)
		}
		got, hlcTimes, origins, decodedBytes, err := dec.DecodeStandalone(s.Data, declarations(rows))
		if err == nil {
			err = sameRows(got, rows)
		}
		if err != nil || s.Rows != rows.Len() || s.DecodedBytes != decodedBytes {
			t.Fatalf("seed %d: %d rows, %d and %d bytes: %v", seed, s.Rows, s.DecodedBytes, decodedBytes, err)
		}
		for row := range rows.Len() {
			if v := (Version{hlcTimes[row], origins[row]}); v != versions.At(row) {
				t.Fatalf("seed %d: row %d has the version %v, want %v", seed, row, v, versions.At(row))
			}
		}
	}
}

func TestHostileStandalonesAreRejected(t *testing.T) {
	build := func(columns int, value col.Value, times ...int64) *col.Rows {
		rows := &col.Rows{Timestamps: times, Columns: make([]col.Values, columns)}
		for j := range rows.Columns {
			rows.Columns[j].Type = col.TypeVarchar
			for range times {
				rows.Columns[j].AppendValue(value)
			}
		}
		return rows
	}
	ascending := make([]int64, 1000)
	for i := range ascending {
		ascending[i] = int64(i)
	}
	for reason, rows := range map[string]*col.Rows{
		"out of order":      build(1, col.Value{}, 1, 3, 2, 4),
		"2 is out of order": build(1, col.Value{}, 1, 2, 2, 4),
		"decodes to more":   build(1, col.Value{Type: col.TypeVarchar, Text: strings.Repeat("x", 1000)}, ascending...),
		"backup decodes":    build(240, col.Value{}, ascending...),
	} {
		enc, versions := Encoder{Compact: true}, &RowVersions{}
		if len(rows.Columns) > 1 {
			for j := range rows.Columns {
				versions.EnsureCells(j, rows.Len()) // absent
			}
		}
		data := enc.Append(AppendVersion(nil, Version{}), rows, 0, rows.Len(), standaloneSchema, versions)
		_, _, _, _, err := new(Decoder).DecodeStandalone(data, declarations(rows))
		if err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("got %v, want an error with %q", err, reason)
		}
	}
}

// FuzzStandalone checks that a block from a backup is rejected, or has one value for each row and column.
func FuzzStandalone(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	var columns []col.Column
	for seed := range uint64(8) {
		rows, versions := shapedRows(rand.New(rand.NewPCG(seed, 1)), 100)
		columns = declarations(rows)
		s, err := (&Encoder{Compact: true}).EncodeStandalone(rows, versions, 0, rows.Len(), columns)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(s.Data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		rows, hlcTimes, origins, _, err := new(Decoder).DecodeStandalone(data, columns)
		if err != nil {
			return
		}
		if len(hlcTimes) != rows.Len() || len(origins) != rows.Len() {
			t.Fatalf("%d HLC timestamps and %d origins for %d rows", len(hlcTimes), len(origins), rows.Len())
		}
		for _, c := range rows.Columns {
			if c.Len() != rows.Len() {
				t.Fatalf("%d values for %d rows", c.Len(), rows.Len())
			}
			c.Value(c.Len() - 1)
		}
	})
}
