package sql

import (
	"encoding/hex"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// shapes maps the text of a GEOMETRY value to its bytes, or to the empty string if it is refused.
var shapes = func() map[string]string {
	const xy = "000000000000f03f" + "00000000000000c0"
	const point = "0101000000" + xy
	return map[string]string{
		"POINT(1 -2)":                       point,
		`\x` + point:                        point,
		"linestring (1 -2, 1.0 -2e0)":       "010200000002000000" + xy + xy,
		"POLYGON((1 -2, 1 -2, 1 -2, 1 -2))": "01030000000100000004000000" + xy + xy + xy + xy,
		"POLYGON EMPTY":                     "010300000000000000",
		"MULTIPOINT(1 -2, (1 -2))":          "010400000002000000" + point + point,
		"GEOMETRYCOLLECTION(POINT(1 -2))":   "010700000001000000" + point,
		"MULTIPOINT(1 1, 2 2, 3 3, 4 4)":    "", // too long
		"POINT(1)":                          "", "POINT(1 2 3)": "", "POINT(1 2) x": "", "CIRCLE": "", "": "",
		strings.Repeat("GEOMETRYCOLLECTION(", 1000): "",
	}
}()

func FuzzGeometry(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for wkt := range shapes {
		f.Add(wkt)
	}
	f.Fuzz(func(t *testing.T, wkt string) {
		literal := &Literal{Value: col.Value{Type: col.TypeVarchar, Text: wkt}}
		v, err := testTimeContext.Scalar(literal, col.Column{Type: col.TypeGeometry, Length: 80}, col.Millisecond)
		if want, known := shapes[wkt]; known && (hex.EncodeToString([]byte(v.Text)) != want || (err != nil) != (want == "")) {
			t.Errorf("%s: got %x, %v; want %s", clip(wkt), v.Text, err, want)
		}
	})
}
