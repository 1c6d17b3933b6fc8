package csvfile

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file converts the cells of a result to fields, and fields to SQL values, without loss.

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

// cellReader converts fields to values.
type cellReader struct {
	format Format
	times  timeReader
	nulls  []string
}

// isNull reports whether f means NULL in a column of type t. A text in quotes never does.
func (c cellReader) isNull(f Field, t sql.Type) bool {
	trimmed := strings.TrimSpace(f.Text)
	isMarker := slices.Contains(c.nulls, trimmed)
	switch {
	case f.Null:
		return true
	case t.Storage() == sql.StoreBytes:
		return isMarker && !f.quoted
	}
	return isMarker || trimmed == "" || isNullWord(trimmed)
}

// value converts a field of r for an INSERT into column. It notes in r what the summary should mention.
func (c cellReader) value(r *row, field Field, column sql.Column) (sql.Value, error) {
	text := sql.Value{Type: sql.TypeVarchar, Text: field.Text}
	trimmed := strings.TrimSpace(field.Text)
	switch {
	case column.Name == tbname:
		return text, sql.CheckTableName(field.Text)
	case c.isNull(field, column.Type):
		return sql.Value{}, nil
	case column.Type.Storage() == sql.StoreBytes:
		if field.Text == "NULL" && !field.quoted {
			r.nullText = true
		}
		if strings.ContainsRune(field.Text, utf8.RuneError) { // invalid UTF-8, or a decoder's replacement
			r.garbled = true
		}
		_, err := sql.TimeContext{}.Scalar(&sql.Literal{Value: text}, column, sql.Nanosecond)
		return text, err
	case column.Type == sql.TypeTimestamp:
		ts, err := c.times.readValue(trimmed)
		r.noteTime(ts)
		return sql.Value{Type: sql.TypeTimestamp, Int: ts.ticks}, err
	}

	v, err := c.format.parseNumber(trimmed, column.Type)
	if cmp.Or(err, column.CheckValue(v)) != nil {
		return v, fmt.Errorf("'%.40s' is not a valid %s%s", trimmed, column.Type, c.numberAdvice(trimmed, column))
	}
	if column.Type == sql.TypeDouble && roundsInteger(trimmed, v.Float) {
		return v, fmt.Errorf("a DOUBLE would round the integer %.40s: store it in a BIGINT or VARCHAR column", trimmed)
	}
	return v, nil
}

// roundsInteger reports whether s is an integer that differs from x, and from the text that Export writes for x.
func roundsInteger(s string, x float64) bool {
	x = math.Abs(x)
	if x < 1<<53 {
		return false
	}
	plain := strings.TrimLeft(withoutSign(s), "0")
	return isDigits(plain) && plain != strconv.FormatFloat(x, 'f', 0, 64) && plain != strconv.FormatFloat(x, 'f', -1, 64)
}

// commonNulls lists, in lower case, what other programs write for a missing number.
var commonNulls = []string{"na", "n/a", "#n/a", "nan", "none", "nil", `\n`, "-", "?"}

// numberAdvice names the change that would make s valid, if there is one.
func (c cellReader) numberAdvice(s string, column sql.Column) string {
	switch {
	case slices.Contains(commonNulls, strings.ToLower(s)):
		return fmt.Sprintf(": if it means no value, use --null '%s'", s)
	case isDecimal(s) && strings.Contains(s, ",") && !c.format.DecimalComma:
		return ": if it has a decimal comma, use --decimal-comma"
	case column.Type.Integer() && c.kindOf(s) == kindFraction:
		return fmt.Sprintf(": to store fractions, use ALTER TABLE with MODIFY COLUMN %s DOUBLE", quoteName(column.Name))
	}
	return ""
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
	case strings.ContainsAny(s, "_xX"): // ParseFloat accepts the literals of Go
		err = strconv.ErrSyntax
	default:
		v.Float, err = strconv.ParseFloat(s, 8*t.Width())
	}
	return v, err
}
