package block

import (
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file tests the limits of docs/internals/format/block.md from both sides.

var (
	intColumn    = col.Column{Name: "n", Type: col.TypeBigInt}
	doubleColumn = col.Column{Name: "v", Type: col.TypeDouble}
	textColumn   = col.Column{Name: "s", Type: col.TypeVarchar}
)

// rowsOf returns n rows with one column, whose timestamps start at zero.
func rowsOf(c col.Column, n int, value func(row int) col.Value) *col.Rows {
	rows := col.NewRows([]col.Column{c}, n)
	for row := range n {
		rows.Timestamps = append(rows.Timestamps, int64(row))
		rows.Columns[0].AppendValue(value(row))
	}
	return rows
}

func intRows(n int) *col.Rows {
	return rowsOf(intColumn, n, func(row int) col.Value { return col.Value{Type: col.TypeBigInt, Int: int64(row)} })
}

// textRows returns rows that cycle through some distinct texts of one length.
func textRows(n, distinct, length int) *col.Rows {
	return rowsOf(textColumn, n, func(row int) col.Value {
		return col.Value{Type: col.TypeVarchar, Text: strings.Repeat(string(rune('0'+row%distinct)), length)}
	})
}

func TestHeaderLimits(t *testing.T) {
	for _, c := range []struct {
		header Header
		ok     bool
	}{
		{Header{SchemaVersion: 1, Rows: 0}, false},
		{Header{SchemaVersion: 1, Rows: MaxRows}, true},
		{Header{SchemaVersion: 1, Rows: MaxRows + 1}, false},
		{Header{SchemaVersion: 0, Rows: 1}, false},
		{Header{SchemaVersion: 1 << 31, Rows: 1}, true},
		{Header{SchemaVersion: 1<<31 + 1, Rows: 1}, false},
		{Header{SchemaVersion: 1, Rows: 2, First: 1, Last: 0}, false},
		{Header{SchemaVersion: 1, Rows: 2, timesBytes: MaxBytes}, true},
		{Header{SchemaVersion: 1, Rows: 2, timesBytes: MaxBytes + 1}, false},
	} {
		if _, err := ParseHeader(c.header.append(nil)); (err == nil) != c.ok {
			t.Errorf("%+v: got %v", c.header, err)
		}
	}
	for version, ok := range map[uint32]bool{0: false, 1 << 31: true, 1<<31 + 1: false} {
		if _, _, body := CutPlainRow(WithSchema(encode(intRows(1), nil), version)); (body != nil) != ok {
			t.Errorf("a row of schema version %d has the body %x", version, body)
		}
	}
}

func TestTruncatedBlocksAreRejected(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 4))
	for _, src := range [][]byte{encode(randomRows(rng, 1), nil), encode(randomRows(rng, 17), nil), encodeCompact(shapedRows(rng, 17))} {
		for end := range len(src) {
			if _, _, err := decodeAll(src[:end], testrows.AllColumns); !errors.Is(err, fault.ErrCorrupt) {
				t.Fatalf("%d of %d bytes: got %v, want ErrCorrupt", end, len(src), err)
			}
			if _, err := decodeRange(src[:end], 0, Range{}.OrAllTime()); !errors.Is(err, fault.ErrCorrupt) {
				t.Fatalf("a range in %d of %d bytes: got %v, want ErrCorrupt", end, len(src), err)
			}
		}
	}
}

// Each body is that of a column with two rows.
func TestColumnBodyLimits(t *testing.T) {
	zeros, ones, twos, negative := []byte{0, 0}, []byte{0, 2}, []byte{0, 4}, []byte{0, 1} // packed lists of equal values
	raw, cat := make([]byte, 8), slices.Concat[[]byte]
	for name, c := range map[string]struct {
		stored     col.Type
		codec      uint8
		good, over []byte
	}{
		"bit width":          {col.TypeInt, codecInts, cat([]byte{56, 0}, make([]byte, 14)), cat([]byte{57, 0}, make([]byte, 15))},
		"integer exception":  {col.TypeInt, codecInts, []byte{hasExceptions, 0, 1, 1, 1}, []byte{hasExceptions, 0, 1, 2, 1}},
		"digits":             {col.TypeDouble, codecDecimals, cat([]byte{15}, zeros), cat([]byte{16}, zeros)},
		"decimal exception":  {col.TypeDouble, codecDecimals, cat([]byte{hasExceptions, 0, 0, 1, 1}, raw), cat([]byte{hasExceptions, 0, 0, 1, 2}, raw)},
		"level":              {col.TypeDouble, codecLevels, cat([]byte{2}, zeros, ones), cat([]byte{2}, zeros, twos)},
		"Gorilla window":     {col.TypeDouble, codecGorilla, cat([]byte{0x83, 0x1f}, raw), cat([]byte{0x87, 0x1f}, raw)},
		"text length":        {col.TypeVarchar, codecTexts, cat(ones, []byte("ab")), cat(ones, []byte("a"))},
		"negative length":    {col.TypeVarchar, codecTexts, zeros, negative},
		"dictionary index":   {col.TypeVarchar, codecDictionary, cat([]byte{2, 0, 0}, ones), cat([]byte{2, 0, 0}, twos)},
		"negative text code": {col.TypeVarchar, codecDictionary, cat([]byte{1, 0}, zeros), cat([]byte{1, 0}, negative)},
	} {
		decode := func(body []byte) error {
			dec, values := Decoder{dir: directory{compact: true}}, col.Values{Column: col.Column{Type: c.stored}}
			return dec.decodeColumn(&values, unpack.Checked(body), &ColumnHeader{codec: c.codec}, c.stored, 2, rowRange{0, 2})
		}
		if good, over := decode(c.good), decode(c.over); good != nil || !errors.Is(over, fault.ErrCorrupt) {
			t.Errorf("%s: got %v at the limit and %v beyond it", name, good, over)
		}
	}
}

