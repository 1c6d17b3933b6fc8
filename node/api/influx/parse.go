package influx

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file parses the line protocol, with TDengine's additional types:
//
//	measurement[,tag=value...] field=value[,field=value...] [timestamp]
//
// The text before the first space is the key of the series. It is parsed separately (parseSeries),
// and only if the series is new. Outside strings, a separator is escaped if a backslash precedes it.
// After an error, parsing continues at the next newline, so the time is linear in the input.

// A parser reads lines without allocating. It removes escapes in place, which modifies the input.
type parser struct {
	rest []byte
	line int // number of the line at the start of rest

	// The results of parseLine.
	key     []byte
	fields  []schemaless.Field
	time    int64
	hasTime bool
}

var (
	errNoFields      = errors.New("unable to parse: expected field=value")
	errTooManyFields = fmt.Errorf("more than %d fields", sql.NarrowColumns-1)
	errTimestamp     = errors.New("unable to parse: expected an integer timestamp and the end of the line")
)

// A byteSet is a lookup table of bytes.
type byteSet [256]bool

var (
	blanks    = byteSet{' ': true, '\t': true, '\r': true}
	keyEnds   = byteSet{'=': true, ',': true, ' ': true, '\n': true}
	valueEnds = byteSet{',': true, ' ': true, '\r': true, '\n': true}
	inKeys    = byteSet{'=': true, ',': true, ' ': true} // the bytes that a backslash escapes
	inStrings = byteSet{'"': true, '\\': true}
	inNames   = byteSet{',': true, ' ': true}
)

// index returns the index of the first byte of b that is in s, or len(b).
func (s *byteSet) index(b []byte) int {
	for i, c := range b {
		if s[c] {
			return i
		}
	}
	return len(b)
}

// unescape removes, in place, each backslash that precedes a byte of s.
func (s *byteSet) unescape(b []byte) []byte {
	out := b[:0]
	for i := 0; i < len(b); i++ {
		if b[i] == '\\' && i+1 < len(b) && s[b[i+1]] {
			i++
		}
		out = append(out, b[i])
	}
	return out
}

// cut is like bytes.Cut, but ignores escaped separators.
func cut(b []byte, separator byte) (before, after []byte, found bool) {
	for i := 0; ; i++ {
		n := bytes.IndexByte(b[i:], separator)
		if n < 0 {
			return b, nil, false
		}
		i += n
		if i == 0 || b[i-1] != '\\' {
			return b[:i], b[i+1:], true
		}
	}
}

var newline, byteOrderMark = []byte{'\n'}, []byte(textfile.Mark)

// next moves to the next line that is neither empty nor a comment, and reports whether there is one.
func (p *parser) next() bool {
	for len(p.rest) > 0 {
		p.line++
		if p.line > 1 {
			_, p.rest, _ = bytes.Cut(p.rest, newline)
		}
		p.rest = bytes.TrimPrefix(p.rest, byteOrderMark) // each of several joined files may have one
		if p.skipBlanks() && p.rest[0] != '#' {
			return true
		}
	}
	return false
}

// skipBlanks reports whether the line continues after any blanks.
func (p *parser) skipBlanks() bool {
	for len(p.rest) > 0 && blanks[p.rest[0]] {
		p.rest = p.rest[1:]
	}
	return len(p.rest) > 0 && p.rest[0] != '\n'
}

// parseLine parses the line that next has found.
func (p *parser) parseLine() error {
	line, _, _ := bytes.Cut(p.rest, newline)
	p.key, _, _ = cut(line, ' ')
	p.rest, p.fields = p.rest[len(p.key):], p.fields[:0]
	for p.skipBlanks(); ; p.rest = p.rest[1:] {
		if len(p.fields) == sql.NarrowColumns-1 {
			return errTooManyFields
		}
		p.fields = append(p.fields, schemaless.Field{})
		if err := p.parseField(&p.fields[len(p.fields)-1]); err != nil {
			return err
		}
		if len(p.rest) == 0 || p.rest[0] != ',' {
			break
		}
	}

	p.hasTime = p.skipBlanks()
	if !p.hasTime {
		return nil
	}
	var n int
	p.time, n = parseInt(p.rest)
	p.rest = p.rest[n:]
	if p.skipBlanks() {
		return errTimestamp
	}
	return nil
}

