package expr

import (
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"hash"
	"hash/crc32"
	"math/bits"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file implements the text functions. Positions count characters, starting at 1.

// maxTextBytes bounds the result of a function that lengthens a text. It is the length of the
// longest VARCHAR column. A longer result is NULL, and is never allocated.
const maxTextBytes = 65517

// textType returns the type of a computed text: NCHAR if an argument is one, and otherwise VARCHAR.
func (c *call) textType(length int64) col.Column {
	column := varcharType(int(min(length, maxTextBytes)))
	if slices.ContainsFunc(c.args, func(x *Expr) bool { return x.Column.Type == col.TypeNChar }) {
		column.Type = col.TypeNChar
	}
	return column
}

// length returns the declared length of argument i.
func (c *call) length(i int) int64 { return int64(c.args[i].Column.Length) }

// charOffset returns the number of bytes in the first n characters of s.
func charOffset(s string, n int) int {
	for offset := range s {
		n--
		if n < 0 {
			return offset
		}
	}
	return len(s)
}

func charLength(v []col.Value) col.Value { return integer(int64(utf8.RuneCountInString(v[0].Text))) }

func byteLength(v []col.Value) col.Value {
	if v[0].Type == col.TypeNChar { // TDengine stores UTF-32
		return integer(4 * charLength(v).Int)
	}
	return integer(int64(len(v[0].Text)))
}

// swapCase changes the case of the ASCII letters from first to last.
func swapCase(first, last byte) valueFunc {
	return func(v []col.Value) col.Value {
		s := []byte(v[0].Text)
		for i, b := range s {
			if b >= first && b <= last {
				s[i] ^= 'a' - 'A'
			}
		}
		return text(string(s))
	}
}

// trim applies each cut until it finds nothing more to remove.
func trim(cuts ...func(s, affix string) (string, bool)) valueFunc {
	return func(v []col.Value) col.Value {
		s, affix := v[0].Text, " "
		if len(v) > 1 {
			affix = v[1].Text
		}
		for _, cut := range cuts {
			for found := affix != ""; found; {
				s, found = cut(s, affix)
			}
		}
		return text(s)
	}
}

func compileConcat(c *call) (*Expr, error) {
	c.args = slices.Insert(c.args, 0, c.literal(text("")))
	return compileConcatWS(c)
}

func compileConcatWS(c *call) (*Expr, error) {
	parts := alloc.Make[string](c.Memory, len(c.args)-1)
	length := c.length(0) * int64(len(parts)-1)
	for i := range parts {
		length += c.length(i + 1)
	}
	return c.apply(c.textType(length), func(v []col.Value) col.Value {
		defer clear(parts)
		size := len(v[0].Text) * (len(parts) - 1)
		for i := range parts {
			parts[i] = v[i+1].Text
			size += len(parts[i])
		}
		if size > maxTextBytes {
			return col.Value{}
		}
		return text(strings.Join(parts, v[0].Text))
	})
}

func compileRepeat(c *call) (*Expr, error) {
	most := maxTextBytes
	if n, ok := c.args[1].Constant(); ok {
		most = max(asCount(n), 0)
	}
	return c.apply(c.textType(c.length(0)*int64(most)), func(v []col.Value) col.Value {
		n := max(asCount(v[1]), 0)
		if int64(n)*int64(len(v[0].Text)) > maxTextBytes {
			return col.Value{}
		}
		return text(strings.Repeat(v[0].Text, n))
	})
}

func compileReplace(c *call) (*Expr, error) {
	shortest := int64(max(utf8.RuneCountInString(c.args[1].value.Text), 1)) // of a match
	length := c.length(0) + c.length(0)/shortest*max(c.length(2)-shortest, 0)
	return c.apply(c.textType(length), func(v []col.Value) col.Value {
		s, from, to := v[0].Text, v[1].Text, v[2].Text
		if from == "" {
			return v[0]
		}
		if int64(len(s))+int64(strings.Count(s, from))*int64(len(to)-len(from)) > maxTextBytes {
			return col.Value{}
		}
		return text(strings.ReplaceAll(s, from, to))
	})
}

func substring(v []col.Value) col.Value {
	s, start := v[0].Text, asCount(v[1])
	if start < 0 {
		start += utf8.RuneCountInString(s) + 1
	}
	if start < 1 {
		return text("")
	}
	s = s[charOffset(s, start-1):]
	if len(v) > 2 {
		s = s[:charOffset(s, asCount(v[2]))]
	}
	return text(s)
}

func substringIndex(v []col.Value) col.Value {
	s, delimiter, n := v[0].Text, v[1].Text, asCount(v[2])
	if n == 0 || delimiter == "" {
		return text("")
	}
	total := strings.Count(s, delimiter)
	if max(n, -n) > total {
		return v[0]
	}
	skip, rest := n, s
	if n < 0 {
		skip += total + 1
	}
	for range skip {
		_, rest, _ = strings.Cut(rest, delimiter)
	}
	if n < 0 {
		return text(rest)
	}
	return text(s[:len(s)-len(rest)-len(delimiter)])
}

func position(v []col.Value) col.Value {
	before, _, found := strings.Cut(v[1].Text, v[0].Text)
	if !found {
		return integer(0)
	}
	return integer(int64(utf8.RuneCountInString(before)) + 1)
}

func firstByte(v []col.Value) col.Value {
	if v[0].Text == "" {
		return integer(0)
	}
	return integer(int64(v[0].Text[0]))
}

func compileChar(c *call) (*Expr, error) {
	return c.perValue(varcharType(4*len(c.args)), c.args, func(v []col.Value) col.Value {
		var s []byte
		for _, code := range v {
			if !code.IsNull() {
				n := uint32(Convert(c.Env, code, bigintType).Int)
				s = append(s, binary.BigEndian.AppendUint32(nil, n)[bits.LeadingZeros32(n|1)/8:]...)
			}
		}
		return text(string(s))
	}), nil
}

// hexDigest implements a hash function with a hexadecimal result.
func hexDigest(newHash func() hash.Hash) scalarFunc {
	return func(c *call) (*Expr, error) {
		h := newHash()
		return c.apply(varcharType(2*h.Size()), func(v []col.Value) col.Value {
			h.Reset()
			h.Write([]byte(v[0].Text))
			return text(hex.EncodeToString(h.Sum(nil)))
		})
	}
}

func compileSHA2(c *call) (*Expr, error) {
	hashes := map[int64]func() hash.Hash{224: sha256.New224, 256: sha256.New, 384: sha512.New384, 512: sha512.New}
	return hexDigest(hashes[c.option(1, 256)])(c)
}

func checksum(v []col.Value) col.Value {
	return integer(int64(crc32.ChecksumIEEE([]byte(formatValue(v[0])))))
}

func compileToBase64(c *call) (*Expr, error) {
	length := base64.StdEncoding.EncodedLen(textBytes(c.args[0].Column))
	return c.apply(varcharType(min(length, maxTextBytes)), func(v []col.Value) col.Value {
		return text(base64.StdEncoding.EncodeToString([]byte(v[0].Text)))
	})
}

func compileFromBase64(c *call) (*Expr, error) {
	return c.apply(varcharType(c.args[0].Column.Length), func(v []col.Value) col.Value {
		s, err := base64.StdEncoding.DecodeString(v[0].Text)
		if err != nil {
			return col.Value{}
		}
		return text(string(s))
	})
}
