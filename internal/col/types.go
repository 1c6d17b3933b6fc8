package col

import (
	"cmp"
	"fmt"
	"time"
)

// This file defines the data types, timestamp precisions, columns and single values. check.go
// validates them.

// Type is the type of a column, tag or value. The numbers match TDengine's wire formats and are
// also part of this project's formats.
type Type uint8

// The types. TypeNull is the type of a NULL that is not yet associated with a column.
const (
	TypeNull      Type = 0
	TypeBool      Type = 1
	TypeTinyInt   Type = 2
	TypeSmallInt  Type = 3
	TypeInt       Type = 4
	TypeBigInt    Type = 5
	TypeFloat     Type = 6
	TypeDouble    Type = 7
	TypeVarchar   Type = 8 // also written BINARY
	TypeTimestamp Type = 9
	TypeNChar     Type = 10
	TypeUTinyInt  Type = 11
	TypeUSmallInt Type = 12
	TypeUInt      Type = 13
	TypeUBigInt   Type = 14
	TypeJSON      Type = 15
	TypeVarBinary Type = 16
	TypeDecimal   Type = 17
	TypeBlob      Type = 18
	TypeGeometry  Type = 20
)

// Storage identifies the slice of a Values that holds the values of a type.
type Storage uint8

// The storage classes.
const (
	StoreNone   Storage = iota // TypeNull and the types that this version cannot store
	StoreInts                  // booleans (0 and 1), integers, timestamps; BIGINT UNSIGNED as its bit pattern
	StoreFloats                // FLOAT (rounded to 32 bits) and DOUBLE
	StoreBytes                 // all variable-length types
)

// typeInfo holds the properties of a type.
type typeInfo struct {
	name     string // as clients expect it in column_meta
	width    int    // in bytes; 0 for variable-length types
	storage  Storage
	min, max int64 // range of a StoreInts type; unset for BIGINT UNSIGNED
}

var types = [...]typeInfo{
	TypeNull:      {name: "NULL", width: 1},
	TypeBool:      {name: "BOOL", width: 1, storage: StoreInts, max: 1},
	TypeTinyInt:   {name: "TINYINT", width: 1, storage: StoreInts, min: -1 << 7, max: 1<<7 - 1},
	TypeSmallInt:  {name: "SMALLINT", width: 2, storage: StoreInts, min: -1 << 15, max: 1<<15 - 1},
	TypeInt:       {name: "INT", width: 4, storage: StoreInts, min: -1 << 31, max: 1<<31 - 1},
	TypeBigInt:    {name: "BIGINT", width: 8, storage: StoreInts, min: -1 << 63, max: 1<<63 - 1},
	TypeFloat:     {name: "FLOAT", width: 4, storage: StoreFloats},
	TypeDouble:    {name: "DOUBLE", width: 8, storage: StoreFloats},
	TypeVarchar:   {name: "VARCHAR", storage: StoreBytes},
	TypeTimestamp: {name: "TIMESTAMP", width: 8, storage: StoreInts, min: -1 << 63, max: 1<<63 - 1},
	TypeNChar:     {name: "NCHAR", storage: StoreBytes},
	TypeUTinyInt:  {name: "TINYINT UNSIGNED", width: 1, storage: StoreInts, max: 1<<8 - 1},
	TypeUSmallInt: {name: "SMALLINT UNSIGNED", width: 2, storage: StoreInts, max: 1<<16 - 1},
	TypeUInt:      {name: "INT UNSIGNED", width: 4, storage: StoreInts, max: 1<<32 - 1},
	TypeUBigInt:   {name: "BIGINT UNSIGNED", width: 8, storage: StoreInts},
	TypeJSON:      {name: "JSON", storage: StoreBytes},
	TypeVarBinary: {name: "VARBINARY", storage: StoreBytes},
	TypeDecimal:   {name: "DECIMAL"},
	TypeBlob:      {name: "BLOB", storage: StoreBytes},
	TypeGeometry:  {name: "GEOMETRY", storage: StoreBytes},
}

// Valid reports whether t is one of the types above.
func (t Type) Valid() bool { return int(t) < len(types) && types[t].name != "" }

