package vnode

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file decodes blocks into columns; blockwrite.go is its inverse, and block.go has the format.
// The input may be untrusted, so malformed bytes must yield an ErrCorrupt and not a panic. A
// blockDecoder reuses its buffers and is not safe for concurrent use.

// blockDecoder decodes blocks into rows. It holds only scratch memory.
type blockDecoder struct {
	dir      directory
	ints     []int64
	floats   []float64
	texts    [][]byte
	unpacked int // bytes of text expanded from dictionaries in the current block
}

// projection maps the columns of a block to the columns of the decoded rows.
type projection struct {
	// from[j] is the index of output column j in the block's schema version, or -1 if that
	// version lacks the column.
	from []int
	to   []int // the inverse of from; -1 if the column is not wanted
}

// project returns the projection with the given from, for a schema version with n columns.
func project(from []int, n int) projection {
	p := projection{from: from, to: make([]int, n)}
	for i := range p.to {
		p.to[i] = -1
	}
	for j, place := range from {
		if place >= 0 {
			p.to[place] = j
		}
	}
	return p
}

// decode replaces the contents of dst with the rows of a block. dst must have the projected
// columns, and columns must be those of the block's schema version. On entry, versions holds the
// version of the block. decode adds the versions of rows and values that have their own.
func (b *blockDecoder) decode(dst *sql.Rows, versions *rowVersions, h *blockHeader, columns []sql.Column, want projection) error {
	dst.Reset()
	versions.reset()
	if b.unpacked = 0; h.oneRow {
		return decodeOneRow(dst, versions, h, columns, want)
	}
	if err := b.dir.parse(h, columns); err != nil {
		return err
	}
	if err := b.dir.find(h); err != nil {
		return err
	}
	dst.Timestamps = resize(dst.Timestamps, h.rows)
	if err := b.times(dst.Timestamps, h); err != nil {
		return err
	}
	if h.hasRowVersions {
		if err := b.decodeVersions(versions, h.rows); err != nil {
			return err
		}
	}
	for j, place := range want.from {
		v := &dst.Columns[j]
		if place < 0 || b.dir.columns[place].codec == codecAbsent {
			v.AppendNulls(h.rows)
			clear(versions.ensureCells(j, h.rows))
			continue
		}
		c := &b.dir.columns[place]
		d := unpack.Checked(c.body)
		if c.cells {
			b.cells(&d, versions.ensureCells(j, h.rows))
		}
		if err := b.values(v, d, c, columns[place].Type, h.rows); err != nil {
			return err
		}
	}
	return nil
}

// times fills dst with the timestamps of the block that was parsed last.
func (b *blockDecoder) times(dst []int64, h *blockHeader) error {
	d := unpack.Checked(b.dir.times)
	decodeDeltas(&d, dst, h.first)
	if len(dst) > 1 && dst[len(dst)-1] != h.last {
		d.Invalid("last timestamp does not match the block header")
	}
	return d.End()
}

func (b *blockDecoder) decodeVersions(dst *rowVersions, rows int) error {
	d := unpack.Checked(b.dir.versions)
	dst.hlcTimes, dst.origins = resize(dst.hlcTimes, rows), resize(dst.origins, rows)
	decodeDeltas(&d, dst.hlcTimes, d.Varint())
	b.ints = resize(b.ints, rows)
	decodeInts(&d, b.ints)
	for i, low := range b.ints {
		dst.hlcTimes[i] = dst.hlcTimes[i]<<hlcShift | low
	}
	decodeInts(&d, dst.origins)
	return d.End()
}