// The unpacking has separate paths for narrow values and for the end of a list.
func TestPackedIntsOfEveryWidth(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 5))
	for width := range 65 {
		for n := 1; n < 24; n++ {
			want := make([]int64, n)
			for i := range want {
				want[i] = int64(rng.Uint64() >> (64 - width))
			}
			if got, err := decodeList(slices.Clip(appendPacked(nil, want)), n); err != nil || !slices.Equal(got, want) {
				t.Fatalf("got %v, %v, want %v", got, err, want)
			}
		}
	}
}

func TestChoiceOfCodec(t *testing.T) {
	floats := func(n int, value func(row int) float64) *col.Rows {
		return rowsOf(doubleColumn, n, func(row int) col.Value { return col.Value{Type: col.TypeDouble, Float: value(row)} })
	}
	withExceptions := func(n int) *col.Rows {
		rows := floats(32, func(int) float64 { return 1 })
		copy(rows.Columns[0].Floats, slices.Repeat([]float64{math.MaxFloat64}, n))
		return rows
	}
	unsigned := func(first int64) *col.Rows {
		return rowsOf(col.Column{Type: col.TypeUBigInt}, AggregateRows, func(row int) col.Value { return col.Value{Type: col.TypeUBigInt, Int: first + int64(row%2)} })
	}
	for name, c := range map[string]struct {
		rows       *col.Rows
		codec      uint8
		aggregates bool
	}{
		"few integers":               {intRows(AggregateRows - 1), codecDeltas, false},
		"enough integers":            {intRows(AggregateRows), codecDeltas, true},
		"small unsigned integers":    {unsigned(0), codecInts, true},
		"large unsigned integers":    {unsigned(-2), codecInts, true},
		"small and large ones":       {unsigned(-1), codecInts, false},
		"few doubles":                {floats(AggregateRows-1, func(int) float64 { return 1 }), codecDecimals, false},
		"enough doubles":             {floats(AggregateRows, func(int) float64 { return 1 }), codecDecimals, true},
		"NaN":                        {floats(AggregateRows, func(int) float64 { return math.NaN() }), codecGorilla, false},
		"one exception in 16":        {withExceptions(2), codecDecimals, true},
		"more exceptions":            {withExceptions(3), codecGorilla, true},
		"more digits between probes": {floats(32, func(row int) float64 { return []float64{1, 1.5, 1, 1, 1}[row%5] }), codecDecimals, true},
		"few texts":                  {textRows(AggregateRows-1, 1, 1), codecTexts, false},
		"enough texts":               {textRows(AggregateRows, 1, 1), codecDictionary, false},
		"empty texts":                {textRows(AggregateRows, 1, 0), codecTexts, false},
		"texts that hardly repeat":   {textRows(AggregateRows, 6, 1), codecTexts, false},
		"full dictionary":            {textRows(400, maxDictionary, 1), codecDictionary, false},
		"too many distinct texts":    {textRows(400, maxDictionary+1, 1), codecTexts, false},
	} {
		h, _ := ParseHeader(encode(c.rows, nil))
		got, err := new(Decoder).ParseDirectory(&h, declarations(c.rows), 1)
		if err != nil || got[0].codec != c.codec || got[0].HasAggregates != c.aggregates {
			t.Errorf("%s: got %+v, %v, want codec %d and aggregates %t", name, got, err, c.codec, c.aggregates)
		}
	}
}

