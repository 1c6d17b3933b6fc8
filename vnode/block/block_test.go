package block

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// randomRows returns n rows of testrows.AllColumns, including values that are hard to encode.
func randomRows(rng *rand.Rand, n int) *col.Rows {
	r := col.NewRows(testrows.AllColumns, n)
	ts := rng.Int64N(1 << 41)
	style := rng.IntN(6)
	nullOne := 1 + rng.IntN(6)
	for range n {
		ts += 1 + rng.Int64N(1<<(1+10*uint(rng.IntN(3))))
		r.Timestamps = append(r.Timestamps, ts)
		for j := range r.Columns {
			c := &r.Columns[j]
			if rng.IntN(8) < nullOne && style > 2 {
				c.AppendNull()
				continue
			}
			c.AppendValue(randomValue(rng, c.Type, style))
		}
	}
	return r
}

func randomValue(rng *rand.Rand, t col.Type, style int) col.Value {
	v := col.Value{Type: t}
	switch t.Storage() {
	case col.StoreInts:
		switch {
		case t == col.TypeBool:
			v.Int = rng.Int64N(2)
		case style%3 == 0:
			v.Int = rng.Int64N(100)
		case style%3 == 1 && t != col.TypeInt:
			v.Int = int64(rng.Uint64())
		default:
			v.Int = int64(int32(rng.Uint32()))
		}
	case col.StoreFloats:
		switch rng.IntN(12 + 20*(style%2)) {
		case 0:
			v.Float = math.NaN()
		case 1:
			v.Float = math.Copysign(0, -1)
		case 2:
			v.Float = math.Inf(1)
		case 3:
			v.Float = math.Float64frombits(0x7ff8000000000123) // a NaN with a payload
		case 4:
			v.Float = math.MaxFloat64
		case 5:
			v.Float = rng.NormFloat64()
		default:
			v.Float = float64(rng.IntN(10000)) / 100
		}
		if t == col.TypeFloat {
			v.Float = float64(float32(v.Float))
		}
	default:
		v.Text = fmt.Sprint("text ", rng.IntN(1+10*style))
		if rng.IntN(9) == 0 {
			v.Text = ""
		}
	}
	return v
}

func encode(r *col.Rows, versions *RowVersions) []byte {
	return new(Encoder).Append(nil, r, 0, r.Len(), 3, versions)
}

// sameRows compares rows bit for bit, and returns an error for the first difference.
func sameRows(got, want *col.Rows) error {
	if got.Len() != want.Len() {
		return fmt.Errorf("got %d rows, want %d", got.Len(), want.Len())
	}
	for i, ts := range want.Timestamps {
		if got.Timestamps[i] != ts {
			return fmt.Errorf("row %d: got timestamp %d, want %d", i, got.Timestamps[i], ts)
		}
		for j := range want.Columns {
			g, w := got.Columns[j].Value(i), want.Columns[j].Value(i)
			if g.Type != w.Type || g.Int != w.Int || g.Text != w.Text ||
				math.Float64bits(g.Float) != math.Float64bits(w.Float) {
				return fmt.Errorf("row %d column %d: got %+v, want %+v", i, j, g, w)
			}
		}
	}
	return nil
}

func decodeAll(src []byte, columns []col.Column) (*col.Rows, *RowVersions, error) {
	h, err := ParseHeader(src)
	if err != nil {
		return nil, nil, err
	}
	got, versions := col.NewRows(columns, 0), &RowVersions{}
	err = new(Decoder).Decode(got, versions, &h, columns, identityProjection(len(columns)))
	return got, versions, err
}

// decodeRange returns the rows in span of a block with testrows.AllColumns, with only one column.
func decodeRange(src []byte, column int, span Range) (*col.Rows, error) {
	h, err := ParseHeader(src)
	if err != nil {
		return nil, err
	}
	all := testrows.AllColumns
	decoded, got := col.NewRows(all[column:column+1], 0), col.NewRows(all[column:column+1], 0)
	lo, hi, err := new(Decoder).DecodeRange(decoded, &RowVersions{}, &h, all, Project([]int{column}, len(all)), span)
	if err == nil {
		got.Append(decoded, lo, hi)
	}
	return got, err
}