// values appends one column of the block to v, which is empty.
func (b *blockDecoder) values(v *sql.Values, d unpack.Reader, c *columnHeader, stored sql.Type, rows int) error {
	if c.codec == codecAllNull {
		v.AppendNulls(rows)
		return d.End()
	}
	if c.nulls > 0 {
		for i, octet := range d.Next((rows + 7) / 8) {
			if octet == 0 {
				continue
			}
			for bit := range 8 {
				if octet&(1<<bit) != 0 && i*8+bit < rows {
					v.Nulls.Set(i*8 + bit)
				}
			}
		}
		if d.Err() == nil && countNulls(v.Nulls, 0, rows) != c.nulls {
			d.Invalid("NULL count does not match the column directory")
		}
	}
	present := rows - c.nulls
	if present == 0 || d.Err() != nil {
		d.Invalid("no values")
		return d.Err()
	}
	switch stored.Storage() {
	case sql.StoreInts:
		v.Ints = resize(v.Ints, rows)
		decodeIntColumn(&d, v.Ints[:present], c.codec)
		spreadOverNulls(v.Ints, present, v.Nulls)
	case sql.StoreFloats:
		v.Floats = resize(v.Floats, rows)
		b.floatColumn(&d, v.Floats[:present], c.codec, stored)
		spreadOverNulls(v.Floats, present, v.Nulls)
	default:
		b.textColumn(&d, v, c.codec, rows, present)
	}
	return d.End()
}

func decodeIntColumn(d *unpack.Reader, dst []int64, codec uint8) {
	switch codec {
	case codecInts:
		decodeInts(d, dst)
	case codecDeltas:
		decodeDeltas(d, dst, d.Varint())
	default:
		d.Invalid("unknown integer codec")
	}
}

func (b *blockDecoder) floatColumn(d *unpack.Reader, dst []float64, codec uint8, t sql.Type) {
	switch codec {
	case codecDecimals:
		b.decimals(d, dst, t == sql.TypeFloat)
	case codecGorilla:
		if err := decodeGorilla(dst, d.Next(len(d.Rest()))); err != nil {
			d.Invalid(err.Error())
		}
	default:
		d.Invalid("unknown floating-point codec")
	}
}

func (b *blockDecoder) decimals(d *unpack.Reader, dst []float64, single bool) {
	flags := d.Byte()
	digits := int(flags &^ (hasExceptions | decimalDeltas))
	if digits >= len(powersOfTen) {
		d.Invalid("bad decimal")
		return
	}
	scaled := resize(b.ints, len(dst))
	b.ints = scaled
	if flags&decimalDeltas != 0 {
		decodeDeltas(d, scaled, d.Varint())
	} else {
		decodeInts(d, scaled)
	}
	if d.Err() != nil {
		return
	}
	p := powersOfTen[digits]
	switch {
	case single:
		for i, n := range scaled {
			dst[i] = float64(float32(float64(n) / p))
		}
	case digits == 0:
		for i, n := range scaled {
			dst[i] = float64(n)
		}
	default:
		for i, n := range scaled {
			dst[i] = float64(n) / p
		}
	}
	if flags&hasExceptions == 0 {
		return
	}
	at := 0
	for n := d.ListLen(9); n > 0; n-- {
		gap, value := d.Uvarint(), d.BigUint64()
		if d.Err() != nil || gap >= uint64(len(dst)-at) {
			d.Invalid("invalid floating-point exception value")
			return
		}
		at += int(gap)
		dst[at] = math.Float64frombits(value)
	}
}

// maxTextBytes bounds the text that the dictionaries of one block may expand to. It protects
// against decompression bombs.
const maxTextBytes = 64 << 20

func (b *blockDecoder) textColumn(d *unpack.Reader, v *sql.Values, codec uint8, rows, present int) {
	b.ints = resize(b.ints, present)
	b.texts = b.texts[:0]
	switch codec {
	case codecTexts:
		decodeInts(d, b.ints)
		for _, n := range b.ints {
			if n < 0 || n > int64(len(d.Rest())) {
				d.Invalid("text length exceeds the remaining data")
				return
			}
			b.texts = append(b.texts, d.Next(int(n)))
		}
	case codecDictionary:
		distinct := make([][]byte, d.ListLen(1))
		for i := range distinct {
			distinct[i] = d.Prefixed()
		}
		decodeInts(d, b.ints)
		for _, n := range b.ints {
			if n < 0 || n >= int64(len(distinct)) || b.unpacked > maxTextBytes {
				d.Invalid("dictionary index out of range, or decoded text too large")
				return
			}
			b.texts = append(b.texts, distinct[n])
			b.unpacked += len(distinct[n])
		}
	default:
		d.Invalid("unknown text codec")
		return
	}
	next := 0
	for i := range rows {
		var text []byte
		if !v.Nulls.Get(i) && next < len(b.texts) {
			text = b.texts[next]
			next++
		}
		v.AppendBytes(text)
	}
}

