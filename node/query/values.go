package query

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file has shorthands for the values and columns of results that are built row by row, such as
// those of SHOW. The zero col.Value is NULL.

// text returns a VARCHAR value.
func text(s string) col.Value { return col.Value{Type: col.TypeVarchar, Text: s} }

func integer(n int64) col.Value { return col.Value{Type: col.TypeBigInt, Int: n} }

func timestampValue(ts int64) col.Value { return col.Value{Type: col.TypeTimestamp, Int: ts} }

// timeOrNull returns t as a TIMESTAMP in milliseconds, or NULL for the zero time.
func timeOrNull(t time.Time) col.Value {
	if t.IsZero() {
		return col.Value{}
	}
	return timestampValue(col.Millisecond.Of(t))
}

func zeroOrOne(b bool) col.Value { return integer(col.Bool(b).Int) }

func varchar(name string, length int) col.Column {
	return col.Column{Name: name, Type: col.TypeVarchar, Length: length}
}

func column(name string, t col.Type) col.Column {
	return col.Column{Name: name, Type: t, Length: t.Width()}
}

func bigint(name string) col.Column { return column(name, col.TypeBigInt) }
