// Package convert turns the fields of a CSV file into SQL values, without loss. Its caller says how the file writes times
// and numbers. A field that does not follow that gets an error with its remedy, and no second reading.
package convert

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Tbname is the pseudo column that names the child table of a row.
const Tbname = "tbname"

// MaxVarcharBytes is the largest length that a type can declare.
const MaxVarcharBytes = 65517

// Format is a dialect of CSV.
type Format csvformat.Format

// String describes f in messages and checkpoints.
func (f Format) String() string { return csvformat.Format(f).String() }

// CellReader converts fields to values.
type CellReader struct {
	Format        Format
	Grouped       bool // as in reading
	Times         TimeReader
	Nulls         []string
	Trues, Falses []string
}

// ContainsFold reports whether s is one of words, in any case.
func ContainsFold(words []string, s string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return strings.EqualFold(word, s) })
}

// IsState reports whether --true or --false names s.
func (c *CellReader) IsState(s string) bool {
	return ContainsFold(c.Trues, s) || ContainsFold(c.Falses, s)
}

// IsNull reports whether f means NULL in a column of type t. A text in quotes never does.
func (c *CellReader) IsNull(f *scan.Field, t col.Type) bool {
	trimmed := strings.TrimSpace(f.Text)
	isMarker := slices.Contains(c.Nulls, trimmed)
	switch {
	case f.Null:
		return true
	case t.Storage() == col.StoreBytes:
		return isMarker && !f.Quoted
	}
	return isMarker || trimmed == "" || scan.IsNullWord(trimmed)
}

// unguard reverses the guard against formulas that Export adds to a text.
func (c *CellReader) unguard(n *Notes, text string) string {
	if c.Format.RawText {
		return text
	}
	text, changed := csvformat.Format(c.Format).Unguard(text)
	n.Unguarded += int32(count(changed))
	return text
}

// HeaderText returns the name of a column as its writer has meant it.
func (c *CellReader) HeaderText(f scan.Field) string {
	text := f.Trim().Text
	if f.Quoted {
		text = strings.TrimSpace(text)
	}
	return c.unguard(&Notes{}, text)
}

// Value converts a field for an INSERT into column. It adds to n what the summary should mention.
func (c *CellReader) Value(n *Notes, field scan.Field, column *col.Column) (col.Value, error) {
	switch {
	case column.Name == Tbname:
		name := c.unguard(n, field.Text)
		return col.Value{Type: col.TypeVarchar, Text: name}, sql.CheckTableName(name)
	case c.IsNull(&field, column.Type):
		return col.Value{}, nil
	case column.Type.Storage() == col.StoreBytes:
		text := col.Value{Type: col.TypeVarchar, Text: c.unguard(n, field.Text)}
		if field.Text == "NULL" && !field.Quoted {
			n.NullText = true
		}
		if strings.ContainsRune(field.Text, utf8.RuneError) { // invalid UTF-8, or a decoder's replacement
			n.Garbled = true
		}
		if column.Type == col.TypeVarchar && len(text.Text) <= column.Length {
			return text, nil
		}
		_, err := sql.TimeContext{}.Scalar(&sql.Literal{Value: text}, *column, col.Nanosecond)
		return text, err
	case column.Type == col.TypeTimestamp:
		ts, err := c.Times.readValue(strings.TrimSpace(field.Text))
		n.NoteTime(ts)
		return col.Value{Type: col.TypeTimestamp, Int: ts.Ticks}, err
	}
	return c.number(strings.TrimSpace(field.Text), column)
}

// number converts a text for a numeric or boolean column.
func (c *CellReader) number(text string, column *col.Column) (col.Value, error) {
	plain := PlainSign(text)
	switch {
	case c.IsState(text):
		plain = strconv.Itoa(count(ContainsFold(c.Trues, text)))
	case c.Grouped:
		plain = Ungroup(plain, c.Format.DecimalComma)
	}

	v, err := parseNumber(plain, column.Type, c.Format.DecimalComma)
	if err != nil || column.CheckValue(v) != nil {
		if c.IsMarker(text) {
			return col.Value{}, nil
		}
		return v, fmt.Errorf("'%.40s' is not a valid %s%s", text, column.Type, c.numberAdvice(text, column))
	}
	if column.Type == col.TypeDouble && roundsInteger(plain, v.Float) {
		return v, fmt.Errorf("a DOUBLE would round the integer %.40s: store it in a BIGINT or VARCHAR column", text)
	}
	return v, nil
}

