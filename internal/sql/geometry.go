package sql

import (
	"encoding/binary"
	"math"
	"slices"
)

// This file converts GEOMETRY values from well-known text (WKT) to little-endian well-known binary
// (WKB), as defined by OGC Simple Feature Access, part 1. Only two dimensions are supported. The
// stored bytes are never interpreted.

// The type codes of WKB.
const (
	wkbPoint = iota + 1
	wkbLineString
	wkbPolygon
	wkbMultiPoint
	wkbMultiLineString
	wkbMultiPolygon
	wkbCollection
)

// shapeNames lists the keywords of WKT in the order of their type codes.
var shapeNames = []string{"point", "linestring", "polygon", "multipoint", "multilinestring", "multipolygon", "geometrycollection"}

// wktParser appends the WKB of the text that it parses to wkb.
type wktParser struct {
	parser
	wkb []byte
}

// wktToWKB converts a shape such as POINT(1 2), and reports whether its syntax is valid. The size of
// the result is linear in that of wkt.
func wktToWKB(wkt string) (wkb string, ok bool) {
	w := wktParser{parser: newParser(wkt)}
	w.namedShape()
	return string(w.wkb), w.err == nil && w.tok.kind == end
}

func (w *wktParser) namedShape() {
	w.nest("shape")
	defer w.unnest()
	code := wkbPoint + slices.IndexFunc(shapeNames, w.is)
	w.advance()
	w.shape(code)
}

// shape parses the text after the keyword of a shape.
func (w *wktParser) shape(code int) {
	const littleEndian = 1
	w.wkb = binary.LittleEndian.AppendUint32(append(w.wkb, littleEndian), uint32(code))
	switch code {
	case wkbPoint:
		w.point()
	case wkbLineString:
		w.list(w.coordinates)
	case wkbPolygon:
		w.list(func() { w.list(w.coordinates) })
	case wkbMultiPoint, wkbMultiLineString, wkbMultiPolygon:
		w.list(func() { w.shape(code - wkbMultiPoint + wkbPoint) })
	case wkbCollection:
		w.list(w.namedShape)
	default:
		w.unexpected()
	}
}

// list parses EMPTY or (item, ...). In WKB, the number of items precedes them.
func (w *wktParser) list(item func()) {
	countAt := len(w.wkb)
	w.wkb = append(w.wkb, 0, 0, 0, 0)
	if w.accept("empty") {
		return
	}
	w.expectSymbol("(")
	var count uint32
	for ; count == 0 || w.acceptSymbol(","); count++ {
		item()
	}
	w.expectSymbol(")")
	binary.LittleEndian.PutUint32(w.wkb[countAt:], count)
}

// point parses EMPTY, (x y), or x y as is common in a MULTIPOINT.
func (w *wktParser) point() {
	const quietNaN = 0x7FF8 << 48
	switch {
	case w.accept("empty"):
		w.wkb = binary.LittleEndian.AppendUint64(w.wkb, quietNaN)
		w.wkb = binary.LittleEndian.AppendUint64(w.wkb, quietNaN)
	case w.acceptSymbol("("):
		w.coordinates()
		w.expectSymbol(")")
	default:
		w.coordinates()
	}
}

// coordinates parses x y.
func (w *wktParser) coordinates() {
	for range 2 {
		minus := !w.acceptSymbol("+") && w.acceptSymbol("-")
		if w.tok.kind != integer && w.tok.kind != decimal {
			w.unexpected()
			return
		}
		w.tok.kind = decimal
		w.wkb = binary.LittleEndian.AppendUint64(w.wkb, math.Float64bits(w.number(minus).Float))
	}
}
