package query

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file has shorthands for the values and columns of results that are built row by row, such as
// those of SHOW. The zero sql.Value is NULL.

// text returns a VARCHAR value.
func text(s string) sql.Value { return sql.Value{Type: sql.TypeVarchar, Text: s} }

func integer(n int64) sql.Value { return sql.Value{Type: sql.TypeBigInt, Int: n} }

func timestampValue(ts int64) sql.Value { return sql.Value{Type: sql.TypeTimestamp, Int: ts} }

// timeOrNull returns t as a TIMESTAMP in milliseconds, or NULL for the zero time.
func timeOrNull(t time.Time) sql.Value {
	if t.IsZero() {
		return sql.Value{}
	}
	return timestampValue(sql.Millisecond.Of(t))
}

func zeroOrOne(b bool) sql.Value { return integer(sql.Bool(b).Int) }

func varchar(name string, length int) sql.Column {
	return sql.Column{Name: name, Type: sql.TypeVarchar, Length: length}
}

func column(name string, t sql.Type) sql.Column {
	return sql.Column{Name: name, Type: t, Length: t.Width()}
}

func bigint(name string) sql.Column { return column(name, sql.TypeBigInt) }
