package csvfile

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file converts the cells of a result to fields, and fields to SQL literals, without loss.

// maxVarcharBytes is the largest length that a type can declare.
const maxVarcharBytes = 65517

// selectItems returns the one or two expressions from which exportField computes the value of c. A
// plain column is not always enough, because results are sent as JSON.
func selectItems(c sql.Column) []string {
	switch name := quoteName(c.Name); c.Type {
	case sql.TypeVarchar: // may be invalid UTF-8; the extra byte shows whether CAST has truncated a value
		return []string{fmt.Sprintf("CAST(%s AS VARBINARY(%d))", name, min(c.Length+1, maxVarcharBytes))}
	case sql.TypeTimestamp: // may be outside the years of RFC 3339
		return []string{name, fmt.Sprintf("CAST(%s AS BIGINT)", name)}
	case sql.TypeJSON: // decoding loses the order of keys, and confuses null with NULL
		return []string{name, fmt.Sprintf("CAST(%s AS VARCHAR(%d))", name, c.Length)}
	default:
		return []string{name}
	}
}

// exportField converts the results of selectItems for column c.
func (f Format) exportField(c sql.Column, cells []any) (Field, error) {
	last := cells[len(cells)-1]
	text := client.Text(last)
	first, isString := cells[0].(string)
	_, isNumber := cells[0].(json.Number)
	switch t := c.Type; {
	case last == nil:
		return Field{Null: true}, nil
	case t == sql.TypeVarchar && hex.DecodedLen(len(text)) > c.Length:
		return Field{}, fmt.Errorf("column %q was widened: use --restart", c.Name)
	case t == sql.TypeVarchar:
		b, err := hex.DecodeString(text)
		return Field{Text: string(b)}, err
	case t == sql.TypeJSON && (isString || isNumber): // CAST converts these
		b, err := json.Marshal(cells[0])
		return Field{Text: string(b)}, err
	case t == sql.TypeTimestamp && strings.IndexByte(first, '-') == len("2006"):
		text = first
	case t.Binary():
		text = `\x` + text
	case t.Numeric() && f.DecimalComma:
		text = strings.Replace(text, ".", ",", 1)
	}
	return Field{Text: text}, nil
}

const null = "NULL"

// literal converts a field to an SQL literal for column c. Times without an offset are in zone.
func (f Format) literal(field Field, c sql.Column, zone *time.Location) (string, error) {
	trimmed := strings.TrimSpace(field.Text)
	switch {
	case c.Name == tbname:
		return quoteText(field.Text), sql.CheckTableName(field.Text)
	case field.Null:
		return null, nil
	case c.Type.Storage() == sql.StoreBytes:
		v := sql.Value{Type: sql.TypeVarchar, Text: field.Text}
		_, err := sql.TimeContext{}.Scalar(&sql.Literal{Value: v}, c, sql.Nanosecond)
		return v.SQL(), err
	case trimmed == "" || isNullWord(trimmed):
		return null, nil
	case c.Type == sql.TypeTimestamp:
		return timeLiteral(trimmed, zone)
	}
	v, err := f.parseNumber(trimmed, c.Type)
	if cmp.Or(err, c.CheckValue(v)) != nil {
		return "", fmt.Errorf("'%.40s' is not a valid %s", trimmed, c.Type)
	}
	return v.SQL(), nil
}

// swapSeparators makes a point invalid in a file with decimal commas, where it separates thousands.
var swapSeparators = strings.NewReplacer(",", ".", ".", ",")

// parseNumber parses a number or a boolean. Unlike INSERT, it never rounds a fraction to an integer.
func (f Format) parseNumber(s string, t sql.Type) (v sql.Value, err error) {
	if f.DecimalComma {
		s = swapSeparators.Replace(s)
	}
	if whole, fraction, _ := strings.Cut(s, "."); t.Integer() && fraction == "0" {
		s = whole // pandas writes 7.0 in an integer column with missing values
	}
	switch v.Type = t; {
	case t == sql.TypeBool:
		b, err := strconv.ParseBool(s)
		return sql.Bool(b), err
	case t == sql.TypeUBigInt:
		u, err := strconv.ParseUint(s, 10, 64)
		return sql.Value{Type: t, Int: int64(u)}, err
	case t.Integer():
		v.Int, err = strconv.ParseInt(s, 10, 64)
	default:
		v.Float, err = strconv.ParseFloat(s, 8*t.Width())
	}
	return v, err
}

var errClockChange = errors.New("the time zone skips or repeats this time: add an offset such as +01:00")

// timeLiteral converts a time to a literal that does not depend on a zone. The host applies the
// precision of the database.
func timeLiteral(s string, zone *time.Location) (string, error) {
	t, err := parseTime(s, zone)
	if err != nil {
		return "", err
	}
	if !strings.ContainsAny(s[1:], "-T") { // an integer
		return quoteText(s), nil
	}
	if strings.ContainsAny(s, ":T") && !isUnique(s, t.In(zone)) {
		return "", errClockChange
	}
	return quoteText(t.Format(time.RFC3339Nano)), nil
}

// parseTime parses s in the finest precision that can hold it, and returns a time in UTC.
func parseTime(s string, zone *time.Location) (time.Time, error) {
	if ts, err := sql.ParseTime(s, zone, sql.Nanosecond); err == nil {
		return sql.Nanosecond.Time(ts), nil
	}
	ts, err := sql.ParseTime(s, zone, sql.Microsecond)
	return sql.Microsecond.Time(ts), err
}

// isUnique reports whether s, which was parsed as t, names exactly one instant in the zone of t.
// Otherwise the rows of two different hours could replace each other.
func isUnique(s string, t time.Time) bool {
	offsetAt := func(at time.Time) int {
		_, offset := at.In(t.Location()).Zone()
		return offset
	}
	before, after := offsetAt(t.Add(-24*time.Hour)), offsetAt(t.Add(24*time.Hour))
	if before == after {
		return true
	}
	a, _ := parseTime(s, time.FixedZone("", before)) // s is valid
	b, _ := parseTime(s, time.FixedZone("", after))
	return a.Equal(b) || (offsetAt(a) == before) != (offsetAt(b) == after)
}
