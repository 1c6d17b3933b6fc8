package sql

import (
	"fmt"
	"math"
	"strings"
)

// The tables of Grammar are made of those that the parser reads by.

func optionTable() [][]string {
	rows := [][]string{{"option", "values", "default"}}
	for _, o := range options {
		_, preset, _ := strings.Cut(o.defaultSetting().String(), " ")
		rows = append(rows, []string{strings.ToUpper(strings.ReplaceAll(o.names, " ", ", ")), o.values(), preset})
	}
	return rows
}

// values says what an option takes.
func (o *option) values() string {
	switch {
	case o.choices != "":
		return "'" + strings.ReplaceAll(o.choices, " ", "', '") + "'"
	case o.form == formText:
		return "a text"
	case o.form == formSpan:
		return minutesText(o.min) + " to " + minutesText(o.max)
	case o.max >= anyInt:
		return fmt.Sprint(o.min, " or more")
	}
	return fmt.Sprint(o.min, " to ", o.max)
}

// typeTexts say what the types hold whose range does not say it.
var typeTexts = map[Type]string{
	TypeBool:      "TRUE or FALSE",
	TypeUBigInt:   fmt.Sprint("0 to ", uint64(math.MaxUint64)),
	TypeFloat:     "a floating-point number of 32 bits",
	TypeDouble:    "a floating-point number of 64 bits",
	TypeTimestamp: "a time, in the precision of the database",
	TypeVarchar:   fmt.Sprint("a text of at most n bytes, n up to ", maxVarcharBytes),
	TypeNChar:     fmt.Sprint("a text of at most n characters, n up to ", maxNCharChars),
	TypeVarBinary: "at most n bytes",
	TypeGeometry:  "at most n bytes, kept as they are given",
	TypeBlob:      "bytes, without a declared length",
	TypeJSON:      "a JSON text; only as the single tag of a super table",
	TypeDecimal:   "not in this version",
}

func typeTable() [][]string {
	rows := [][]string{{"type", "holds"}}
	for t := TypeBool; int(t) < len(types); t++ {
		if !t.Valid() {
			continue
		}
		length := when(t == TypeVarchar || t == TypeNChar || t == TypeVarBinary || t == TypeGeometry, "(n)")
		names, holds := t.String()+length, typeTexts[t]
		for word, same := range typeNames { // no type has more than two names
			if same == t && word != fold(t.String()) {
				names += ", " + strings.ToUpper(word) + length
			}
		}
		if holds == "" && t.Integer() {
			holds = fmt.Sprint(types[t].min, " to ", types[t].max)
		}
		rows = append(rows, []string{names, holds})
	}
	return rows
}

func showTable() [][]string {
	rows := [][]string{{"statement", "lists"}}
	for _, s := range shows {
		if s.lists != "" {
			syntax := "SHOW " + when(s.kind.inDatabase(), "[db.]") + strings.ToUpper(s.words) + s.args
			rows = append(rows, []string{syntax, s.lists})
		}
	}
	return rows
}
