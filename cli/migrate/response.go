package migrate

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/tinylib/msgp/msgp"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file decodes the chunked responses of InfluxDB's /query, one row at a time. They are requested
// as MessagePack, because InfluxDB's JSON replaces invalid UTF-8 and does not distinguish 2.0 from 2.
// A response is a sequence of chunks, each of this form:
//
//	{results: [{series: [{name, tags: {...}, columns: [...], values: [[...], ...]}], partial, error}], error}

// Limits of a response.
const (
	maxColumns   = 1 << 16
	maxTextBytes = 8 << 20 // of the texts in one row, or in the head of one series
)

// A value is one cell of a response.
type value struct {
	typ  col.Type // TypeNull, TypeBool, TypeBigInt, TypeUBigInt, TypeDouble or TypeVarchar
	bits uint64   // as in fit.Number; 1 for true
	text string
}

// A series is the head of a list of rows. A long series has a new one in each chunk.
type series struct {
	name    string
	tags    []schemaless.Label // sorted by name, without those that are empty
	columns []string
}

// A rowFunc receives a row with one value for each column of s. It may keep s, but not row.
type rowFunc func(s *series, row []value) error

var errTruncated = errors.New("the response is incomplete")

type decoder struct {
	*msgp.Reader
	onRow     rowFunc
	row       []value
	textBytes int  // counts towards maxTextBytes
	complete  bool // the last result does not announce another
}

// decodeResponse calls onRow for each row of a response. It returns the first error of onRow, of the
// response's encoding, or within the response.
func decodeResponse(r io.Reader, onRow rowFunc) error {
	d := &decoder{Reader: msgp.NewReaderSize(r, 64<<10), onRow: onRow}
	d.SetMaxRecursionDepth(16)
	for {
		_, err := d.R.PeekByte()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = d.members(d.chunkMember)
		}
		if err != nil {
			return err
		}
	}
	if !d.complete {
		return errTruncated
	}
	return nil
}

// members calls read for each key of a map. read must consume the key's value.
func (d *decoder) members(read func(key string) error) error {
	n, err := d.ReadMapHeader()
	for ; err == nil && n > 0; n-- {
		var key string
		if key, err = d.text(); err == nil {
			err = read(key)
		}
	}
	return err
}

// elements calls read for each element of an array.
func (d *decoder) elements(read func() error) error {
	n, err := d.ReadArrayHeader()
	for ; err == nil && n > 0; n-- {
		err = read()
	}
	return err
}

func (d *decoder) chunkMember(key string) error {
	d.textBytes = 0
	switch key {
	case "results":
		return d.elements(func() error {
			d.complete = true
			return d.members(d.resultMember)
		})
	case "error":
		return d.sourceError()
	}
	return d.Skip()
}

func (d *decoder) resultMember(key string) error {
	switch key {
	case "series":
		return d.elements(d.series)
	case "partial":
		partial, err := d.ReadBool()
		d.complete = !partial
		return err
	case "error":
		return d.sourceError()
	}
	return d.Skip()
}

// errTooManyBuckets means that a query has more intervals than the source allows. InfluxDB has only a text for it.
var errTooManyBuckets = errors.New("max-select-buckets limit exceeded")

func (d *decoder) sourceError() error {
	text, err := d.text()
	if err != nil {
		return err
	}
	if strings.HasPrefix(text, errTooManyBuckets.Error()) {
		return errTooManyBuckets
	}
	return fmt.Errorf("%.500q", text)
}

func (d *decoder) series() error {
	d.textBytes = 0
	var head series

	return d.members(func(key string) (err error) {
		switch key {
		case "name":
			head.name, err = d.text()
			return err
		case "tags":
			return d.members(func(name string) error {
				text, err := d.text()
				if text != "" {
					head.tags = append(head.tags, schemaless.Label{Name: name, Value: text})
				}
				return err
			})
		case "columns":
			return d.elements(func() error {
				if len(head.columns) == maxColumns {
					return fmt.Errorf("more than %d columns", maxColumns)
				}
				name, err := d.text()
				head.columns = append(head.columns, name)
				return err
			})
		case "values":
			slices.SortFunc(head.tags, func(a, b schemaless.Label) int { return strings.Compare(a.Name, b.Name) })
			s := head // later members must not change what onRow has kept
			return d.elements(func() error { return d.readRow(&s) })
		}
		return d.Skip()
	})
}

func (d *decoder) readRow(s *series) error {
	n, err := d.ReadArrayHeader()
	if err != nil {
		return err
	}
	if n == 0 || int(n) != len(s.columns) {
		return fmt.Errorf("a row has %d values for %d columns", n, len(s.columns))
	}
	d.row, d.textBytes = d.row[:0], 0
	for range n {
		v, err := d.value()
		if err != nil {
			return err
		}
		d.row = append(d.row, v)
	}
	d.textBytes = 0
	return d.onRow(s, d.row)
}

func (d *decoder) value() (value, error) {
	kind, err := d.NextType()
	if err != nil {
		return value{}, err
	}

	switch kind {
	case msgp.NilType:
		return value{}, d.ReadNil()
	case msgp.BoolType:
		v := value{typ: col.TypeBool}
		isTrue, err := d.ReadBool()
		if isTrue {
			v.bits = 1
		}
		return v, err
	case msgp.IntType:
		i, err := d.ReadInt64()
		return value{typ: col.TypeBigInt, bits: uint64(i)}, err
	case msgp.UintType:
		u, err := d.ReadUint64()
		if u <= math.MaxInt64 { // encoders differ in the format that they choose for a positive integer
			return value{typ: col.TypeBigInt, bits: u}, err
		}
		return value{typ: col.TypeUBigInt, bits: u}, err
	case msgp.Float64Type:
		x, err := d.ReadFloat64()
		return value{typ: col.TypeDouble, bits: math.Float64bits(x)}, err
	case msgp.StrType:
		text, err := d.text()
		return value{typ: col.TypeVarchar, text: text}, err
	}
	return value{}, fmt.Errorf("unexpected value of type %s", kind)
}

func (d *decoder) text() (string, error) {
	n, err := d.ReadStringHeader()
	if err != nil {
		return "", err
	}
	const overheadBytes = 16 // limits the number of empty texts
	if int64(d.textBytes)+int64(n)+overheadBytes > maxTextBytes {
		return "", fmt.Errorf("a point has more than %d MiB of text", maxTextBytes>>20)
	}
	d.textBytes += int(n) + overheadBytes
	b, err := d.R.Next(int(n))
	return string(b), err
}
