package col

import (
	"encoding/binary"
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
)

// This file has the columns of StoreBytes. Such a column has either a text for each row, or a dictionary and a code
// for each row. A query can then work once for each entry, and a tag is one entry for any number of rows.
//
// Invariants of a dictionary: its entries need not be distinct or used. Rows with equal codes are all NULL, with an empty
// entry, or none is. Any change to the column first gives each row its own text.

// HasTexts reports whether v has rows, and stores them as texts.
func (v *Values) HasTexts() bool { return len(v.ends) > 0 }

// Texts returns the texts of all rows, one after the other, and the end of each. The slices are read-only, unless they
// are passed to SetTexts. For a dictionary, they are a copy.
func (v *Values) Texts() (ends []uint32, data []byte) {
	if !v.HasCodes() {
		return v.ends, v.data
	}
	var plain Values
	plain.appendEntries(v, v.codes)
	return plain.ends, plain.data
}

// SetTexts is the inverse of Texts. ends must ascend up to len(data). v keeps both slices, and must have no Memory.
func (v *Values) SetTexts(ends []uint32, data []byte) {
	v.ends, v.data, v.codes = ends, data, v.codes[:0]
}

// Codes returns the entry of each row, or none if v has no dictionary. The slice is read-only.
func (v *Values) Codes() []uint8 { return v.codes }

// Entries returns the size of the dictionary of v, or without codes the number of its texts.
func (v *Values) Entries() int { return len(v.ends) }

// MakeDictionary turns the texts of v, at most MaxCodes, into a dictionary. It returns n codes, which the caller must set.
func (v *Values) MakeDictionary(n int) []uint8 { return alloc.Extend(v.Memory, &v.codes, n) }

// LoadDictionary sets row i of v to entry i of src, which has codes. v then shares the texts with src.
func (v *Values) LoadDictionary(src *Values) {
	v.ends, v.data, v.Nulls = src.ends, src.data, v.Nulls[:0]
	for i, word := range src.Nulls {
		for ; word != 0; word &= word - 1 {
			v.SetNull(int(src.codes[i*64+bits.TrailingZeros64(word)]))
		}
	}
}

// HasCodes reports whether v has values, which are entries of a dictionary.
func (v *Values) HasCodes() bool { return len(v.codes) > 0 }

// Bytes returns value i of a StoreBytes column. The slice is valid until v is modified.
func (v *Values) Bytes(i int) []byte {
	if v.HasCodes() {
		i = int(v.codes[i])
	}
	return v.Entry(i)
}

// Entry returns entry i of the dictionary of v, or without codes the text of row i.
func (v *Values) Entry(i int) []byte {
	var start uint32
	if i > 0 {
		start = v.ends[i-1]
	}
	return v.data[start:v.ends[i]]
}

// TextBytes returns the sum of the lengths of the texts in all rows.
func (v *Values) TextBytes() (n int) {
	switch {
	case !v.HasCodes():
		return len(v.data)
	case len(v.ends) == 1:
		return len(v.data) * len(v.codes)
	}
	var lengths [MaxCodes]uint32
	for i := range v.ends {
		lengths[i] = uint32(len(v.Entry(i)))
	}
	for _, code := range v.codes {
		n += int(lengths[code])
	}
	return n
}

// MaxCodes is the most entries of a dictionary.
const MaxCodes = 256

// Expand gives each row its own text, if v has codes.
func (v *Values) Expand() {
	if v.HasCodes() {
		v.expand()
	}
}

func (v *Values) expand() {
	var ends [MaxCodes]uint32
	coded := Values{ends: ends[:copy(ends[:], v.ends)], data: v.data, codes: v.codes}
	v.ends, v.codes = v.ends[:0], v.codes[:0]
	v.appendEntries(&coded, coded.codes) // behind the dictionary, which is then removed
	v.data = v.data[:copy(v.data, v.data[len(coded.data):])]
	for i := range v.ends {
		v.ends[i] -= uint32(len(coded.data))
	}
}

// appendEntries appends some entries of src to v, which has no codes.
func (v *Values) appendEntries(src *Values, codes []uint8) {
	for len(codes) > 0 {
		n := EqualPrefix(codes)
		v.appendCopies(src.Entry(int(codes[0])), n)
		codes = codes[n:]
	}
}

// EqualPrefix returns how many codes at the start of a list, which is not empty, equal the first.
func EqualPrefix(codes []uint8) (n int) {
	for first := uint64(codes[0]) * 0x0101010101010101; n+8 <= len(codes); n += 8 {
		if x := binary.LittleEndian.Uint64(codes[n:]) ^ first; x != 0 {
			return n + bits.TrailingZeros64(x)/8
		}
	}
	for n < len(codes) && codes[n] == codes[0] {
		n++
	}
	return n
}

// UseDictionary gives v, which has no values, the dictionary of src. It returns n codes, which the caller must set.
// It returns nil instead if that would not save work.
func (v *Values) UseDictionary(src *Values, n int) []uint8 {
	if len(v.ends) > 0 || !src.HasCodes() || n < max(minCodedRows, len(src.ends)) {
		return nil
	}
	v.data = append(alloc.Grow(v.Memory, v.data, len(src.data)), src.data...)
	v.ends = append(alloc.Grow(v.Memory, v.ends, len(src.ends)), src.ends...)
	return alloc.Extend(v.Memory, &v.codes, n)
}

// minCodedRows is the number of rows from which codes are worth their dictionary.
const minCodedRows = 16

// AppendBytes appends a value to a column of StoreBytes.
func (v *Values) AppendBytes(b []byte) {
	v.Expand()
	v.data = append(alloc.Grow(v.Memory, v.data, len(b)), b...)
	v.ends = append(alloc.Grow(v.Memory, v.ends, 1), uint32(len(v.data)))
}

// AppendText appends a value to a column of StoreBytes.
func (v *Values) AppendText(s string) {
	v.Expand()
	v.data = append(alloc.Grow(v.Memory, v.data, len(s)), s...)
	v.ends = append(alloc.Grow(v.Memory, v.ends, 1), uint32(len(v.data)))
}

// AppendCopies appends n copies of a value to a column of StoreBytes.
func (v *Values) AppendCopies(b []byte, n int) {
	if len(v.ends) == 0 && n >= minCodedRows {
		v.AppendBytes(b)
		clear(alloc.Extend(v.Memory, &v.codes, n))
		return
	}
	v.Expand()
	v.appendCopies(b, n)
}

func (v *Values) appendCopies(b []byte, n int) {
	end := uint32(len(v.data))
	data := alloc.Extend(v.Memory, &v.data, n*len(b))
	for done := copy(data, b); done < len(data); {
		done += copy(data[done:], data[:done])
	}
	ends := alloc.Extend(v.Memory, &v.ends, n)
	for i := range ends {
		end += uint32(len(b))
		ends[i] = end
	}
}

func (v *Values) appendTexts(src *Values, from, to int) {
	if from >= to {
		return
	}
	if codes := v.UseDictionary(src, to-from); codes != nil {
		copy(codes, src.codes[from:to])
		return
	}
	v.Expand()
	if src.HasCodes() {
		v.appendEntries(src, src.codes[from:to])
		return
	}
	start := src.ends[from] - uint32(len(src.Bytes(from)))
	shift := uint32(len(v.data)) - start // modulo 2^32
	data := src.data[start:src.ends[to-1]]
	v.data = append(alloc.Grow(v.Memory, v.data, len(data)), data...)
	ends := alloc.Extend(v.Memory, &v.ends, to-from)
	for i, end := range src.ends[from:to] {
		ends[i] = end + shift
	}
}