// parseField parses key=value into f, which must be zero.
func (p *parser) parseField(f *schemaless.Field) error {
	b, escaped := p.rest, false
	n := keyEnds.index(b)
	for n > 0 && n < len(b) && b[n-1] == '\\' && b[n] != '\n' {
		n, escaped = n+1+keyEnds.index(b[n+1:]), true
	}
	if n == 0 || n == len(b) || b[n] != '=' {
		return errNoFields
	}
	f.Key, p.rest = b[:n], b[n+1:]
	if escaped {
		f.Key = inKeys.unescape(f.Key)
	}
	if !p.parseValue(f) {
		return valueError(f.Key[:min(len(f.Key), maxQuotedBytes)])
	}
	return nil
}

// A request may have millions of invalid lines, and only the first is described. So these errors hold
// the start of the invalid text, and format it on demand.
type (
	valueError string // the key of a field with an invalid value
	tagError   string // what stands in place of a tag
)

// maxQuotedBytes covers the 64 characters that an error quotes.
const maxQuotedBytes = 64 * utf8.UTFMax

func (e valueError) Error() string {
	return fmt.Sprintf("unable to parse: field %.64q has an invalid value", string(e))
}

func (e tagError) Error() string {
	return fmt.Sprintf("unable to parse: expected tag=value, got %.64q", string(e))
}

// parseValue sets the type and the value of f, and reports whether they are valid.
func (p *parser) parseValue(f *schemaless.Field) bool {
	b := p.rest
	switch {
	case len(b) > 0 && b[0] == '"':
		f.Type = col.TypeVarchar
		return p.parseString(f, b[1:])
	case len(b) > 1 && b[1] == '"' && (b[0] == 'L' || b[0] == 'l'):
		f.Type = col.TypeNChar
		return p.parseString(f, b[2:]) && utf8.Valid(f.Text)
	}

	// The most common cases are an integer and a short decimal number.
	if i, n := parseInt(b); n > 0 && n+1 < len(b) && b[n] == 'i' && valueEnds[b[n+1]] {
		f.Type, f.Bits, p.rest = col.TypeBigInt, uint64(i), b[n+1:]
		return true
	}
	if x, n := parseShortDecimal(b); n > 0 && n < len(b) && valueEnds[b[n]] {
		f.Type, f.Bits, p.rest = col.TypeDouble, math.Float64bits(x), b[n:]
		return true
	}

	n := valueEnds.index(b)
	p.rest = b[n:]
	switch string(b[:n]) {
	case "t", "T", "true", "True", "TRUE":
		f.Type, f.Bits = col.TypeBool, 1
	case "f", "F", "false", "False", "FALSE":
		f.Type = col.TypeBool
	default:
		return parseNumber(f, b[:n])
	}
	return true
}

// parseString parses the text b that follows an opening quote. A string may contain newlines. If it
// does not end properly, nothing is consumed, so that the following lines are not lost.
func (p *parser) parseString(f *schemaless.Field, b []byte) bool {
	n := inStrings.index(b)
	for n+1 < len(b) && b[n] == '\\' {
		n += 2 + inStrings.index(b[n+2:])
	}
	if n == len(b) || b[n] != '"' || n+1 < len(b) && !valueEnds[b[n+1]] {
		return false
	}
	p.line += bytes.Count(b[:n], newline)
	f.Text, p.rest = inStrings.unescape(b[:n]), b[n+1:]
	return true
}

// parseInt parses the integer at the start of b, and returns its length. That is zero if there is
// none, or if it overflows.
func parseInt(b []byte) (value int64, n int) {
	sign := 0
	if len(b) > 0 && b[0] == '-' {
		sign = 1
	}
	var u uint64
	for n = sign; n < len(b) && b[n]-'0' <= 9; n++ {
		if u > math.MaxInt64/10 {
			return 0, 0
		}
		u = 10*u + uint64(b[n]-'0')
	}
	if n == sign || u > math.MaxInt64+uint64(sign) {
		return 0, 0
	}
	return int64(u) * int64(1-2*sign), n
}

