package csvfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file reads the records of RFC 4180. It does not use encoding/csv, which converts
// CR LF inside quotes to LF, and does not distinguish an empty field from "".

// Format is a dialect of CSV.
type Format csvformat.Format

// String describes f in messages and checkpoints.
func (f Format) String() string { return csvformat.Format(f).String() }

// Field is one value of a record. NULL is an empty field without quotes.
type Field struct {
	Text string
	Null bool

	quoted bool // in the file that it was read from
}

// AppendRecord appends fields and a line feed to b. It guards no text.
func (f Format) AppendRecord(b []byte, fields []Field) []byte {
	w := csvformat.Writer{Format: csvformat.Format{Delimiter: f.Delimiter, RawText: true}, Bytes: b}
	for _, field := range fields {
		if field.Null {
			w.Null()
		} else {
			w.Text(field.Text)
		}
	}
	w.EndRecord()
	return w.Bytes
}

func isNullWord(s string) bool { return strings.EqualFold(s, "null") }

// ByteOrderMark begins the UTF-8 files that Excel and some editors write.
const ByteOrderMark = "\ufeff"

const (
	maxRecordBytes = 1 << 20                          // several times the text of the largest row
	maxFields      = 1 + sql.MaxColumns + sql.MaxTags // tbname and the widest super table
)

var (
	errOpenQuote  = errors.New("a quote is not closed")
	errAfterQuote = errors.New("a quote is not closed, or text follows the closing quote")
	errFields     = fmt.Errorf("more than %d fields", maxFields)
	errLongLine   = fmt.Errorf("the line is longer than %d bytes", maxRecordBytes)
)

// record is one row of a file. It spans several lines if a quoted field contains line breaks.
type record struct {
	line   int64  // the 1-based number of its first line
	text   string // as in the file
	fields []Field
	fault  error // the reason to reject it
}

// reader splits a file into records. A malformed record ends with its first line, so that one stray
// quote does not hide the lines after it.
type reader struct {
	in     *bufio.Reader
	split  splitFunc
	offset int64 // the bytes consumed
	lines  int64 // the line feeds consumed
}

// splitFunc parses the record at the start of data. n is the number of bytes that it examined.
type splitFunc func(data []byte) (fields []Field, n int, err error)

func newReader(in io.Reader, f Format, syntax Syntax) *reader {
	split := func(data []byte) ([]Field, int, error) { return parseRecord(data, f.Delimiter, syntax) }
	if syntax == LineProtocol {
		split = splitLine
	}
	return &reader{in: bufio.NewReaderSize(in, maxRecordBytes), split: split}
}

// each calls visit for the remaining records, until it returns false or an error.
func (r *reader) each(visit func(record) (more bool, err error)) error {
	for {
		rec, err := r.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if more, err := visit(rec); !more || err != nil {
			return err
		}
	}
}

// next returns the next record, or io.EOF.
func (r *reader) next() (record, error) {
	if start, _ := r.in.Peek(len(ByteOrderMark)); r.offset == 0 && string(start) == ByteOrderMark {
		r.consume(start)
	}

	data, _ := r.in.Peek(r.in.Buffered()) // cannot fail
	fields, n, fault := r.split(data)
	if n == len(data) { // the record may continue
		var err error
		if data, err = r.in.Peek(maxRecordBytes); err != nil && (len(data) == 0 || !errors.Is(err, io.EOF)) {
			return record{}, err
		}
		fields, n, fault = r.split(data)
		if fault == nil && n == maxRecordBytes {
			fault = errLongLine
		}
	}

	if fault != nil {
		return r.skipLine(fault)
	}
	rec := record{line: r.lines + 1, text: string(data[:n]), fields: fields}
	r.consume(data[:n])
	return rec, nil
}

// consume advances past b, a result of Peek.
func (r *reader) consume(b []byte) {
	r.offset += int64(len(b))
	r.lines += int64(bytes.Count(b, []byte("\n")))
	_, _ = r.in.Discard(len(b)) // the bytes are buffered
}

// skipLine returns the next line as a faulty record, with at most maxRecordBytes of its text.
func (r *reader) skipLine(fault error) (record, error) {
	r.lines++
	b, err := r.in.ReadSlice('\n')
	rec := record{line: r.lines, text: string(b), fault: fault}
	for r.offset += int64(len(b)); errors.Is(err, bufio.ErrBufferFull); r.offset += int64(len(b)) {
		b, err = r.in.ReadSlice('\n')
	}
	if errors.Is(err, io.EOF) {
		return rec, nil
	}
	return rec, err
}

// parseRecord is the splitFunc of CSV.
func parseRecord(data []byte, delimiter byte, syntax Syntax) (fields []Field, n int, err error) {
	for len(fields) < maxFields {
		quoted, closed := quotedPrefix(data[n:])
		if syntax == Taos && bytes.HasPrefix(data[n:], []byte("'")) {
			quoted, closed = singleQuotedPrefix(data[n:], delimiter)
		}
		if !closed {
			return nil, len(data), errOpenQuote
		}

		start := n + len(quoted)
		end := start
		for end < len(data) && data[end] != delimiter && data[end] != '\n' {
			end++
		}
		bare, last := data[start:end], end == len(data) || data[end] == '\n'
		n = min(end+1, len(data))
		if last {
			bare = bytes.TrimSuffix(bare, []byte("\r"))
		}

		switch {
		case quoted == nil:
			fields = append(fields, Field{Text: string(bare), Null: len(bare) == 0})
		case len(bare) == 0:
			text := string(quoted[1 : len(quoted)-1])
			if quoted[0] == '"' {
				text = strings.ReplaceAll(text, `""`, `"`)
			}
			fields = append(fields, Field{Text: text, quoted: true})
		default:
			return nil, n, errAfterQuote
		}
		if last {
			return fields, n, nil
		}
	}
	return nil, n, errFields
}

// quotedPrefix returns the quoted text at the start of data, including its quotes, or nil if there is
// none. closed is false if data ends inside the quotes.
func quotedPrefix(data []byte) (quoted []byte, closed bool) {
	for n := 0; n < len(data) && data[n] == '"'; quoted = data[:n] { // a doubled quote reopens the text
		length := bytes.IndexByte(data[n+1:], '"')
		if length < 0 {
			return nil, false
		}
		n += length + len(`""`)
	}
	return quoted, true
}

// singleQuotedPrefix is quotedPrefix for the single quotes of TDengine 2, which escapes nothing. The text
// ends at the first quote before a delimiter or the end of a line.
func singleQuotedPrefix(data []byte, delimiter byte) (quoted []byte, closed bool) {
	for n := 1; ; {
		length := bytes.IndexByte(data[n:], '\'')
		if length < 0 {
			return nil, false
		}
		n += length + 1
		rest := bytes.TrimPrefix(data[n:], []byte("\r"))
		if len(rest) == 0 || rest[0] == delimiter || rest[0] == '\n' {
			return data[:n], true
		}
	}
}
