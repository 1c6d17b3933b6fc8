package sql

import (
	"encoding/json"
	"math"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file holds the rules for valid names, columns and values. The parser applies them to
// statements, and the storage layer to data that arrives in any other form, such as a restore.

// CheckTableName returns an error if name is not a valid table name.
func CheckTableName(name string) error { return extendedName.check(name) }

// CheckColumnName returns an error if name is not a valid column or tag name.
func CheckColumnName(name string) error { return extendedName.check(name) }

// CheckDatabaseName returns an error if name is not a valid database name.
func CheckDatabaseName(name string) error { return nameRule{maxBytes: MaxDatabaseName}.check(name) }

// CheckUserName returns an error if name is not a valid user name.
func CheckUserName(name string) error { return nameRule{maxBytes: maxUserName}.check(name) }

// IsBasicColumnName reports whether the name of a column or tag has no dot, and at most MaxBasicColumnName bytes.
func IsBasicColumnName(name string) bool {
	return len(name) <= MaxBasicColumnName && !strings.Contains(name, ".")
}

// A nameRule describes the valid names of one kind of object.
type nameRule struct {
	maxBytes int
	dots     bool // are allowed
}

// extendedName is the rule for tables, columns and tags.
var extendedName = nameRule{maxBytes: MaxName, dots: true}

// isPlainName reports whether name has only printable ASCII characters, and no dot or back quote.
func isPlainName(name string) bool {
	for i := range len(name) {
		if c := name[i]; c < ' ' || c > '~' || c == '.' || c == '`' {
			return false
		}
	}
	return name != ""
}

func (r nameRule) check(name string) error {
	switch {
	case len(name) <= r.maxBytes && isPlainName(name): // one pass, because a write has a name for each row
		return nil
	case name == "":
		return errorf(errcode.Identifier, "Invalid identifier name: a name cannot be empty")
	case !r.dots && strings.Contains(name, "."):
		return errorf(errcode.Identifier, "Invalid identifier name: `%s`: only the name of a table, column or tag can contain a dot",
			clip(name))
	case !utf8.ValidString(name): // names are stored and sent as JSON, which would alter invalid UTF-8
		return errorf(errcode.Identifier, "Invalid identifier name: %q is not valid UTF-8: convert the statement to UTF-8", clip(name))
	case strings.ContainsFunc(name, unicode.IsControl): // names are printed, sometimes one per line
		return errorf(errcode.Identifier, "Invalid identifier name: %q has a control character", clip(name))
	case strings.Contains(name, "`"):
		return errorf(errcode.Identifier, "Invalid identifier name: %q has a back quote", clip(name))
	case len(name) > r.maxBytes:
		return errorf(errcode.Identifier, "Invalid identifier name: %s: %d bytes, at most %d", clip(name), len(name), r.maxBytes)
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
	if c.Type == TypeDecimal {
		return ErrDecimal
	}
	if !c.Type.Valid() || c.Type.Storage() == StoreNone {
		return errorf(errcode.NotSupported, "columns of type %s are not supported in this version", c.Type)
	}
	if minLength, maxLength := c.Type.lengthRange(); c.Length < minLength || c.Length > maxLength || c.Scale != 0 {
		return errorf(errcode.OutOfRange, "Value out of range: %s with length %d and scale %d", c.Type, c.Length, c.Scale)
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
	case TypeVarchar, TypeVarBinary, TypeGeometry:
	case TypeNChar:
		if !utf8.Valid(text) {
			return errorf(errcode.ValueType, "Invalid value type: not valid UTF-8 for %s", c.Declaration())
		}
		if length > c.Length {
			length = utf8.RuneCount(text)
		}
	case TypeJSON:
		if !json.Valid(text) || !utf8.Valid(text) {
			return errorf(errcode.ValueType, "Invalid value type: not valid JSON in UTF-8")
		}
	default:
		return errorf(errcode.NotSupported, "values of type %s are not supported in this version", c.Type)
	}
	if length > c.Length {
		return errorf(errcode.ValueTooLong, "Value too long for column/tag: %s: %d, at most %d", c.Name, length, c.Length)
	}
	return nil
}

// CheckValue returns an error if INSERT cannot store v in c. v must be NULL or have the type of c.
func (c *Column) CheckValue(v Value) error {
	switch s := v.Type.Storage(); {
	case s == StoreBytes:
		return c.CheckText([]byte(v.Text))
	case s == StoreInts && !c.Type.HoldsInt(v.Int):
		return errorf(errcode.OutOfRange, "Value out of range: %d does not fit into %s", v.Int, c.Declaration())
	case s == StoreFloats && !c.Type.HoldsFloat(v.Float):
		return errorf(errcode.OutOfRange, "Value out of range: %v does not fit into %s", v.Float, c.Declaration())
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
