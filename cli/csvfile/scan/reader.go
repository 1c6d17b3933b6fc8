// Package scan splits the text of an import into records: those of RFC 4180, or points of line protocol. It does not use
// encoding/csv, which converts CR LF inside quotes to LF, and does not distinguish an empty field from "".
package scan

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// Syntax is the kind of file to import.
type Syntax string

// The values of --format.
const (
	CSV          Syntax = "csv"
	Taos         Syntax = "taos" // the CSV that TDengine's shell writes
	LineProtocol Syntax = "lp"
)

// Field is one value of a record. NULL is an empty field without quotes.
type Field struct {
	Text string
	Null bool

	Quoted bool // in the file that it was read from
}

// IsBlank reports whether f has no value. The command copy of Windows ends a file with Ctrl-Z.
func (f Field) IsBlank() bool {
	return f.Null || !f.Quoted && (f.Text == "\x1a" || strings.TrimSpace(f.Text) == "")
}

// IsPadded reports whether f has outer spaces that no quotes protect.
func (f Field) IsPadded() bool { return !f.Quoted && len(strings.TrimSpace(f.Text)) < len(f.Text) }

// Trim removes the spaces around a padded field.
func (f Field) Trim() Field {
	if !f.IsPadded() {
		return f
	}
	text := strings.TrimSpace(f.Text)
	return Field{Text: text, Null: text == ""}
}

// IsNullWord reports whether s is the word NULL, in any case.
func IsNullWord(s string) bool { return len(s) == len("null") && strings.EqualFold(s, "null") }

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

// A File is one of several files of an import.
type File struct {
	Index int
	Name  string
}

// A Line is the place of a record.
type Line struct {
	Number int64 // from 1
	File   *File // nil if the import has one file
}

// String returns the text that follows the word "line" in a message.
func (l Line) String() string {
	if l.File == nil {
		return strconv.FormatInt(l.Number, 10)
	}
	return fmt.Sprintf("%d of %s", l.Number, l.File.Name)
}

// LinesPerFile is the distance between the first lines of two files in Line.Order.
const LinesPerFile = 1 << 44

// Order returns a number that ascends through all files of an import.
func (l Line) Order() int64 {
	if l.File == nil {
		return l.Number
	}
	return int64(l.File.Index)*LinesPerFile + l.Number
}

// Record is one row of a file. It spans several lines if a quoted field contains line breaks.
type Record struct {
	Line   Line   // its first line
	Text   string // as in the file
	Fields []Field
	Fault  error // the reason to reject it
}

// IsBlank reports whether rec is a line of CSV without any value.
func (rec *Record) IsBlank() bool { return rec.Fault == nil && UsedWidth(rec.Fields) == 0 }

// Reader splits a file into records. A malformed record ends with its first line, so that one stray
// quote does not hide the lines after it.
//
// The fields of a record are valid until the next record is read. Its texts are parts of a larger string,
// so they must be cloned to be kept for long.
type Reader struct {
	in     io.Reader
	File   *File // as in Line
	split  splitFunc
	window string // the bytes that were read, but not consumed; at most maxRecordBytes
	err    error  // of in, after the window
	buffer []byte
	fields []Field
	Offset int64 // the bytes consumed
	Lines  int64 // the lines consumed

	// splitAtLF, unless nil, is split for a record in which a CR alone is no line end. It fails unless the record fits the header.
	splitAtLF splitFunc
	endsCR    bool // the previous record has ended with a CR alone
}

const minWindowBytes = 64 << 10

// splitFunc parses the record at the start of data, and appends to fields. n is the number of bytes that it examined.
type splitFunc func(fields []Field, data string) (_ []Field, n int, err error)

// NewReader returns a Reader for a text in UTF-8. Line protocol ignores delimiter.
func NewReader(in io.Reader, delimiter byte, syntax Syntax) *Reader {
	split := func(fields []Field, data string) ([]Field, int, error) {
		return ParseRecord(fields, data, delimiter, syntax)
	}
	if syntax == LineProtocol {
		split = SplitLine
	}
	return &Reader{in: in, split: split}
}

