package ws

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// rawColumn returns a raw block with one column.
func rawColumn(typ col.Type, rows uint32, index, data []byte) []byte {
	return wstest.Pack([]uint32{1, 0, rows, 1, 0, 0, 0}, typ, []uint32{0, uint32(len(data))}, index, data)
}

// literals returns the values of each column as SQL, or "error".
func literals(columns []valueReader, rows int, err error) string {
	var texts []string
	for _, c := range columns {
		for i := 0; i < rows && err == nil; i++ {
			var v col.Value
			v, err = c.next()
			texts = append(texts, v.SQL())
		}
	}
	if err != nil {
		return "error"
	}
	return strings.Join(texts, " ")
}

func TestBlocksKeepTheirValues(t *testing.T) {
	for typ, values := range map[col.Type][]col.Value{
		col.TypeTinyInt: {{Int: -128}, {Int: 127}}, col.TypeInt: {{Int: -1}}, col.TypeBigInt: {{Int: math.MinInt64}}, col.TypeUTinyInt: {{Int: 255}},
		col.TypeBool: {{Int: 1}}, col.TypeFloat: {{Float: 0.5}}, col.TypeDouble: {{Float: 0.1}},
		col.TypeVarchar: {{Text: "ab"}, {}}, col.TypeNChar: {{Text: "é😀"}, {}},
	} {
		column, want := col.Values{Column: col.Column{Type: typ}}, []string{}
		for row := range 12 { // more than a byte of the bitmap
			v := values[row%len(values)]
			if v.Type = typ; row%5 == 0 {
				v = col.Value{}
				column.AppendNull()
			} else {
				column.AppendValue(v)
			}
			want = append(want, v.SQL())
		}
		columns := []col.Values{column, column}
		to, size := blockEnd(columns, 1, len(want))
		block, err := encodeBlock(columns, 1, to, size)
		if got := literals(decodeBlock(block, 2)); err != nil || len(block) > size || got != strings.Join(slices.Repeat(want[1:], 2), " ") {
			t.Errorf("%s: got %s in %d of %d bytes, %v", typ, got, len(block), size, err)
		}
	}
}

func TestLongValuesInBlocks(t *testing.T) {
	for length, fits := range map[int]bool{math.MaxUint16: true, math.MaxUint16 + 1: false} {
		columns := []col.Values{{Column: col.Column{Type: col.TypeVarchar}}}
		for range 3 {
			columns[0].AppendValue(col.Value{Type: col.TypeVarchar, Text: strings.Repeat("x", length)})
		}
		to, size := blockEnd(columns, 0, 3)
		if _, err := encodeBlock(columns, 0, to, size); to != 2 || (err == nil) != fits {
			t.Errorf("values of %d bytes: got a block of %d rows, %v", length, to, err)
		}
	}
}

func TestBoundValuesOfTheOlderAPI(t *testing.T) {
	pack, first := wstest.Pack, make([]byte, 4)
	for i, c := range []struct {
		decode func([]byte, int) ([]valueReader, int, error)
		data   any
		want   string
	}{
		{decodeBlock, rawColumn(col.TypeVarchar, 1, first, pack(uint16(1), []byte("ab"))), "'a'"},
		{decodeBlock, rawColumn(col.TypeVarchar, 1, first, pack(uint16(3), []byte("ab"))), "error"},
		{decodeBlock, rawColumn(col.TypeVarchar, 2, make([]byte, 8), pack(uint16(1), []byte("a"))), "error"}, // a shared value
		{decodeBlock, rawColumn(col.TypeNChar, 1, first, pack(uint16(8), uint32('😀'))), "'😀'"},               // Java
		{decodeBlock, rawColumn(col.TypeNChar, 1, first, pack(uint16(8), []uint32{0xd83d, 0xde00})), "'😀'"},  // Node
		{decodeBlock, rawColumn(col.TypeNChar, 1, first, pack(uint16(8), []uint32{0xd83d, 'a'})), "error"},
		{decodeBlock, rawColumn(col.TypeNChar, 1, first, pack(uint16(4), uint32(0xd83d))), "error"},
		{decodeBlock, rawColumn(col.TypeNChar, 1, first, pack(uint16(3), uint32('a'))), "error"},
		{decodeBlock, rawColumn(col.TypeInt, 1, []byte{0}, []byte{1, 2, 3}), "error"},
		{decodeBlock, rawColumn(col.TypeDecimal, 0, nil, nil), "error"},
		{decodeBlock, rawColumn(col.TypeNull, 0, nil, nil), "error"},
		{decodeJSONColumns, `[[-1, 18446744073709551615, 2.5], [null, "a", {"k":1}]]`, `-1 18446744073709551615 2.5e+00 NULL 'a' '{"k":1}'`},
		{decodeJSONColumns, `[[1], [1, 2]]`, "error"},
		{decodeJSONColumns, `[[1], [2], [3]]`, "error"},
		{decodeJSONColumns, `[]`, "error"},
		{decodeJSONTags, `[true, false]`, "true false"},
		{decodeJSONTags, `[1, 2, 3]`, "error"},
		{decodeJSONTags, `[[1]]`, "error"},
		{decodeJSONTags, `[]`, "error"},
	} {
		if got := literals(c.decode(fmt.Appendf(nil, "%s", c.data), 2)); !strings.EqualFold(got, c.want) {
			t.Errorf("case %d: got %s, want %s", i, got, c.want)
		}
	}
}

func TestBindingOfSeveralTables(t *testing.T) {
	pack := wstest.Pack
	text := func(s string) []byte {
		return pack([]uint32{0, uint32(col.TypeVarchar), 1}, []byte{0, 1}, []uint32{uint32(len(s)), uint32(len(s))}, []byte(s))
	}
	numbers := func(nulls []byte, values ...int16) []byte {
		return pack([]uint32{0, uint32(col.TypeSmallInt), uint32(len(nulls))}, nulls, byte(0), uint32(2*len(values)), values)
	}
	names, tags := pack([]uint16{2, 2}, []byte("a\x00b\x00")), pack(make([]byte, 8), text("x"), text("yz"))
	p, err := sql.ParsePrepared("INSERT INTO ? USING s TAGS (?) VALUES (NOW, ?)")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		tags, columns uint32
		second        []byte
		want          string
	}{
		{1, 1, numbers([]byte{0}, 3), "|'a''x'-1 'a''x'NULL |'b''yz'3 <nil>"},
		{1, 1, numbers([]byte{1}), "|'b''yz'NULL <nil>"},
		{1, 1, numbers([]byte{0}), "malformed"},
		{1, 1, numbers(nil), "malformed"},
		{0, 1, nil, "do not match"},
		{1, 2, nil, "do not match"},
	} {
		header := []uint32{0, 2, c.tags, c.columns, 28, uint32(28 + len(names)), uint32(28 + len(names) + len(tags))}
		got := ""
		err := decodeBinding(pack(header, names, tags, make([]byte, 8), numbers([]byte{0, 1}, -1, 0), c.second), p, func(v []col.Value, first bool) error {
			if first {
				got += "|"
			}
			got += v[0].SQL() + v[1].SQL() + v[2].SQL() + " "
			return nil
		})
		if got += fmt.Sprint(err); !strings.Contains(got, c.want) {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