// String returns the type name that clients expect in column_meta. It is in upper case, and BINARY
// is reported as VARCHAR.
func (t Type) String() string {
	if !t.Valid() {
		return fmt.Sprintf("type %d", uint8(t))
	}
	return types[t].name
}

// Width returns the size of a value in bytes, or zero for a variable-length type.
func (t Type) Width() int { return types[t].width }

// Storage returns the storage class of t.
func (t Type) Storage() Storage { return types[t].storage }

// Range returns the smallest and the largest value of a StoreInts type other than BIGINT UNSIGNED.
func (t Type) Range() (smallest, largest int64) { return types[t].min, types[t].max }

// Integer reports whether t is an integer type, signed or not.
func (t Type) Integer() bool {
	return t >= TypeTinyInt && t <= TypeBigInt || t >= TypeUTinyInt && t <= TypeUBigInt
}

// Numeric reports whether t is an integer or floating-point type.
func (t Type) Numeric() bool { return t.Integer() || t.Storage() == StoreFloats }

// Binary reports whether values of t can be written in hexadecimal, as in '\x01ff'.
func (t Type) Binary() bool { return t == TypeVarBinary || t == TypeGeometry }

// Precision is the unit of a database's timestamps. The numbers match TDengine's.
type Precision uint8

// The precisions.
const (
	Millisecond Precision = 0
	Microsecond Precision = 1
	Nanosecond  Precision = 2
)

// String returns the value of the PRECISION option: ms, us or ns.
func (p Precision) String() string {
	if p > Nanosecond {
		return fmt.Sprintf("precision %d", uint8(p))
	}
	return [...]string{"ms", "us", "ns"}[p]
}

// Unit returns the duration of one timestamp unit.
func (p Precision) Unit() time.Duration {
	return [...]time.Duration{time.Millisecond, time.Microsecond, time.Nanosecond}[p]
}

// Of converts t to a timestamp in precision p. It rounds down, also for times before 1970.
func (p Precision) Of(t time.Time) int64 {
	perSecond := int64(time.Second / p.Unit())
	return t.Unix()*perSecond + int64(t.Nanosecond())/int64(p.Unit())
}

// Time converts a timestamp in precision p to a time in UTC.
func (p Precision) Time(ts int64) time.Time {
	perSecond := int64(time.Second / p.Unit())
	sec, rest := ts/perSecond, ts%perSecond
	return time.Unix(sec, rest*int64(p.Unit())).UTC()
}

// Column is the declaration of one column or tag.
type Column struct {
	Name string
	Type Type
	// Length is the declared size: bytes for VARCHAR, VARBINARY and GEOMETRY,
	// characters for NCHAR, precision for DECIMAL, the width for all others.
	Length int
	Scale  int // DECIMAL only
}

// DisplayLength returns the length that DESCRIBE and result metadata report: the width
// of a fixed-size type, otherwise the declared length.
func (c Column) DisplayLength() int { return cmp.Or(c.Type.Width(), c.Length) }

// Value is a single value of any type, such as a tag value, a literal or a result. The zero value
// is NULL.
type Value struct {
	Type  Type
	Int   int64   // StoreInts
	Float float64 // StoreFloats
	Text  string  // StoreBytes
}

// Bool returns b as a BOOL.
func Bool(b bool) Value {
	if b {
		return Value{Type: TypeBool, Int: 1}
	}
	return Value{Type: TypeBool}
}

// IsNull reports whether v is NULL.
func (v Value) IsNull() bool { return v.Type == TypeNull }

// MaxBytes returns the maximum size of a value of c in a row.
func (c Column) MaxBytes() int {
	switch c.Type {
	case TypeNChar:
		return 4*c.Length + 2
	case TypeVarchar, TypeVarBinary, TypeGeometry:
		return c.Length + 2
	case TypeBlob:
		return 16 // the contents are stored outside the row
	}
	return c.Length
}

// DeclarationBytes returns an upper bound of the length of c in the column list of a CREATE statement.
func (c Column) DeclarationBytes() int {
	n := len(c.Name) + len("`` , ") + len(c.Type.String())
	if c.Type.Storage() == StoreBytes || c.Type == TypeDecimal {
		n += len("(38, 38)")
	}
	return n
}