// extend makes the window longer. It returns false if the window is full or the input has ended.
func (r *Reader) extend() bool {
	if r.err != nil || len(r.window) == maxRecordBytes {
		return false
	}
	size := min(max(4*len(r.window), minWindowBytes), maxRecordBytes)
	if len(r.buffer) < size {
		r.buffer = make([]byte, size)
	}
	r.window = string(r.buffer[:r.read(copy(r.buffer, r.window), size)])
	return true
}

// read fills r.buffer from start to end, or sets r.err. It returns the end of the bytes.
func (r *Reader) read(start, end int) int {
	for start < end && r.err == nil {
		var n int
		n, r.err = r.in.Read(r.buffer[start:end])
		start += n
	}
	return start
}

// Next returns the next record, or io.EOF.
func (r *Reader) Next() (Record, error) {
	for {
		// Each of several joined files may begin with a byte order mark.
		data := strings.TrimPrefix(r.window, ByteOrderMark)
		fields, n, fault := r.split(r.fields[:0], data)
		if fault == nil && r.mayContainCR(data, n) {
			// The rest of a text would otherwise be cut off. This attempt must not overwrite fields.
			switch whole, length, err := r.splitAtLF(nil, data); {
			case err == nil:
				fields, n = whole, length
			case length == len(data) && r.extend():
				continue
			}
		}
		if n == len(data) { // the record may continue
			switch {
			case r.extend():
				continue
			case r.err != nil && (r.window == "" || !errors.Is(r.err, io.EOF)):
				return Record{}, r.err
			case fault == nil && len(r.window) == maxRecordBytes:
				fault = errLongLine
			}
		}
		if fault != nil {
			return r.SkipLine(fault)
		}

		rec := Record{Line: Line{r.Lines + 1, r.File}, Text: data[:n], Fields: fields}
		r.fields, r.endsCR = fields, strings.HasSuffix(rec.Text, "\r")
		r.consume(len(r.window) - len(data) + n)
		r.Lines++
		for _, rest := CutLine(rec.Text); rest != ""; _, rest = CutLine(rest) {
			r.Lines++
		}
		return rec, nil
	}
}

// mayContainCR reports whether a CR alone ends the first n bytes of data, in a file whose lines end otherwise.
func (r *Reader) mayContainCR(data string, n int) bool {
	isLoneCR := n > 1 && n < len(data) && data[n-1] == '\r' && data[n] != '\r'
	return isLoneCR && r.splitAtLF != nil && !r.endsCR
}

// ExpectFields sets r.splitAtLF.
func (r *Reader) ExpectFields(width int, delimiter byte, syntax Syntax) {
	r.splitAtLF = func(fields []Field, data string) (_ []Field, n int, err error) {
		fields, n, err = parseFields(fields, data, delimiter, syntax, '\n')
		if err == nil && (len(fields) != width || data[n-1] != '\n') {
			err = errors.New("the line does not fit the header")
		}
		return fields, n, err
	}
}

func (r *Reader) consume(n int) {
	r.window = r.window[n:]
	r.Offset += int64(n)
}

// CutLine returns the first line of text without its end, and the text after that end.
func CutLine(text string) (line, rest string) {
	// Searching in pieces keeps a file without line feeds from being searched to its end for each line.
	const piece = 256
	for start := 0; start < len(text); start += piece {
		part := text[start:min(start+piece, len(text))]
		n := strings.IndexByte(part, '\n')
		if n >= 0 {
			part = part[:n]
		}
		if cr := strings.IndexByte(part, '\r'); cr >= 0 {
			n = cr
		}
		if n >= 0 {
			return text[:start+n], text[start+n+textfile.LineEnd(text[start+n:]):]
		}
	}
	return text, ""
}

// SkipLine returns the next line as a faulty record, with at most maxRecordBytes of its text.
func (r *Reader) SkipLine(fault error) (Record, error) {
	line, rest := CutLine(r.window)
	for rest == "" && r.extend() {
		line, rest = CutLine(r.window)
	}
	r.Lines++
	rec := Record{Line: Line{r.Lines, r.File}, Text: r.window[:len(r.window)-len(rest)], Fault: fault}
	ended := len(line) < len(r.window)
	r.consume(len(rec.Text))

	for !ended && r.err == nil { // discard the rest of a long line
		chunk := r.buffer[:r.read(0, len(r.buffer))]
		n := bytes.IndexAny(chunk, "\r\n")
		ended = n >= 0
		if ended {
			r.window = string(chunk[n+textfile.LineEnd(chunk[n:]):])
		}
		r.Offset += int64(len(chunk) - len(r.window))
	}
	if r.window != "" || errors.Is(r.err, io.EOF) {
		return rec, nil
	}
	return rec, r.err
}

