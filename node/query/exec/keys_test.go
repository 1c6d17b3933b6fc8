package exec

import (
	"bytes"
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// keyValues has the values of each column of randomKeys.
var keyValues = func() (columns [][]col.Value) {
	add := func(t col.Type, values ...col.Value) {
		for i := range values {
			values[i].Type = t
		}
		columns = append(columns, values)
	}
	ints := []col.Value{{}, {Int: 1}, {Int: -1}, {Int: 256}, {Int: math.MinInt64}, {Int: math.MaxInt64}}
	add(col.TypeBigInt, ints...)
	add(col.TypeUBigInt, slices.Clone(ints)...)
	add(col.TypeDouble, []col.Value{{}, {Float: math.Copysign(0, -1)}, {Float: math.NaN()}, {Float: -math.NaN()}, {Float: -1.5}, {Float: 1.5}, {Float: math.Inf(-1)}}...)
	add(col.TypeNChar, []col.Value{{}, {Text: "a"}, {Text: "aa"}, {Text: "a\x00"}, {Text: "水位"}, {Text: "水"}, {Text: "位"}}...)
	add(col.TypeJSON, []col.Value{{Text: "2"}, {Text: "2.0"}, {Text: `"2"`}, {Text: "true"}}...)
	return columns
}()

// randomKeys returns a batch whose columns may have long runs, NULLs and codes.
func randomKeys(random *rand.Rand) *Batch {
	b := &Batch{Rows: 1 + random.IntN(250)}
	for _, values := range keyValues {
		v := col.Values{Column: col.Column{Type: values[0].Type}}
		runLength, nulls, coded := []int{1, 3, 100}[random.IntN(3)], random.IntN(2), random.IntN(2) == 0
		choice, codes := 0, []uint8(nil)
		for row := range b.Rows {
			if row == 0 || random.IntN(runLength) == 0 {
				choice = random.IntN(len(values) + nulls)
			}
			v.AppendValue(append(slices.Clip(values), col.Value{})[choice])
			codes = append(codes, uint8(choice))
		}
		if coded && v.HasTexts() {
			v.SetTexts(nil, nil)
			for _, value := range append(slices.Clip(values), col.Value{}) {
				v.AppendText(value.Text)
			}
			copy(v.MakeDictionary(len(codes)), codes)
		}
		b.Columns = append(b.Columns, v)
	}
	return b
}

func declarations(b *Batch) (columns []col.Column) {
	for _, v := range b.Columns {
		columns = append(columns, v.Column)
	}
	return columns
}

func TestKeysAgreeWithTheirEncoding(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 60 {
		columns := random.Perm(len(keyValues))[:random.IntN(4)]
		table := newKeyTable(nil, nil, pick(declarations(randomKeys(random)), columns))
		numbers, s, last := map[string]int32{}, splitter{keys: columns}, "none"
		for batch := range 4 {
			if batch == 2 {
				table.reset()
				clear(numbers)
			}
			b := randomKeys(random)
			key := func(row int) string { return string(appendKey(nil, nil, b, columns, row)) }
			rows := rowNumbers(nil, b.Rows)
			if len(numbers) > 0 {
				for row, got := range table.find(b, columns, rows) {
					if want, ok := numbers[key(row)]; ok != (got >= 0) || ok && got != want {
						t.Fatalf("columns %v: found key %x as %d", columns, key(row), got)
					}
				}
			}
			for row, got := range table.add(b, columns, rows) {
				if _, ok := numbers[key(row)]; !ok {
					numbers[key(row)] = int32(len(numbers))
				}
				if want := numbers[key(row)]; got != want {
					t.Fatalf("columns %v: key %x has number %d, want %d", columns, key(row), got, want)
				}
			}
			next := 0
			s.split(b, func(from, to int, begins bool) error {
				for row := from; row < to; row++ {
					if row != next || (begins && row == from) != (key(row) != last) {
						t.Fatalf("columns %v: row %d of the run [%d, %d) has key %x after %x", columns, row, from, to, key(row), last)
					}
					next, last = row+1, key(row)
				}
				return nil
			})
			if next != b.Rows {
				t.Fatalf("columns %v: the runs have %d of %d rows", columns, next, b.Rows)
			}
		}
	}
}

func TestSortAgreesWithEncodedKeys(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		b := randomKeys(random)
		var keys []SortKey
		for _, c := range random.Perm(len(keyValues) - 1)[:1+random.IntN(2)] {
			keys = append(keys, SortKey{Column: c, Desc: random.IntN(2) == 0, NullsLargest: random.IntN(2) == 0})
		}
		compare := func(i, j int32) (order int) {
			for _, k := range keys {
				v := &b.Columns[k.Column]
				next := bytes.Compare(expr.AppendKey(nil, nil, v, int(i)), expr.AppendKey(nil, nil, v, int(j)))
				reversedByNull := k.NullsLargest && v.Nulls.Get(int(i)) != v.Nulls.Get(int(j))
				if k.Desc != reversedByNull {
					next = -next
				}
				order = cmp.Or(order, next)
			}
			return order
		}
		want := slices.SortedStableFunc(slices.Values(rowNumbers(nil, b.Rows)), compare)
		if got := SortedRows(t.Context(), nil, b, keys); !slices.Equal(got, want) {
			t.Fatalf("%+v: got %v, want %v", keys, got, want)
		}
		bound := random.Int32N(int32(b.Rows))
		want = slices.DeleteFunc(rowNumbers(nil, b.Rows), func(row int32) bool { return compare(row, bound) >= 0 })
		if got := appendRowsBefore(nil, keys, b, b, int(bound)); !slices.Equal(got, want) {
			t.Fatalf("%+v: the rows before %d are %v, want %v", keys, bound, got, want)
		}
	}
}

func TestGallop(t *testing.T) {
	for to := 3; to < 40; to++ {
		for want := 3; want <= to; want++ {
			if got := gallop(3, to, func(i int) bool { return i >= want }); got != want {
				t.Errorf("in [3, %d): got %d, want %d", to, got, want)
			}
		}
	}
}
