package block

import (
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

func encodeCompact(r *col.Rows, versions *RowVersions) []byte {
	return (&Encoder{Compact: true}).Append(nil, r, 0, r.Len(), 3, versions)
}

// extremes are the integers, and the bits of doubles, that an encoding is most likely to lose.
var extremes = []int64{
	0, 1, -1, math.MaxInt64, math.MinInt64, math.MinInt64 + 1, 1 << 62, -1 << 62, // the doubles include -0 and subnormals
	0x7ff0000000000000, 0x7ff0000000000002, 0x7ff8000000000123, -0x0010000000000000, // +Inf, two NaNs, -Inf
}

// shapedInts returns n integers with a random combination of the patterns that compact lists look for.
func shapedInts(rng *rand.Rand, n int) []int64 {
	values := make([]int64, n)
	spread, factor := math.Pow(2, float64(rng.IntN(1<<rng.IntN(7))%62)), 1+rng.Int64N(1<<(rng.IntN(3)*25))
	oneIn := 1 << (rng.IntN(3) * rng.IntN(5))
	for i := range values {
		if rng.IntN(oneIn) == 0 {
			values[i] = int64(rng.NormFloat64()*spread) * factor
		}
	}
	for range rng.IntN(3) {
		prefixSums(values)
	}
	base := extremes[rng.IntN(len(extremes))] * rng.Int64N(2)
	for i := range values {
		values[i] += base
	}
	for range rng.IntN(2) * rng.IntN(20) {
		values[rng.IntN(n)] = extremes[rng.IntN(len(extremes))]
	}
	return values
}

// shapedRows returns rows of testrows.AllColumns, and their versions, that are made of shapedInts.
func shapedRows(rng *rand.Rand, n int) (*col.Rows, *RowVersions) {
	rows := col.NewRows(testrows.AllColumns, n)
	for _, step := range shapedInts(rng, n) {
		rows.Timestamps = append(rows.Timestamps, 1000*(1+step&0xff))
	}
	prefixSums(rows.Timestamps)
	toDouble := []func(int64) float64{
		func(v int64) float64 { return math.Float64frombits(uint64(v)) },
		func(v int64) float64 { return float64(v) / 100 },
		func(v int64) float64 { return float64(float32(float64(v) / 100)) },
		func(v int64) float64 { return float64(v) * 100 / 27648 },
	}
	for j := range rows.Columns {
		c, convert, hasNulls := &rows.Columns[j], toDouble[rng.IntN(len(toDouble))], rng.IntN(4) == 0
		for _, v := range shapedInts(rng, n) {
			value := col.Value{Type: c.Type}
			switch {
			case hasNulls && rng.IntN(4) == 0:
				value = col.Value{}
			case c.Type.Storage() == col.StoreInts:
				value.Int = v
			case c.Type == col.TypeFloat:
				value.Float = float64(float32(convert(v)))
			case c.Type == col.TypeDouble:
				value.Float = convert(v)
			default:
				value.Text = "state"[:uint64(v)%6]
			}
			c.AppendValue(value)
		}
	}
	return rows, &RowVersions{hlcTimes: shapedInts(rng, n), origins: shapedInts(rng, n)}
}

// checkCompactRoundTrip checks that a compact block returns rows bit for bit, as a whole and from row lo on.
func checkCompactRoundTrip(t *testing.T, rows *col.Rows, versions *RowVersions, lo int) {
	t.Helper()
	src := encodeCompact(rows, versions)
	got, gotVersions, err := decodeAll(src, testrows.AllColumns)
	if err == nil {
		err = sameRows(got, rows)
	}
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(gotVersions.hlcTimes, versions.hlcTimes) || !slices.Equal(gotVersions.origins, versions.origins) {
		t.Fatal("the versions have changed")
	}
	hi := lo + 1 + (rows.Len()-lo)/3
	for j := range rows.Columns {
		want := col.NewRows(testrows.AllColumns[j:j+1], 0)
		want.Append(&col.Rows{Timestamps: rows.Timestamps, Columns: rows.Columns[j:]}, lo, hi)
		got, err := decodeRange(src, j, Range{From: rows.Timestamps[lo], To: rows.Timestamps[hi-1] + 1})
		if err == nil {
			err = sameRows(got, want)
		}
		if err != nil {
			t.Fatalf("column %d, rows %d to %d: %v", j, lo, hi, err)
		}
	}
}

// FuzzCompactRoundTrip checks that compact blocks lose nothing. The seed selects the shapes of the
// columns, and patch overwrites values with arbitrary bits.
func FuzzCompactRoundTrip(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 200
	for seed := range uint64(200) {
		f.Add(seed, []byte{})
	}
	f.Add(uint64(1), []byte("\x01\x00\x00\x00\x00\x00\xf8\xff\x00\x00\x00\x00\x00\x00\x00\x80"))
	f.Fuzz(func(t *testing.T, seed uint64, patch []byte) {
		rng := rand.New(rand.NewPCG(seed, 9))
		n := 2 + rng.IntN(min(MaxRows>>rng.IntN(9), sample.Size(MaxRows, 512))-1)
		rows, versions := shapedRows(rng, n)
		for ; len(patch) >= 8; patch = patch[8:] {
			pattern, row := binary.LittleEndian.Uint64(patch), rng.IntN(n)
			for j := range rows.Columns {
				switch c := &rows.Columns[j]; {
				case c.Nulls.Get(row):
				case c.Type == col.TypeDouble:
					c.Floats[row] = math.Float64frombits(pattern)
				case c.Type.Storage() == col.StoreInts:
					c.Ints[row] = int64(pattern)
				}
			}
		}
		checkCompactRoundTrip(t, rows, versions, rng.IntN(n))
	})
}

// FuzzList checks that any bytes decode without a panic, and that a decoded list survives a round trip.
func FuzzList(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	rng := rand.New(rand.NewPCG(3, 3))
	for range 40 {
		n := 100 + rng.IntN(900)
		f.Add(uint16(n), (&Encoder{Compact: true}).appendInts(nil, shapedInts(rng, n)))
	}
	f.Fuzz(func(t *testing.T, n uint16, src []byte) {
		values, err := decodeList(src, max(1, int(n)%MaxRows))
		if err != nil {
			return
		}
		again, err := decodeList((&Encoder{Compact: true}).appendInts(nil, values), len(values))
		if err != nil || !slices.Equal(again, values) {
			t.Errorf("got %v, %v, want %v", again, err, values)
		}
	})
}

func decodeList(src []byte, n int) ([]int64, error) {
	dec, d, values := Decoder{dir: directory{compact: true}}, unpack.Checked(src), make([]int64, n)
	dec.decodeInts(&d, values)
	return values, d.End()
}

func TestHostileListsAreRejected(t *testing.T) {
	constant := []byte{0, 2} // packed integers, all 1
	for name, src := range map[string][]byte{
		"nested too deeply":     append(slices.Repeat([]byte{formMultiples, 0, 2}, maxListDepth+1), constant...),
		"too many sparse":       slices.Concat([]byte{formSparse, 0, 51}, constant, constant),
		"sparse beyond the end": slices.Concat([]byte{formSparse, 0, 50}, []byte{0, 4}, constant),
		"negative distance":     slices.Concat([]byte{formSparse, 0, 1}, []byte{0, 1}, constant),
		"no Huffman table":      slices.Concat([]byte{formHuffman, 1, 0}, constant, []byte{0, 0, 0, 0}),
	} {
		if _, err := decodeList(src, 100); !errors.Is(err, fault.ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
}

// The log holds no compact block, so the check of a received block must fail.
func TestCompactFormsNeedTheFlag(t *testing.T) {
	d := unpack.Checked([]byte{formMultiples, 0, 2, 0, 2})
	if new(Decoder).decodeInts(&d, make([]int64, 100)); !errors.Is(d.End(), fault.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", d.End())
	}
}

// TestCompactGolden pins compact blocks. It decodes the recorded bytes instead of comparing new ones with
// them, because another version of huff0 may choose other codes.
func TestCompactGolden(t *testing.T) {
	const n, name = 400, "block-compact.golden"
	rng := rand.New(rand.NewPCG(1, 1))
	double := col.Column{Type: col.TypeDouble}
	columns := []col.Column{double, double, double, double, {Type: col.TypeInt}}
	rows, versions, count := col.NewRows(columns, n), &RowVersions{}, int64(13_000)
	for i := range int64(n) {
		up := int64(rng.Uint64() % 4)
		down := int64(rng.Uint64() % 4)
		count += up - down
		rows.Timestamps = append(rows.Timestamps, (1000*i+int64(rng.Uint64()%3))*1e6)
		versions.hlcTimes, versions.origins = append(versions.hlcTimes, (1+i/10*9537)<<HLCShift), append(versions.origins, 7)
		for j, v := range []float64{float64(count) / 100, float64(float32(float64(count) / 100)), float64(count) * 100 / 27648, float64(float32(1e6+i*i) / 7e20)} {
			rows.Columns[j].Floats = append(rows.Columns[j].Floats, v)
		}
		rows.Columns[4].Ints = append(rows.Columns[4].Ints, int64(rng.Uint64()>>(40+rng.Uint64()%24)))
	}
	recorded, err := os.ReadFile("testdata/" + name)
	if err != nil {
		golden.CheckFormat(t, name, encodeCompact(rows, versions))
		return
	}
	got, gotVersions, err := decodeAll(recorded, columns)
	if err == nil {
		err = sameRows(got, rows)
	}
	if err != nil || !slices.Equal(gotVersions.hlcTimes, versions.hlcTimes) {
		t.Fatalf("the recorded rows or versions differ: %v", err)
	}
	h, _ := ParseHeader(recorded)
	headers, _ := new(Decoder).ParseDirectory(&h, columns, len(columns))
	for j, want := range []uint8{codecDecimals, codecDecimals32, codecLevels, codecBits, codecInts} {
		if headers[j].codec != want {
			t.Errorf("column %d has codec %d, want %d", j, headers[j].codec, want)
		}
	}
}

// BenchmarkCompact compares the two kinds of block on one column of 2,048 rows.
func BenchmarkCompact(b *testing.B) {
	for _, s := range testrows.Signals {
		rows := s.Rows(rand.New(rand.NewPCG(1, 1)), 2048, 1000)
		columns := []col.Column{rows.Columns[0].Column}
		for name, e := range map[string]*Encoder{"plain": {}, "compact": {Compact: true}} {
			src := e.Append(nil, rows, 0, rows.Len(), 1, nil)
			run := func(operation string, do func()) {
				b.Run(s.Name+"/"+operation+"/"+name, func(b *testing.B) {
					for b.Loop() {
						do()
					}
					b.ReportMetric(float64(len(src))/float64(rows.Len()), "B/row")
				})
			}
			run("encode", func() { src = e.Append(src[:0], rows, 0, rows.Len(), 1, nil) })
			h, _ := ParseHeader(src)
			dec, dst, want := new(Decoder), col.NewRows(columns, 0), identityProjection(1)
			run("decode", func() {
				if err := dec.Decode(dst, &RowVersions{}, &h, columns, want); err != nil {
					b.Fatal(err)
				}
			})
		}
	}
}
