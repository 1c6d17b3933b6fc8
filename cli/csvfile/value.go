package csvfile

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file converts fields to SQL values, without loss.

// maxVarcharBytes is the largest length that a type can declare.
const maxVarcharBytes = 65517

// Format is a dialect of CSV.
type Format csvformat.Format

// String describes f in messages and checkpoints.
func (f Format) String() string { return csvformat.Format(f).String() }

// cellReader converts fields to values.
type cellReader struct {
	format        Format
	grouped       bool // as in reading
	times         timeReader
	nulls         []string
	trues, falses []string
}

func containsFold(words []string, s string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return strings.EqualFold(word, s) })
}

// isState reports whether --true or --false names s.
func (c *cellReader) isState(s string) bool {
	return containsFold(c.trues, s) || containsFold(c.falses, s)
}

// isNull reports whether f means NULL in a column of type t. A text in quotes never does.
func (c *cellReader) isNull(f *Field, t col.Type) bool {
	trimmed := strings.TrimSpace(f.Text)
	isMarker := slices.Contains(c.nulls, trimmed)
	switch {
	case f.Null:
		return true
	case t.Storage() == col.StoreBytes:
		return isMarker && !f.quoted
	}
	return isMarker || trimmed == "" || isNullWord(trimmed)
}

// unguard reverses the guard against formulas that Export adds to a text.
func (c *cellReader) unguard(n *notes, text string) string {
	if c.format.RawText {
		return text
	}
	text, changed := csvformat.Format(c.format).Unguard(text)
	n.unguarded += int32(count(changed))
	return text
}

// headerText returns the name of a column as its writer has meant it.
func (c *cellReader) headerText(f Field) string {
	text := f.trim().Text
	if f.quoted {
		text = strings.TrimSpace(text)
	}
	return c.unguard(&notes{}, text)
}

// value converts a field for an INSERT into column. It adds to n what the summary should mention.
func (c *cellReader) value(n *notes, field Field, column *col.Column) (col.Value, error) {
	switch {
	case column.Name == tbname:
		name := c.unguard(n, field.Text)
		return col.Value{Type: col.TypeVarchar, Text: name}, sql.CheckTableName(name)
	case c.isNull(&field, column.Type):
		return col.Value{}, nil
	case column.Type.Storage() == col.StoreBytes:
		text := col.Value{Type: col.TypeVarchar, Text: c.unguard(n, field.Text)}
		if field.Text == "NULL" && !field.quoted {
			n.nullText = true
		}
		if strings.ContainsRune(field.Text, utf8.RuneError) { // invalid UTF-8, or a decoder's replacement
			n.garbled = true
		}
		if column.Type == col.TypeVarchar && len(text.Text) <= column.Length {
			return text, nil
		}
		_, err := sql.TimeContext{}.Scalar(&sql.Literal{Value: text}, *column, col.Nanosecond)
		return text, err
	case column.Type == col.TypeTimestamp:
		ts, err := c.times.readValue(strings.TrimSpace(field.Text))
		n.noteTime(ts)
		return col.Value{Type: col.TypeTimestamp, Int: ts.ticks}, err
	}
	return c.number(strings.TrimSpace(field.Text), column)
}

// number converts a text for a numeric or boolean column.
func (c *cellReader) number(text string, column *col.Column) (col.Value, error) {
	plain := plainSign(text)
	switch {
	case c.isState(text):
		plain = strconv.Itoa(count(containsFold(c.trues, text)))
	case c.grouped:
		plain = ungroup(plain, c.format.DecimalComma)
	}

	v, err := parseNumber(plain, column.Type, c.format.DecimalComma)
	if err != nil || column.CheckValue(v) != nil {
		if c.isMarker(text) {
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
	plain := strings.TrimLeft(withoutSign(s), "0")
	return isDigits(plain) && plain != strconv.FormatFloat(x, 'f', 0, 64) && plain != strconv.FormatFloat(x, 'f', -1, 64)
}

// commonNulls lists, in lower case, what other programs write for a missing number.
var commonNulls = []string{
	"na", "n/a", "n.a.", "#n/a", "#nv", "nan", "-nan", "none", "nil", `\n`, "-", "--", "---", "–", "—", "?", "no data", "undefined",
	"#div/0!", "#value!", "#num!", "#ref!", "#wert!", "#zahl!", "#name?", "#null!", "<na>", "(null)",
	"1.#qnan", "-1.#qnan", "1.#ind", "-1.#ind",
}

// infinities lists, in lower case, what other programs write for a reading beyond the range of its sensor.
var infinities = []string{"inf", "+inf", "-inf", "infinity", "-infinity", "∞", "-∞", "1.#inf", "-1.#inf"}

// isMarker reports whether s means NULL in a numeric or boolean column, although no flag says so.
func (c *cellReader) isMarker(s string) bool { return containsFold(commonNulls, s) && !c.isState(s) }

// commonStates lists, in lower case, words that are values even among numbers.
var commonStates = []string{
	"true", "false", "on", "off", "yes", "no", "open", "closed", "running", "stopped", "high", "low", "active", "inactive",
}

const stateAdvice = "name the words for 1 with --true, and those for 0 with --false"

// numberAdvice names the change that would make s valid, if there is one.
func (c *cellReader) numberAdvice(s string, column *col.Column) string {
	n := notationOf(s)
	_, fractionErr := parseNumber(s, col.TypeDouble, c.format.DecimalComma)
	switch {
	case containsFold(infinities, s):
		return fmt.Sprintf(": if it means no value, use --null '%s'", s)
	case column.Type == col.TypeBool && n == notNumber, containsFold(commonStates, s):
		return ": " + stateAdvice
	case fractionErr != nil && n != notNumber:
		return ": the file's other numbers have another decimal separator"
	case column.Type.Integer() && n >= point:
		return fmt.Sprintf(": to store fractions, use ALTER TABLE with MODIFY COLUMN %s DOUBLE", quoteName(column.Name))
	}
	return ""
}

// notes holds what the summary should mention about some fields.
type notes struct {
	unguarded        int32 // the texts that have lost an apostrophe
	truncated, local bool  // as in timestamp, for any time
	shifted          bool  // likewise
	garbled          bool  // a text has bytes that the encoding lacks
	nullText         bool  // a text is the word NULL without quotes
	trimmed          bool  // a tag has lost spaces
}

func (n *notes) merge(other notes) {
	n.unguarded += other.unguarded
	n.truncated = n.truncated || other.truncated
	n.local = n.local || other.local
	n.shifted = n.shifted || other.shifted
	n.garbled = n.garbled || other.garbled
	n.nullText = n.nullText || other.nullText
	n.trimmed = n.trimmed || other.trimmed
}

func (n *notes) noteTime(ts timestamp) {
	n.merge(notes{truncated: ts.truncated, local: ts.local, shifted: ts.shifted})
}