// roundsInteger reports whether s is an integer that differs from x, and from the text that Export writes for x.
func roundsInteger(s string, x float64) bool {
	x = math.Abs(x)
	if x < 1<<53 {
		return false
	}
	plain := strings.TrimLeft(WithoutSign(s), "0")
	return IsDigits(plain) && plain != strconv.FormatFloat(x, 'f', 0, 64) && plain != strconv.FormatFloat(x, 'f', -1, 64)
}

// CommonNulls lists, in lower case, what other programs write for a missing number.
var CommonNulls = []string{
	"na", "n/a", "n.a.", "#n/a", "#nv", "nan", "-nan", "none", "nil", `\n`, "-", "--", "---", "–", "—", "?", "no data", "undefined",
	"#div/0!", "#value!", "#num!", "#ref!", "#wert!", "#zahl!", "#name?", "#null!", "<na>", "(null)",
	"1.#qnan", "-1.#qnan", "1.#ind", "-1.#ind",
}

// Infinities lists, in lower case, what other programs write for a reading beyond the range of its sensor.
var Infinities = []string{"inf", "+inf", "-inf", "infinity", "-infinity", "∞", "-∞", "1.#inf", "-1.#inf"}

// IsMarker reports whether s means NULL in a numeric or boolean column, although no flag says so.
func (c *CellReader) IsMarker(s string) bool { return ContainsFold(CommonNulls, s) && !c.IsState(s) }

// CommonStates lists, in lower case, words that are values even among numbers.
var CommonStates = []string{
	"true", "false", "on", "off", "yes", "no", "open", "closed", "running", "stopped", "high", "low", "active", "inactive",
}

// StateAdvice is the remedy for a word such as Running in a numeric or boolean column.
const StateAdvice = "name the words for 1 with --true, and those for 0 with --false"

// numberAdvice names the change that would make s valid, if there is one.
func (c *CellReader) numberAdvice(s string, column *col.Column) string {
	n := NotationOf(s)
	_, fractionErr := parseNumber(s, col.TypeDouble, c.Format.DecimalComma)
	switch {
	case ContainsFold(Infinities, s):
		return fmt.Sprintf(": if it means no value, use --null '%s'", s)
	case column.Type == col.TypeBool && n == NotNumber, ContainsFold(CommonStates, s):
		return ": " + StateAdvice
	case fractionErr != nil && n != NotNumber:
		return ": the file's other numbers have another decimal separator"
	case column.Type.Integer() && n >= Point:
		return fmt.Sprintf(": to store fractions, use ALTER TABLE with MODIFY COLUMN %s DOUBLE", &sql.Ref{Name: column.Name})
	}
	return ""
}

// Notes holds what the summary should mention about some fields.
type Notes struct {
	Unguarded        int32 // the texts that have lost an apostrophe
	Truncated, Local bool  // as in timestamp, for any time
	Shifted          bool  // likewise
	Garbled          bool  // a text has bytes that the encoding lacks
	NullText         bool  // a text is the word NULL without quotes
	Trimmed          bool  // a tag has lost spaces
}

// Merge adds other to n.
func (n *Notes) Merge(other Notes) {
	n.Unguarded += other.Unguarded
	n.Truncated = n.Truncated || other.Truncated
	n.Local = n.Local || other.Local
	n.Shifted = n.Shifted || other.Shifted
	n.Garbled = n.Garbled || other.Garbled
	n.NullText = n.NullText || other.NullText
	n.Trimmed = n.Trimmed || other.Trimmed
}

// NoteTime adds the properties of ts to n.
func (n *Notes) NoteTime(ts Timestamp) {
	n.Merge(Notes{Truncated: ts.truncated, Local: ts.Local, Shifted: ts.shifted})
}
