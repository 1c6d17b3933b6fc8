package api

import (
	"encoding/json/jsontext"
	"math"
	"strconv"
)

// These functions encode each value of a result. json.Marshal allocates, and takes at least four times as long.

// AppendJSONFloat appends the shortest text that parses back to f. It uses an exponent unless
// f is 0 or 1e-6 <= |f| < 1e21. NaN and infinities become null.
func AppendJSONFloat(b []byte, f float64, bits int) []byte {
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return append(b, "null"...)
	}
	if abs := math.Abs(f); abs >= 1 && abs < 1e7 && f == math.Trunc(f) { // all digits of such an integer are significant, even in a FLOAT
		return strconv.AppendInt(b, int64(f), 10)
	}
	return jsontext.AppendFloat(b, f, bits)
}

// AppendJSONString appends s as a JSON string. Invalid UTF-8 is replaced by U+FFFD.
func AppendJSONString[T ~string | ~[]byte](b []byte, s T) []byte {
	b, _ = jsontext.AppendQuote(b, s) // the only error reports that replacement
	return b
}
