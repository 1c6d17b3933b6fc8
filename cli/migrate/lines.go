package migrate

import (
	"math"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file encodes points as line protocol. InfluxData's encoder does not fit: it refuses control
// characters and invalid UTF-8, which InfluxDB 1 stores, and escapes tabs, which InfluxDB 1 does not read back.

// A line is an encoded point.
type line struct {
	text   []byte // ends with a newline
	values int
	reason string // why it cannot be stored; empty if that is not known
}

// maxLineBytes is more than any row that a table holds, and less than a request may have.
const maxLineBytes = 1 << 20

// lines encodes the points of b.
func (b *batch) lines() []line {
	lines := make([]line, len(b.points))
	buffer := make([]byte, 0, b.bytes)
	var key []byte
	var keyIsValid bool
	for i, p := range b.points {
		if i == 0 || p.series != b.points[i-1].series {
			key, keyIsValid = seriesKey(b.measurement.name, p.series)
		}

		start, valid := len(buffer), keyIsValid
		buffer = append(buffer, key...)
		separator := byte(' ')
		for _, c := range b.cells[p.from:p.to] {
			valid = valid && canStartWith(c.key)
			buffer = appendEscaped(append(buffer, separator), strings.ReplaceAll(c.key, `\"`, `\\"`), &keySpecials)
			buffer = appendValue(append(buffer, '='), c.value)
			separator = ','
		}
		buffer = append(strconv.AppendInt(append(buffer, ' '), p.time, 10), '\n')

		lines[i] = line{text: buffer[start:], values: p.to - p.from}
		if !valid {
			lines[i].reason = "line protocol cannot express one of its names or tags"
		} else if len(lines[i].text) > maxLineBytes {
			lines[i].reason = "the line is longer than 1 MiB"
		}
	}
	return lines
}

// seriesKey returns the start of a line, and whether the server will read it as s.
func seriesKey(measurement string, s *series) (key []byte, valid bool) {
	valid = canStartWith(measurement) && measurement[0] != '#'
	key = appendEscaped(nil, keepBackslashes.Replace(measurement), &measurementSpecials)
	for _, tag := range s.tags {
		valid = valid && canEscape(tag.Name) && canEscape(tag.Value)
		key = appendEscaped(append(key, ','), tag.Name, &keySpecials)
		key = appendEscaped(append(key, '='), tag.Value, &keySpecials)
	}
	return key, valid
}

// canEscape reports whether line protocol can express a name. Others reach InfluxDB through SELECT INTO
// or its other protocols. They must not be sent, because they would be read as different points.
func canEscape(name string) bool {
	return name != "" && name[len(name)-1] != '\\' && strings.IndexByte(name, '\n') < 0
}

// canStartWith is canEscape for a name at a position where blanks are skipped.
func canStartWith(name string) bool { return canEscape(name) && name[0] != '\t' && name[0] != '\r' }

// keepBackslashes doubles the backslashes of a measurement that the server would take for escapes. In a field key,
// that concerns only the one before a quote.
var keepBackslashes = strings.NewReplacer(`\=`, `\\=`, `\"`, `\\"`)

// The bytes that need a backslash.
var (
	measurementSpecials = [256]bool{',': true, ' ': true}
	keySpecials         = [256]bool{',': true, ' ': true, '=': true}
	stringSpecials      = [256]bool{'"': true, '\\': true}
)

func appendEscaped(b []byte, text string, specials *[256]bool) []byte {
	for i := range len(text) {
		if specials[text[i]] {
			b = append(b, '\\')
		}
		b = append(b, text[i])
	}
	return b
}

func appendValue(b []byte, v value) []byte {
	switch {
	case v.typ == col.TypeVarchar:
		return append(appendEscaped(append(b, '"'), v.text, &stringSpecials), '"')
	case v.typ == col.TypeBool:
		return strconv.AppendBool(b, v.bits == 1)
	case v.typ == col.TypeUBigInt:
		return append(strconv.AppendUint(b, v.bits, 10), 'u')
	case v.typ.Integer():
		return append(strconv.AppendInt(b, int64(v.bits), 10), 'i')
	}
	return strconv.AppendFloat(b, math.Float64frombits(v.bits), 'g', -1, 64)
}