// ParseRecord is the splitFunc of CSV.
func ParseRecord(fields []Field, data string, delimiter byte, syntax Syntax) (_ []Field, n int, err error) {
	return parseFields(fields, data, delimiter, syntax, '\r')
}

// parseFields splits a record that ends with LF, CR LF, or the byte lineEnd.
func parseFields(fields []Field, data string, delimiter byte, syntax Syntax, lineEnd byte) (_ []Field, n int, err error) {
	for len(fields) < maxFields {
		if n < len(data) && data[n] == ' ' {
			n += spacesBeforeQuotes(data[n:], delimiter)
		}
		quoted, closed := quotedPrefix(data[n:])
		if syntax == Taos && strings.HasPrefix(data[n:], "'") {
			quoted, closed = singleQuotedPrefix(data[n:], delimiter)
		}
		if !closed {
			return nil, len(data), errOpenQuote
		}

		start := n + len(quoted)
		end := start
		for end < len(data) && data[end] != delimiter && data[end] != '\n' && data[end] != lineEnd {
			end++
		}
		if end > start && data[end-1] == '\r' && strings.HasPrefix(data[end:], "\n") {
			end--
		}
		bare := data[start:end]
		last := end == len(data) || data[end] != delimiter
		n = end + 1
		if last {
			n = end + textfile.LineEnd(data[end:])
		}

		switch {
		case quoted == "":
			fields = append(fields, Field{Text: bare, Null: bare == ""})
		case strings.TrimLeft(bare, " ") == "":
			fields = append(fields, unquote(quoted))
		default:
			return nil, n, errAfterQuote
		}
		if last {
			return fields, n, nil
		}
	}
	return nil, n, errFields
}

// spacesBeforeQuotes returns the number of spaces at the start of data, if the rest of the field is one line in quotes.
func spacesBeforeQuotes(data string, delimiter byte) int {
	text := strings.TrimLeft(data, " ")
	quoted, _ := quotedPrefix(text)
	rest := strings.TrimLeft(text[len(quoted):], " ")
	endsField := rest == "" || rest[0] == delimiter || textfile.LineEnd(rest) > 0
	if quoted == "" || !endsField || strings.ContainsAny(quoted, "\r\n") {
		return 0
	}
	return len(data) - len(text)
}

func unquote(quoted string) Field {
	text := quoted[1 : len(quoted)-1]
	if quoted[0] == '"' {
		text = strings.ReplaceAll(text, `""`, `"`)
	}
	return Field{Text: text, Quoted: true}
}

// quotedPrefix returns the quoted text at the start of data, including its quotes, or "" if there is
// none. closed is false if data ends inside the quotes.
func quotedPrefix(data string) (quoted string, closed bool) {
	for n := 0; n < len(data) && data[n] == '"'; quoted = data[:n] { // a doubled quote reopens the text
		length := strings.IndexByte(data[n+1:], '"')
		if length < 0 {
			return "", false
		}
		n += length + len(`""`)
	}
	return quoted, true
}

// singleQuotedPrefix is quotedPrefix for the single quotes of TDengine 2, which escapes nothing. The text
// ends at the first quote before a delimiter or the end of a line.
func singleQuotedPrefix(data string, delimiter byte) (quoted string, closed bool) {
	for n := 1; ; {
		length := strings.IndexByte(data[n:], '\'')
		if length < 0 {
			return "", false
		}
		n += length + 1
		rest := data[n:]
		if len(rest) == 0 || rest[0] == delimiter || textfile.LineEnd(rest) > 0 {
			return data[:n], true
		}
	}
}

// UsedWidth returns the number of fields, without the empty ones at the end.
func UsedWidth(fields []Field) int {
	n := len(fields)
	for n > 0 && fields[n-1].IsBlank() {
		n--
	}
	return n
}

// EncodingAdvice is the remedy for a text that is not in UTF-8.
const EncodingAdvice = "name the file's encoding, such as --encoding windows-1252, shift_jis or utf-16le"