func TestDecodeRange(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 8))
		rows := randomRows(rng, 1+rng.IntN(200))
		src, n := encode(rows, nil), rows.Len()
		for j := range rows.Columns {
			lo := min(rng.IntN(n+n/3), n-1) // often the last row
			hi := lo + 1 + rng.IntN(n-lo)
			want := col.NewRows(testrows.AllColumns[j:j+1], 0)
			want.Append(&col.Rows{Timestamps: rows.Timestamps, Columns: rows.Columns[j:]}, lo, hi)
			got, err := decodeRange(src, j, Range{From: rows.Timestamps[lo], To: rows.Timestamps[hi-1] + 1})
			if err == nil {
				err = sameRows(got, want)
			}
			if err != nil {
				t.Fatalf("seed %d, column %d, rows %d to %d: %v", seed, j, lo, hi, err)
			}
		}
	}
}

func TestBlockRoundTrip(t *testing.T) {
	for _, seed := range sample.Of(t, 0, 400) {
		rng := rand.New(rand.NewPCG(seed, 7))
		want := randomRows(rng, 1+rng.IntN(1+1<<rng.IntN(12)))
		var versions *RowVersions
		if seed%3 == 0 {
			versions = &RowVersions{}
			for range want.Timestamps {
				versions.hlcTimes = append(versions.hlcTimes, rng.Int64())
				versions.origins = append(versions.origins, int64(rng.Uint64()))
			}
		}
		got, gotVersions, err := decodeAll(encode(want, versions), testrows.AllColumns)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if err := sameRows(got, want); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for i := range want.Timestamps {
			if versions != nil && gotVersions.At(i) != versions.At(i) {
				t.Fatalf("seed %d row %d: got version %v, want %v", seed, i, gotVersions.At(i), versions.At(i))
			}
		}
	}
}

func TestBlockAggregates(t *testing.T) {
	rows := testrows.Sensor(1000, 1_700_000_000_000, 3)
	h, err := ParseHeader(encode(rows, nil))
	if err != nil {
		t.Fatal(err)
	}
	var dir directory
	if err := dir.parse(&h, testrows.SensorColumns); err != nil {
		t.Fatal(err)
	}
	var sum float64
	low, high := math.Inf(1), math.Inf(-1)
	for _, v := range rows.Columns[0].Floats {
		sum, low, high = sum+v, min(low, v), max(high, v)
	}
	c := dir.columns[0]
	if !c.HasAggregates || c.Min.Float != low || c.Max.Float != high || c.Sum.Float != sum ||
		c.First.Float != rows.Columns[0].Floats[0] || c.Last.Float != rows.Columns[0].Floats[999] {
		t.Errorf("got %+v, want min %v max %v sum %v", c, low, high, sum)
	}
	if h.Rows != 1000 || h.First != rows.Timestamps[0] || h.Last != rows.Timestamps[999] {
		t.Errorf("got header %+v", h)
	}
}

func TestBlockSizes(t *testing.T) {
	for _, c := range []struct {
		name  string
		rows  *col.Rows
		limit float64 // bytes per row
	}{
		{"sensor", testrows.Sensor(1000, 1_700_000_000_000, 0), 1.6},
		{"jitter", testrows.Sensor(1000, 1_700_000_000_000, 3), 2.1},
		{"hundred", testrows.Sensor(100, 1_700_000_000_000, 0), 2.1},
		{"noisy", testrows.Noisy(1000), 7.8},
		{"one", testrows.Sensor(1, 1_700_000_000_000, 0), 12},
	} {
		got := float64(len(encode(c.rows, nil))) / float64(c.rows.Len())
		t.Logf("%s: %.2f bytes a row", c.name, got)
		if got > c.limit {
			t.Errorf("%s: got %.2f bytes a row, want at most %.2f", c.name, got, c.limit)
		}
	}
}

// TestBlockGolden pins the block format: every newer version must read the blocks of older ones.
func TestBlockGolden(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for name, rows := range map[string]*col.Rows{
		"sensor": testrows.Sensor(40, 1_700_000_000_000, 3),
		"one":    testrows.Sensor(1, 1_700_000_000_000, 0),
	} {
		golden.CheckFormat(t, "block-"+name+".golden", encode(rows, nil))
	}
	golden.CheckFormat(t, "block-all.golden", encode(randomRows(rng, 50), nil))
}

