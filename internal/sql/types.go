package sql

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// This file defines the data types, timestamp precisions, columns and single values. Its second
// half holds the rules for valid names, columns and values, which also apply to data that does not
// arrive as SQL.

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

// Integer reports whether t is an integer type, signed or not.
func (t Type) Integer() bool {
	return t >= TypeTinyInt && t <= TypeBigInt || t >= TypeUTinyInt && t <= TypeUBigInt
}

// Numeric reports whether t is an integer or floating-point type.
func (t Type) Numeric() bool { return t.Integer() || t.Storage() == StoreFloats }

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

// The following functions hold the rules for names, columns and values. The parser applies them to
// statements. Package vnode applies them to data that arrives in any other form.

// CheckTableName returns an error if name is not a valid table name.
func CheckTableName(name string) error { return checkName(name, maxTableName) }

// CheckColumnName returns an error if name is not a valid column or tag name.
func CheckColumnName(name string) error { return checkName(name, maxColumnName) }

// CheckDatabaseName returns an error if name is not a valid database name.
func CheckDatabaseName(name string) error { return checkName(name, MaxDatabaseName) }

// CheckUserName returns an error if name is not a valid user name.
func CheckUserName(name string) error { return checkName(name, maxUserName) }

func checkName(name string, limit int) error {
	switch {
	case name == "" || strings.Contains(name, "."):
		return errorf(CodeIdentifier, "Invalid identifier name: `%s`: a name cannot be empty or contain a dot", clip(name))
	case !utf8.ValidString(name): // names are stored and sent as JSON, which would alter invalid UTF-8
		return errorf(CodeIdentifier, "Invalid identifier name: %q is not valid UTF-8: convert the statement to UTF-8", clip(name))
	case strings.ContainsFunc(name, unicode.IsControl): // names are printed, sometimes one per line
		return errorf(CodeIdentifier, "Invalid identifier name: %q has a control character", clip(name))
	case strings.Contains(name, "`"):
		return errorf(CodeIdentifier, "Invalid identifier name: %q has a back quote", clip(name))
	case len(name) > limit:
		return errorf(CodeIdentifier, "Invalid identifier name: %s: %d bytes, at most %d", clip(name), len(name), limit)
	}
	return nil
}

// lengthRange returns the range of Column.Length for a type. A fixed width may be omitted.
func (t Type) lengthRange() (minLength, maxLength int) {
	switch t {
	case TypeVarchar, TypeVarBinary, TypeGeometry:
		return 1, maxVarcharBytes
	case TypeNChar:
		return 1, maxNCharChars
	case TypeJSON:
		return maxTagBytes, maxTagBytes
	case TypeBlob:
		return maxBlobBytes, maxBlobBytes
	}
	return 0, t.Width()
}

// CheckType returns an error if c has a type that cannot be stored, or a length that
// CREATE TABLE cannot declare.
func (c Column) CheckType() error {
	if !c.Type.Valid() || c.Type.Storage() == StoreNone {
		return errorf(CodeNotSupported, "columns of type %s are not supported in this version", c.Type)
	}
	if minLength, maxLength := c.Type.lengthRange(); c.Length < minLength || c.Length > maxLength || c.Scale != 0 {
		return errorf(CodeOutOfRange, "Value out of range: %s with length %d and scale %d", c.Type, c.Length, c.Scale)
	}
	return nil
}

// HoldsInt reports whether n is in the range of t, which must be a StoreInts type.
func (t Type) HoldsInt(n int64) bool {
	return t == TypeUBigInt || n >= types[t].min && n <= types[t].max
}

// HoldsFloat reports whether x is finite and exactly representable in t, which must be a
// StoreFloats type.
func (t Type) HoldsFloat(x float64) bool {
	return math.Abs(x) <= math.MaxFloat64 && (t != TypeFloat || float64(float32(x)) == x)
}

// CheckText returns an error if INSERT cannot store text in c, a column of StoreBytes.
func (c *Column) CheckText(text []byte) error {
	length := len(text)
	switch c.Type {
	case TypeVarchar, TypeVarBinary:
	case TypeNChar:
		if !utf8.Valid(text) {
			return errorf(CodeValueType, "Invalid value type: not valid UTF-8 for %s", c.Declaration())
		}
		if length > c.Length {
			length = utf8.RuneCount(text)
		}
	case TypeJSON:
		if !json.Valid(text) || !utf8.Valid(text) {
			return errorf(CodeValueType, "Invalid value type: not valid JSON in UTF-8")
		}
	default:
		return errorf(CodeNotSupported, "values of type %s are not supported in this version", c.Type)
	}
	if length > c.Length {
		return errorf(CodeValueTooLong, "Value too long for column/tag: %s: %d, at most %d", c.Name, length, c.Length)
	}
	return nil
}

// CheckValue returns an error if INSERT cannot store v in c. v must be NULL or have the type of c.
func (c *Column) CheckValue(v Value) error {
	switch s := v.Type.Storage(); {
	case s == StoreBytes:
		return c.CheckText([]byte(v.Text))
	case s == StoreInts && !c.Type.HoldsInt(v.Int):
		return errorf(CodeOutOfRange, "Value out of range: %d does not fit into %s", v.Int, c.Declaration())
	case s == StoreFloats && !c.Type.HoldsFloat(v.Float):
		return errorf(CodeOutOfRange, "Value out of range: %v does not fit into %s", v.Float, c.Declaration())
	}
	return nil
}

// CheckValues applies CheckValue to rows [from, to) of v. It returns the first invalid row and its
// error.
func (c *Column) CheckValues(v *Values, from, to int) (row int, err error) {
	switch t := c.Type; {
	case t.Storage() == StoreBytes:
		for row := from; row < to; row++ {
			if v.Nulls.Get(row) {
				continue
			}
			if err := c.CheckText(v.Bytes(row)); err != nil {
				return row, err
			}
		}
	case t.Storage() == StoreFloats:
		for i, x := range v.Floats[from:to] {
			if !t.HoldsFloat(x) && !v.Nulls.Get(from+i) {
				return from + i, c.CheckValue(v.Value(from + i))
			}
		}
	case t.Width() < 8:
		for i, n := range v.Ints[from:to] {
			if !t.HoldsInt(n) && !v.Nulls.Get(from+i) {
				return from + i, c.CheckValue(v.Value(from + i))
			}
		}
	}
	return 0, nil
}