func TestEachAggregateMustMatch(t *testing.T) {
	rows := intRows(AggregateRows)
	h, _ := ParseHeader(encode(rows, nil))
	var dec Decoder
	if _, err := dec.ParseDirectory(&h, declarations(rows), 1); err != nil || !dec.AggregatesMatch(0, &rows.Columns[0]) {
		t.Fatalf("the true aggregates do not match: %v", err)
	}
	c := &dec.dir.columns[0]
	for i, forged := range []*Scalar{&c.Min, &c.Max, &c.First, &c.Last, &c.Sum} {
		forged.Int++
		if dec.AggregatesMatch(0, &rows.Columns[0]) {
			t.Errorf("aggregate %d is not checked", i)
		}
		forged.Int--
	}
	nulls := rowsOf(intColumn, AggregateRows, func(int) col.Value { return col.Value{} })
	if dec.AggregatesMatch(0, &nulls.Columns[0]) {
		t.Error("a column of NULLs has aggregates")
	}
}

func TestConvertedAggregatesAreExact(t *testing.T) {
	const limit = 1 << 53 / MaxRows
	for _, c := range []struct {
		stored col.Type
		value  int64
		kept   bool
	}{{col.TypeBigInt, limit, true}, {col.TypeBigInt, limit + 1, false}, {col.TypeBigInt, -1, true}, {col.TypeUBigInt, -1, false}} {
		h := ColumnHeader{HasAggregates: true, Max: Scalar{Int: c.value}}
		if h.ConvertAggregates(c.stored); h.HasAggregates != c.kept {
			t.Errorf("%+v: got %+v", c, h)
		}
	}
}

func TestBoundaries(t *testing.T) {
	const half = TargetBytes/2 - 8 - 4 // the length of a text whose row is half of TargetBytes
	for name, c := range map[string]struct {
		rows    *col.Rows
		columns int
		maxSpan int64
		want    []int
	}{
		"no rows":           {intRows(0), 1, 9, []int{0}},
		"TargetRows":        {intRows(TargetRows), 1, math.MaxInt64, []int{0, TargetRows}},
		"one more":          {intRows(TargetRows + 1), 1, math.MaxInt64, []int{0, TargetRows, TargetRows + 1}},
		"maxSpan":           {intRows(7), 1, 2, []int{0, 3, 6, 7}},
		"TargetBytes":       {textRows(3, 1, half), 1, 9, []int{0, 2, 3}},
		"a byte more":       {textRows(2, 1, half+1), 1, 9, []int{0, 1, 2}},
		"a very long row":   {textRows(1, 1, TargetBytes), 1, 9, []int{0, 1}},
		"a very wide table": {intRows(4), TargetBytes / 6, 9, []int{0, 2, 4}},
	} {
		if got := Boundaries(c.rows, c.columns, c.maxSpan); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// denseSchema is the Schema of the blocks of encode.
type denseSchema []col.Column

func (s denseSchema) Latest() (uint32, []col.Column)           { return 3, s }
func (s denseSchema) ColumnsAt(uint32) ([]col.Column, error)   { return s, nil }
func (denseSchema) ColumnAt(uint32, uint16) (col.Column, bool) { return col.Column{}, false }

// The expected sizes follow the formulas in size.go.
func TestDecodedSize(t *testing.T) {
	const n, longest = AggregateRows, MaxBytes/AggregateRows - 10
	withNull := rowsOf(textColumn, n+1, func(row int) col.Value { return []col.Value{{}, {Type: col.TypeVarchar, Text: "abc"}}[min(row, 1)] })
	absent := &RowVersions{All: Oldest}
	absent.EnsureCells(0, n+1)[0] = Absent
	for name, c := range map[string]struct {
		rows         *col.Rows
		versions     *RowVersions
		texts, cells int
	}{
		"integers":     {intRows(n), nil, 0, 0},
		"plain texts":  {textRows(n-1, 1, 3), nil, 0, 0},
		"at the limit": {textRows(n, 2, longest), nil, n * longest, 0},
		"a NULL":       {withNull, nil, 3 * n, 0},
		"absent value": {withNull, absent, 3 * n, n + 1},
	} {
		src, schema := encode(c.rows, c.versions), denseSchema(declarations(c.rows))
		h, _ := ParseHeader(src)
		want := store.DecodedSize{Bytes: len(src) + 16*c.rows.Len() + c.texts + 16*c.cells, TextBytes: c.texts}
		got, err := new(Decoder).Measure(&h, schema)
		if fast := new(Decoder).SizeOf(src, schema); err != nil || got != want || fast != want {
			t.Errorf("%s: got %+v, %v and %+v, want %+v", name, got, err, fast, want)
		}
	}
	h, _ := ParseHeader(encode(textRows(n, 2, longest+1), nil))
	if _, err := new(Decoder).Measure(&h, denseSchema{textColumn}); !errors.Is(err, fault.ErrTooLarge) {
		t.Errorf("beyond the limit: got %v, want ErrTooLarge", err)
	}
}
