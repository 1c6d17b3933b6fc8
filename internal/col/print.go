package col

import (
	"fmt"
	"strconv"
	"strings"
)

// This file writes values and types as SQL.

// SQL formats v as an SQL literal. BOOL, DOUBLE and VARCHAR values keep their types when parsed
// again, as does a BIGINT UNSIGNED that exceeds BIGINT. Other integers and timestamps become
// BIGINT, FLOAT becomes DOUBLE, and all variable-length types become strings.
func (v Value) SQL() string {
	switch v.Type.Storage() {
	case StoreInts:
		if v.Type == TypeBool {
			return strconv.FormatBool(v.Int != 0)
		}
		if v.Type == TypeUBigInt {
			return strconv.FormatUint(uint64(v.Int), 10)
		}
		return strconv.FormatInt(v.Int, 10)
	case StoreFloats:
		return formatFloat(v.Float)
	case StoreBytes:
		return Quote(v.Text)
	}
	return "NULL"
}

var stringEscaper = strings.NewReplacer(`'`, `\'`, `\`, `\\`, "\n", `\n`, "\t", `\t`, "\r", `\r`)

// Quote returns s as an SQL string literal.
func Quote(s string) string {
	return "'" + stringEscaper.Replace(s) + "'"
}

// Declaration returns the type of c in CREATE TABLE syntax, such as VARCHAR(20).
func (c Column) Declaration() string {
	switch c.Type {
	case TypeVarchar, TypeNChar, TypeVarBinary, TypeGeometry:
		return fmt.Sprintf("%s(%d)", c.Type, c.Length)
	case TypeDecimal:
		return fmt.Sprintf("%s(%d, %d)", c.Type, c.Length, c.Scale)
	}
	return c.Type.String()
}

// formatFloat formats a finite f with an exponent, so that it parses as a DOUBLE again.
func formatFloat(f float64) string {
	return strconv.FormatFloat(f, 'e', -1, 64)
}
