package show

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file has shorthands for the values and columns of results. The zero col.Value is NULL.

// The columns that several results have.
var (
	databaseName = varchar("db_name", sql.MaxDatabaseName)
	tableName    = varchar("table_name", catalog.MaxNameBytes)
	createTime   = column("create_time", col.TypeTimestamp)
)

// text returns a VARCHAR value.
func text(s string) col.Value { return col.Value{Type: col.TypeVarchar, Text: s} }

func integer(n int64) col.Value { return col.Value{Type: col.TypeBigInt, Int: n} }

func doubleValue(f float64) col.Value { return col.Value{Type: col.TypeDouble, Float: f} }

// timeOrNull returns t as a TIMESTAMP in milliseconds, or NULL for the zero time.
func timeOrNull(t time.Time) col.Value {
	if t.IsZero() {
		return col.Value{}
	}
	return col.Value{Type: col.TypeTimestamp, Int: col.Millisecond.Of(t)}
}

func zeroOrOne(b bool) col.Value { return integer(col.Bool(b).Int) }

func integerOrNull(n *int64) col.Value {
	if n == nil {
		return col.Value{}
	}
	return integer(*n)
}

// idOrNull returns an id as a value, or NULL for the zero id.
func idOrNull[N id.Group | id.Host | uint64](n N) col.Value {
	if n == 0 {
		return col.Value{}
	}
	return integer(int64(n))
}

func varchar(name string, length int) col.Column {
	return col.Column{Name: name, Type: col.TypeVarchar, Length: length}
}

func column(name string, t col.Type) col.Column {
	return col.Column{Name: name, Type: t, Length: t.Width()}
}

func bigint(name string) col.Column { return column(name, col.TypeBigInt) }