// decodeOneRow appends the row of a single-row block to dst. If a wanted value may be absent,
// versions must be non-nil and describe only this row.
func decodeOneRow(dst *sql.Rows, versions *rowVersions, h *blockHeader, columns []sql.Column, want projection) error {
	d := unpack.Checked(h.body)
	dst.Timestamps = append(dst.Timestamps, h.first)
	var nulls, missing []byte
	if h.partial {
		missing = d.Next((len(columns) + 7) / 8)
	}
	if h.nulls {
		nulls = d.Next((len(columns) + 7) / 8)
	}
	for j, place := range want.from {
		if place < 0 || hasBit(missing, place) {
			dst.Columns[j].AppendNull()
			clear(versions.ensureCells(j, 1))
		}
	}
	for place, c := range columns {
		into := want.to[place]
		if hasBit(missing, place) {
			continue
		}
		if hasBit(nulls, place) {
			if into >= 0 {
				dst.Columns[into].AppendNull()
			}
			continue
		}
		switch c.Type.Storage() {
		case sql.StoreInts:
			if n := d.Varint(); into >= 0 {
				dst.Columns[into].Ints = append(dst.Columns[into].Ints, n)
			}
		case sql.StoreFloats:
			if x := decodeNumber(&d); into >= 0 {
				dst.Columns[into].Floats = append(dst.Columns[into].Floats, x)
			}
		default:
			if text := d.Prefixed(); into >= 0 {
				dst.Columns[into].AppendBytes(text)
			}
		}
	}
	return d.End()
}

func hasBit(set []byte, i int) bool { return i>>3 < len(set) && set[i>>3]&(1<<(i&7)) != 0 }

// spreadOverNulls moves the first n values to the rows that are not NULL, and zeroes the other rows.
// Exactly n rows must not be NULL. It works backwards, so it overwrites no value that has yet to move.
func spreadOverNulls[T int64 | float64](values []T, n int, nulls sql.Bitmap) {
	for row := len(values) - 1; row >= n; row-- {
		if nulls.Get(row) {
			values[row] = 0
		} else {
			n--
			values[row] = values[n]
		}
	}
}

// resize returns a slice of length n, reusing s if possible. The contents are unspecified.
func resize[T any](s []T, n int) []T {
	if cap(s) < n {
		return make([]T, n, max(n, 2*cap(s)))
	}
	return s[:n]
}

// aggregatesMatch reports whether column i of the last decoded block stores the aggregates of v,
// or none. Queries use either, depending on how a replica has merged its blocks.
func (b *blockDecoder) aggregatesMatch(i int, v *sql.Values) bool {
	c := &b.dir.columns[i]
	if !c.hasAggregates {
		return true
	}
	nulls := countNulls(v.Nulls, 0, v.Len())
	var scratch [80]byte
	var encoded []byte
	switch {
	case nulls == v.Len():
		return false
	case v.Type.Storage() == sql.StoreInts:
		values := nonNullValues(&b.ints, v.Ints, v.Nulls, 0, v.Len(), nulls)
		low, high := minMax(values)
		encoded = appendIntAggregate(scratch[:0], values, low, high)
	default:
		encoded, _ = appendFloatAggregate(scratch[:0], nonNullValues(&b.floats, v.Floats, v.Nulls, 0, v.Len(), nulls))
	}
	var want columnHeader
	d := unpack.Checked(encoded)
	decodeAggregate(&d, &want, v.Type)
	return d.Err() == nil && want.min == c.min && want.max == c.max && want.first == c.first && want.lastValue == c.lastValue && want.sum == c.sum
}