// FuzzBlock checks that the decoder never panics, and that every column of an accepted block has
// one value per row.
func FuzzBlock(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	rng := rand.New(rand.NewPCG(5, 5))
	for i := range 12 {
		f.Add(encode(randomRows(rng, 1+i*i), nil))
		f.Add(encodeCompact(shapedRows(rng, 2+2*i*i)))
	}
	f.Fuzz(func(t *testing.T, src []byte) {
		h, _ := ParseHeader(src)
		for j := range testrows.AllColumns {
			_, _ = decodeRange(src, j, Range{From: h.First/2 + h.Last/2, To: h.Last}) // must not panic
		}
		got, _, err := decodeAll(src, testrows.AllColumns)
		if err != nil {
			return
		}
		for j := range got.Columns {
			if got.Columns[j].Len() != got.Len() {
				t.Fatalf("column %d has %d values, want %d", j, got.Columns[j].Len(), got.Len())
			}
		}
	})
}

// The one-row format has no field for a row version, so a header that sets both flags is corrupt.
func TestOneRowBlockWithRowVersionsIsRejected(t *testing.T) {
	src := encode(testrows.Sensor(1, 1_700_000_000_000, 0), nil)
	if _, err := ParseHeader(src); err != nil {
		t.Fatal(err)
	}
	src[0] |= flagRowVersions
	if _, err := ParseHeader(src); !errors.Is(err, fault.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}

func BenchmarkBlockEncode(b *testing.B) {
	for name, rows := range map[string]*col.Rows{
		"sensor": testrows.Sensor(1000, 1_700_000_000_000, 0),
		"jitter": testrows.Sensor(1000, 1_700_000_000_000, 3),
		"noisy":  testrows.Noisy(1000),
		"one":    testrows.Sensor(1, 1_700_000_000_000, 0),
	} {
		b.Run(name, func(b *testing.B) {
			var e Encoder
			var dst []byte
			for b.Loop() {
				dst = e.Append(dst[:0], rows, 0, rows.Len(), 1, nil)
			}
			b.ReportMetric(float64(b.N*rows.Len())/b.Elapsed().Seconds()/1e6, "Mrows/s")
			b.ReportMetric(float64(len(dst))/float64(rows.Len()), "B/row")
		})
	}
}

func BenchmarkBlockDecode(b *testing.B) {
	for name, rows := range map[string]*col.Rows{
		"sensor": testrows.Sensor(1000, 1_700_000_000_000, 0),
		"jitter": testrows.Sensor(1000, 1_700_000_000_000, 3),
		"noisy":  testrows.Noisy(1000),
		"one":    testrows.Sensor(1, 1_700_000_000_000, 0),
	} {
		b.Run(name, func(b *testing.B) {
			src := encode(rows, nil)
			var d Decoder
			dst, want := col.NewRows(testrows.SensorColumns, 1000), identityProjection(2)
			for b.Loop() {
				h, err := ParseHeader(src)
				if err == nil {
					err = d.Decode(dst, &RowVersions{}, &h, testrows.SensorColumns, want)
				}
				if err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.N*rows.Len())/b.Elapsed().Seconds()/1e6, "Mrows/s")
		})
	}
}

// identityProjection returns the projection that keeps all n columns in order.
func identityProjection(n int) Projection {
	from := make([]int, n)
	for i := range from {
		from[i] = i
	}
	return Project(from, n)
}

func TestCountOfNullsIsBounded(t *testing.T) {
	h := Header{Rows: 2, Body: binary.AppendUvarint([]byte{1, codecInts | columnHasNulls, 0}, math.MaxUint64)}
	if err := new(directory).parse(&h, testrows.SensorColumns[1:]); !errors.Is(err, fault.ErrCorrupt) {
		t.Errorf("got %v", err)
	}
}

