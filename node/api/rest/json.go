package rest

import (
	"context"
	"encoding/hex"
	"strconv"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// This file encodes a query.Result as JSON, and flushes it in chunks while its pages arrive.
//
// Key order is part of the protocol: streaming clients need column_meta before data.
// Responses are therefore encoded by hand, which is also several times faster than reflection.

// encoder holds the formatting options for one response.
type encoder struct {
	zone   timeZone // for formatting timestamps
	asMaps bool     // row_with_meta: rows are objects
}

// chunkBytes is how much JSON is buffered before it is written to the connection.
const chunkBytes = 64 << 10

// appendAffected appends the response to a statement that returns only an affected row count.
// appendTail must follow.
func (e *encoder) appendAffected(b []byte, affected int64) []byte {
	b = append(b, `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[`...)
	if e.asMaps {
		b = append(b, `{"affected_rows":`...)
		b = strconv.AppendInt(b, affected, 10)
		b = append(b, '}')
	} else {
		b = append(b, '[')
		b = strconv.AppendInt(b, affected, 10)
		b = append(b, ']')
	}
	return append(b, `],"rows":1`...)
}

// appendHead appends the part of a response that precedes the rows.
func appendHead(b []byte, columns []col.Values) []byte {
	b = append(b, `{"code":0,"column_meta":[`...)
	for i := range columns {
		if i > 0 {
			b = append(b, ',')
		}
		c := &columns[i].Column
		b = append(b, '[')
		b = api.AppendJSONString(b, c.Name)
		b = append(b, `,"`...)
		b = append(b, typeName(c)...)
		b = append(b, `",`...)
		b = strconv.AppendInt(b, int64(c.DisplayLength()), 10)
		b = append(b, ']')
	}
	return append(b, `],"data":[`...)
}

func typeName(c *col.Column) string {
	if c.Type == col.TypeDecimal {
		return "DECIMAL(" + strconv.Itoa(c.Length) + "," + strconv.Itoa(c.Scale) + ")"
	}
	return c.Type.String()
}

// appendAll appends the rows of all pages of r and returns their number. Whenever b reaches
// chunkBytes it calls flush, which writes the buffer and returns it emptied.
func (e *encoder) appendAll(
	ctx context.Context, b []byte, r *query.Result, flush func([]byte) ([]byte, error),
) (_ []byte, rows int, err error) {
	keys := e.keys(r.Columns)
	times := timeFormatter{zone: e.zone, precision: r.Precision}
	for {
		if b, err = e.appendRows(b, r, rows == 0, keys, &times, flush); err != nil {
			return b, rows, err
		}
		rows += r.Rows
		more, err := r.Next(ctx)
		if err != nil {
			return b, rows, &truncatedError{err}
		}
		if !more {
			return b, rows, nil
		}
	}
}

// appendRows appends the rows of the current page. first is true if the response has
// no rows yet.
func (e *encoder) appendRows(
	b []byte, r *query.Result, first bool, keys [][]byte, times *timeFormatter, flush func([]byte) ([]byte, error),
) ([]byte, error) {
	opening, closing := byte('['), byte(']')
	if e.asMaps {
		opening, closing = '{', '}'
	}

	for row := range r.Rows {
		if !first || row > 0 {
			b = append(b, ',')
		}
		b = append(b, opening)
		for i := range r.Columns {
			if i > 0 {
				b = append(b, ',')
			}
			if e.asMaps {
				b = append(b, keys[i]...)
			}
			b = appendCell(b, &r.Columns[i], row, times)
			if len(b) >= chunkBytes {
				var err error
				if b, err = flush(b); err != nil {
					return b, err
				}
			}
		}
		b = append(b, closing)
	}
	return b, nil
}

// keys returns the encoded object key of each column, or nil if rows are arrays.
func (e *encoder) keys(columns []col.Values) [][]byte {
	if !e.asMaps {
		return nil
	}
	keys := make([][]byte, len(columns))
	for i := range columns {
		keys[i] = append(api.AppendJSONString(nil, columns[i].Name), ':')
	}
	return keys
}

func appendCell(b []byte, v *col.Values, row int, times *timeFormatter) []byte {
	if v.Nulls.Get(row) || v.Type.Storage() == col.StoreNone {
		return append(b, "null"...)
	}
	switch v.Type {
	case col.TypeBool:
		return strconv.AppendBool(b, v.Ints[row] != 0)
	case col.TypeTimestamp:
		return times.append(b, v.Ints[row])
	case col.TypeUBigInt:
		return strconv.AppendUint(b, uint64(v.Ints[row]), 10)
	case col.TypeFloat:
		return api.AppendJSONFloat(b, v.Floats[row], 32)
	case col.TypeDouble:
		return api.AppendJSONFloat(b, v.Floats[row], 64)
	case col.TypeVarBinary, col.TypeGeometry, col.TypeBlob:
		return appendHex(b, v.Bytes(row))
	case col.TypeJSON:
		return append(b, v.Bytes(row)...)
	}
	if v.Type.Storage() == col.StoreInts {
		return strconv.AppendInt(b, v.Ints[row], 10)
	}
	return api.AppendJSONString(b, v.Bytes(row))
}

func appendHex(b, raw []byte) []byte {
	b = append(b, '"')
	b = hex.AppendEncode(b, raw)
	return append(b, '"')
}

// timeZone is the zone in which timestamps are formatted; nil means UTC.
type timeZone = *time.Location

// timeFormatter formats timestamps as RFC 3339, always with all fractional digits of the
// precision. Consecutive rows tend to be close in time, so it caches the text before and
// after the time of day.
type timeFormatter struct {
	zone      timeZone
	precision col.Precision

	from, to int64  // the Unix times [from, to) have the date and zone offset of head and tail
	midnight int64  // the Unix time of 00:00:00 on that date, at that offset
	head     []byte // "2024-05-01T with the opening quote
	tail     []byte // Z" or +08:00" with the closing quote
}

func (t *timeFormatter) append(b []byte, ts int64) []byte {
	perSecond := int64(time.Second / t.precision.Unit())
	second, rest := ts/perSecond, ts%perSecond
	if rest < 0 { // before 1970 the fraction must still be positive
		second--
		rest += perSecond
	}
	if second < t.from || second >= t.to {
		t.setDay(second)
	}
	clock := second - t.midnight
	b = append(b, t.head...)
	b = append(appendDigits(b, clock/3600, 2), ':')
	b = append(appendDigits(b, clock/60%60, 2), ':')
	b = append(appendDigits(b, clock%60, 2), '.')
	return append(appendDigits(b, rest, 3*(1+int(t.precision))), t.tail...)
}

// appendDigits appends n, padded with zeros to a width of at most nine digits.
func appendDigits(b []byte, n int64, width int) []byte {
	b = append(b, "000000000"[:width]...)
	for i := len(b) - 1; n > 0; i, n = i-1, n/10 {
		b[i] += byte(n % 10)
	}
	return b
}

// setDay fills the cache for the day of a Unix time, up to any change of the zone's offset.
func (t *timeFormatter) setDay(second int64) {
	at := time.Unix(second, 0).UTC()
	if t.zone != nil {
		at = at.In(t.zone)
	}
	t.midnight = second - int64(3600*at.Hour()+60*at.Minute()+at.Second())
	t.from, t.to = t.midnight, t.midnight+24*3600
	start, end := at.ZoneBounds()
	if !start.IsZero() {
		t.from = max(t.from, start.Unix())
	}
	if !end.IsZero() {
		t.to = min(t.to, end.Unix())
	}
	t.head = at.AppendFormat(t.head[:0], `"2006-01-02T`)
	t.tail = at.AppendFormat(t.tail[:0], `Z07:00"`)
}
