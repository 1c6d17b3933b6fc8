package show

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file has shorthands for the values and columns of results. The zero sql.Value is NULL.

// The columns that several results have.
var (
	databaseName = varchar("db_name", sql.MaxDatabaseName)
	tableName    = varchar("table_name", catalog.MaxNameBytes)
	createTime   = column("create_time", sql.TypeTimestamp)
)

// text returns a VARCHAR value.
func text(s string) sql.Value { return sql.Value{Type: sql.TypeVarchar, Text: s} }

func integer(n int64) sql.Value { return sql.Value{Type: sql.TypeBigInt, Int: n} }

func doubleValue(f float64) sql.Value { return sql.Value{Type: sql.TypeDouble, Float: f} }

// timeOrNull returns t as a TIMESTAMP in milliseconds, or NULL for the zero time.
func timeOrNull(t time.Time) sql.Value {
	if t.IsZero() {
		return sql.Value{}
	}
	return sql.Value{Type: sql.TypeTimestamp, Int: sql.Millisecond.Of(t)}
}

func zeroOrOne(b bool) sql.Value { return integer(sql.Bool(b).Int) }

func integerOrNull(n *int64) sql.Value {
	if n == nil {
		return sql.Value{}
	}
	return integer(*n)
}

// idOrNull returns an id as a value, or NULL for the zero id.
func idOrNull[N id.Group | id.Host | uint64](n N) sql.Value {
	if n == 0 {
		return sql.Value{}
	}
	return integer(int64(n))
}

func varchar(name string, length int) sql.Column {
	return sql.Column{Name: name, Type: sql.TypeVarchar, Length: length}
}

func column(name string, t sql.Type) sql.Column {
	return sql.Column{Name: name, Type: t, Length: t.Width()}
}

func bigint(name string) sql.Column { return column(name, sql.TypeBigInt) }