// FuzzSingleRow checks that the fast paths interpret a block as the general path does.
func FuzzSingleRow(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	columns := []col.Column{{Name: "n", Type: col.TypeInt}, {Name: "v", Type: col.TypeDouble}, {Name: "s", Type: col.TypeVarchar, Length: 2}}
	for _, text := range []string{"\x02ab", "\x03abc", "\x01ab", "\x02a", ""} {
		f.Add(append([]byte{plainRow, 1, 9, 7, 1, 5}, text...))
	}
	for _, digits := range []byte{rawDouble, byte(len(powersOfTen))} {
		row := []byte{plainRow, 0x80, 1, 9, 7, digits, 0x40, 1, 2, 3, 4, 5, 6, 7, 0}
		for end := range len(row) + 1 {
			f.Add(row[:end])
		}
	}
	for nulls := range byte(8) {
		f.Add([]byte{plainRow | flagNulls, 1, 9, nulls, 1, 0, 0})
		f.Add([]byte{plainRow | flagNulls, 1, 9, nulls, 1, 0})
	}
	valuesOf := func(c []col.Values) string {
		_, texts := c[2].Texts()
		return fmt.Sprint(c[0].Ints, c[1].Floats, string(texts), c[0].Nulls, c[1].Nulls, c[2].Nulls)
	}
	f.Fuzz(func(t *testing.T, block []byte) {
		head := Header{HasRowVersions: true, timesBytes: 1} // left over from an earlier block
		want, wrong := ParseHeader(block)
		if err := head.Parse(block); (err == nil) != (wrong == nil) || !reflect.DeepEqual(head, want) {
			t.Fatalf("got %+v, %v, want %+v, %v", head, err, want, wrong)
		}
		if schema, time, body := CutOneRow(block); body != nil && (wrong != nil || schema != want.SchemaVersion || time != want.First || !want.OneRow) {
			t.Errorf("got one row of schema version %d at %d, want %+v, %v", schema, time, want, wrong)
		}
		if wrong != nil || block[0]&^flagNulls != plainRow {
			return
		}
		if version, _ := SchemaVersion(block); version != uint64(head.SchemaVersion) {
			t.Errorf("got schema version %d, want %d", version, head.SchemaVersion)
		}
		var rows col.Rows
		for _, c := range columns {
			rows.Columns = append(rows.Columns, col.Values{Column: c})
		}
		err := DecodeOneRow(&rows, nil, &head, columns, Project([]int{0, 1, 2}, 3))
		fast := col.NewRows(columns, 0).Columns
		if ok := appendRowValues(fast, block[0], head.Body); ok != (err == nil) || ok && valuesOf(fast) != valuesOf(rows.Columns) {
			t.Errorf("values: got %v, %v, want %v, %v", valuesOf(fast), ok, valuesOf(rows.Columns), err)
		}
		for i := 0; i < len(columns) && err == nil; i++ {
			_, err = columns[i].CheckValues(&rows.Columns[i], 0, 1)
		}
		if got := ValidPlainRow(head.Body, columns); IsPlainRow(block) && got != (err == nil) {
			t.Errorf("fits: got %v of %+v, %v", got, rows, err)
		}
	})
}

// A block with one partial row is normally only in the log, so vnode/testdata/store does not cover it.
func TestPartialRowGolden(t *testing.T) {
	rows := col.NewRows(testrows.SensorColumns[1:], 1)
	rows.Timestamps, rows.Columns[0].Ints = []int64{1_795_255_200_001}, []int64{7}
	golden.CheckFormat(t, "block-part.golden", AppendOneRow(nil, &SparseRows{Rows: rows, Indexes: []int{1}}, 2, 0, 1))
}

func TestNewerBlockReturnsErrNewer(t *testing.T) {
	if _, err := ParseHeader([]byte{formatPartial + 1, 1}); !errors.Is(err, fault.ErrNewer) || errors.Is(err, fault.ErrCorrupt) {
		t.Errorf("got %v, want ErrNewer", err)
	}
}

func TestDictionaryCodes(t *testing.T) {
	columns := []col.Column{{Name: "note", Type: col.TypeVarchar, Length: 8}}
	rows := col.NewRows(columns, 0)
	values := []col.Value{{Type: col.TypeVarchar, Text: "水位"}, {}, {Type: col.TypeVarchar}, {Type: col.TypeVarchar, Text: "low"}}
	for i := range 200 {
		rows.Timestamps = append(rows.Timestamps, int64(i))
		rows.Columns[0].AppendValue(values[i*i/50%len(values)])
	}
	got, _, err := decodeAll(encode(rows, &RowVersions{}), columns)
	if err != nil {
		t.Fatal(err)
	}
	if err := sameRows(got, rows); err != nil {
		t.Fatal(err)
	}
	v, byCode := &got.Columns[0], map[uint8]col.Value{}
	for row, code := range v.Codes() {
		if other, seen := byCode[code]; seen && other != v.Value(row) {
			t.Errorf("code %d stands for %s and %s", code, other.SQL(), v.Value(row).SQL())
		}
		byCode[code] = v.Value(row)
	}
	if !v.HasCodes() || len(byCode) != len(values) {
		t.Errorf("%d rows have %d different codes", len(v.Codes()), len(byCode))
	}
}
