package col

import (
	"math"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file has the syntax of numbers, in statements and in quoted texts.

// ScanNumber returns the end of the number without a sign at s[start:], such as 12, 1.5, .5, 1e-3, 0x1F or 0b101.
// It returns start if there is none. After 0x or 0b it takes a whole word, which ParseNumber may refuse.
func ScanNumber(s string, start int) (end int, isInteger bool) {
	i := skipDigits(s, start)
	if i == start && (i+1 >= len(s) || s[i] != '.' || !isDigit(s[i+1])) {
		return start, false
	}

	loneZero := i < len(s) && i == start+1 && s[start] == '0'
	isHex := loneZero && s[i]|0x20 == 'x'
	isBinary := loneZero && s[i]|0x20 == 'b' && i+1 < len(s) && isDigit(s[i+1])
	if isHex || isBinary {
		for i < len(s) && (isDigit(s[i]) || (s[i]|0x20)-'a' < 26 || s[i] == '_') {
			i++
		}
		return i, true
	}

	digitsEnd := i
	if i < len(s) && s[i] == '.' {
		i = skipDigits(s, i+1)
	}
	if i < len(s) && s[i]|0x20 == 'e' {
		j := i + 1
		if j < len(s) && (s[j] == '+' || s[j] == '-') {
			j++
		}
		if k := skipDigits(s, j); k > j {
			i = k
		}
	}
	return i, i == digitsEnd
}

func isDigit(b byte) bool { return b-'0' < 10 }

func skipDigits(s string, i int) int {
	for i < len(s) && isDigit(s[i]) {
		i++
	}
	return i
}

// ParseNumber returns the value of a text that ScanNumber has found, negated if minus is set. An integer gets the
// first of BIGINT, BIGINT UNSIGNED and DOUBLE that can hold it; a decimal is a DOUBLE.
func ParseNumber(text string, isInteger, minus bool) (Value, error) {
	if isInteger {
		base, digits := 10, text
		if len(digits) > 2 && digits[0] == '0' {
			switch digits[1] | 0x20 {
			case 'x':
				base, digits = 16, digits[2:]
			case 'b':
				base, digits = 2, digits[2:]
			}
		}

		u, err := strconv.ParseUint(digits, base, 64)
		switch {
		case err == nil && minus && u <= 1<<63:
			return Value{Type: TypeBigInt, Int: -int64(u)}, nil
		case err == nil && !minus && u <= math.MaxInt64:
			return Value{Type: TypeBigInt, Int: int64(u)}, nil
		case err == nil && !minus:
			return Value{Type: TypeUBigInt, Int: int64(u)}, nil
		case base != 10:
			return Value{}, errcode.Errorf(errcode.Syntax,
				"syntax error near \"%s\": not a number of at most 64 bits", printable.Clip(text))
		}
	}

	f, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return Value{}, errcode.Errorf(errcode.OutOfRange, "Value out of range: %s", printable.Clip(text))
	}
	if minus {
		f = -f
	}
	return Value{Type: TypeDouble, Float: f}, nil
}
