package sql

import (
	"encoding/binary"
)

// This file converts the text of numbers to values. col.ParseNumber handles every number token. fastInt
// and fastFloat are the fast path of INSERT: they scan the common forms directly from the
// statement, and leave all others to col.ParseNumber.

// pow10 holds the powers of ten that a float64 represents exactly.
var pow10 = [...]float64{
	1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22,
}

// maxExactDigits is the number of decimal digits that always fit in the 53-bit significand of a
// float64. Dividing such a number by an exact power of ten rounds only once, so the result is the
// nearest float64 (Clinger's fast path).
const maxExactDigits = 15

// appendDigits extends n by the decimal digits at s[i:], and returns the offset after them. The
// caller detects an overflow from their number. The compiler inlines it.
func appendDigits(n int64, s string, i int) (_ int64, stop int) {
	for ; i < len(s) && s[i]-'0' <= 9; i++ {
		n = n*10 + int64(s[i]-'0')
	}
	return n, i
}

// eightDigits returns the value of eight characters, the first in the lowest byte, if all are digits.
func eightDigits(text uint64) (n int64, ok bool) {
	const eachByte = 0x0101010101010101
	x := text ^ '0'*eachByte
	if (x|(x+6*eachByte))&(0xf0*eachByte) != 0 { // a byte is above 9
		return 0, false
	}
	// Join the digits into groups of two, four and eight.
	x = (x*10 + x>>8) & 0x00ff00ff00ff00ff
	x = (x*100 + x>>16) & 0x0000ffff0000ffff
	return int64(uint32(x*10000 + x>>32)), true
}

// fastInt parses an optional minus sign and 1 to 18 digits at s[i:], which cannot overflow an
// int64. It returns the value and the offset after it. If there is no such number, stop is i.
func fastInt(s string, i int) (n int64, stop int) {
	j := i
	minus := j < len(s) && s[j] == '-'
	if minus {
		j++
	}
	first := j
	if j+8 <= len(s) {
		if head, ok := eightDigits(binary.LittleEndian.Uint64([]byte(s[j : j+8]))); ok { // usually a timestamp
			n, j = head, j+8
		}
	}
	n, j = appendDigits(n, s, j)
	if j == first || j-first > 18 {
		return 0, i
	}
	if minus {
		n = -n
	}
	return n, j
}

// fastFloat parses an optional minus sign and a decimal number of at most maxExactDigits digits,
// without an exponent, at s[i:]. It returns the value and the offset after it. If there is no such
// number, stop is i.
func fastFloat(s string, i int) (f float64, stop int) {
	j := i
	minus := j < len(s) && s[j] == '-'
	if minus {
		j++
	}

	first := j
	n, j := appendDigits(0, s, j)
	digits, decimals := j-first, 0
	if digits > 0 && j < len(s) && s[j] == '.' {
		j++
		first = j
		n, j = appendDigits(n, s, j)
		decimals = j - first
		digits += decimals
	}
	if digits == 0 || digits > maxExactDigits {
		return 0, i
	}

	f = float64(n)
	if decimals > 0 {
		f /= pow10[decimals]
	}
	if minus {
		f = -f // preserves negative zero
	}
	return f, j
}