// parseShortDecimal parses the digits at the start of b, with an optional minus sign and decimal point,
// and returns their length. That is zero if there are none, or more than 15. Up to that length, the digits
// and the power of ten are exact as float64, so their quotient is correctly rounded.
func parseShortDecimal(b []byte) (value float64, n int) {
	const maxDigits = 15
	negative := len(b) > 0 && b[0] == '-'
	if negative {
		n = 1
	}

	var mantissa int64
	digits, point := 0, -1 // point is the number of digits before the decimal point
	for ; n < len(b); n++ {
		if digit := b[n] - '0'; digit <= 9 {
			mantissa = 10*mantissa + int64(digit)
			digits++
		} else if b[n] == '.' && point < 0 {
			point = digits
		} else {
			break
		}
	}
	if digits == 0 || digits > maxDigits {
		return 0, 0
	}

	value = float64(mantissa)
	if point >= 0 {
		value /= math.Pow10(digits - point)
	}
	if negative {
		value = -value
	}
	return value, n
}

// maxNumberBytes allows any float64 without an exponent.
const maxNumberBytes = 2 << 10

var suffixTypes = map[string]col.Type{
	"": col.TypeDouble, "f64": col.TypeDouble, "f32": col.TypeFloat,
	"i": col.TypeBigInt, "i64": col.TypeBigInt, "i32": col.TypeInt, "i16": col.TypeSmallInt, "i8": col.TypeTinyInt,
	"u": col.TypeUBigInt, "u64": col.TypeUBigInt, "u32": col.TypeUInt, "u16": col.TypeUSmallInt, "u8": col.TypeUTinyInt,
}

// parseNumber parses a decimal number with an optional type suffix. It sets f.OutOfRange if the number is
// well formed, but not a finite value of its type.
func parseNumber(f *schemaless.Field, b []byte) bool {
	n := 0
	for n < len(b) && (b[n]-'0' <= 9 || strings.IndexByte(".-+eE", b[n]) >= 0) {
		n++
	}
	switch f.Type = suffixTypes[string(b[n:])]; {
	case f.Type == col.TypeNull, n == 0, n > maxNumberBytes:
		f.Type, f.OutOfRange = col.TypeDouble, true
		return notFinite.Match(b)
	case f.Type == col.TypeUBigInt:
		u, err := strconv.ParseUint(string(b[:n]), 10, 64)
		f.Bits, f.OutOfRange = u, err != nil
	case f.Type.Integer():
		i, length := parseInt(b)
		f.Bits, f.OutOfRange = uint64(i), length != n || !f.Type.HoldsInt(i)
	default:
		x, err := strconv.ParseFloat(string(b[:n]), 8*f.Type.Width())
		f.Bits, f.OutOfRange = math.Float64bits(x), errors.Is(err, strconv.ErrRange)
		return err == nil || f.OutOfRange
	}
	return !f.OutOfRange || anyInteger.Match(b[:n])
}

var (
	notFinite  = regexp.MustCompile(`(?i)^[-+]?(nan|inf|infinity)$`)
	anyInteger = regexp.MustCompile(`^-?\d+$`)
)

// rangeError returns an error if a field of the last line is out of range.
func (p *parser) rangeError() error {
	for i := range p.fields {
		if f := &p.fields[i]; f.OutOfRange {
			return f.RangeError()
		}
	}
	return nil
}

// parseSeries implements schemaless.Protocol.ParseSeries.
func parseSeries(key string) (s schemaless.Series, err error) {
	text, rest, more := cut([]byte(key), ',')
	s.SuperTable = string(inNames.unescape(text))
	labels := make([]schemaless.Label, 0, 16)
	for more {
		text, rest, more = cut(rest, ',')
		name, value, _ := cut(text, '=')
		if len(name) == 0 || len(value) == 0 {
			return s, tagError(text[:min(len(text), maxQuotedBytes)])
		}
		labels = append(labels, schemaless.Label{Name: string(inKeys.unescape(name)), Value: string(inKeys.unescape(value))})
	}
	s.Table, err = schemaless.TableName(s.SuperTable, labels)
	s.TagNames, s.TagValues = make([]string, len(labels)), make([]col.Value, len(labels))
	for i, l := range labels {
		s.TagNames[i], s.TagValues[i] = l.Name, col.Value{Type: col.TypeNChar, Text: l.Value}
	}
	return s, err
}
