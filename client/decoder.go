package client

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
)

// resultDecoder is a streaming decoder for the response to a statement. The response has one of two forms:
//
//	{"code":0,"column_meta":[...],"data":[row,row,...],"rows":2}
//	{"code":9728,"desc":"..."}
//
// If the host fails after some rows, it writes the second form in place of the next row and closes
// the connection, so that a partial result cannot be mistaken for a complete one.
//
// encoding/json decodes everything except the rows. Rows make up most of a long response, so
// splitRows and appendCells parse them without reflection.
//
// The caller calls open once, and then next for each row. A decoder belongs to one attempt of a
// statement (exchange in stream.go) and is not safe for concurrent use. It never closes its input;
// the owner of the exchange does.
type resultDecoder struct {
	from   io.Reader    // the response body
	prefix bytes.Buffer // the bytes that open has read, for error messages

	// The decoded output.
	columns  []Column // set by open
	row      []any    // the cells of the current row; each call of next overwrites them
	rowsRead int

	// splitter cuts the input into the JSON text of single rows. It is nil if no more rows follow.
	splitter *bufio.Scanner
	// A row may arrive in several reads. These fields let the search for its end resume.
	rowEnd       scanner // the bracket depth and quoting state reached so far
	scannedBytes int     // the bytes of the row that have been searched
}

// outcome holds the status fields of a response. Code 0 means success.
type outcome struct {
	Code int    `json:"code"`
	Desc string `json:"desc"`
}

// maxValueBytes limits the size of one row, and of the text before the first row, in bytes.
const maxValueBytes = 64 << 20

// maxQuotedBytes bounds how much of a response that is not JSON appears in an error.
const maxQuotedBytes = 1 << 10

var errMalformedResponse = errors.New("malformed statement response")

// open reads everything before the first row. It returns an error from the server as an *Error.
func (r *resultDecoder) open(status int) error {
	o, err := r.readHeader()
	if r.splitter == nil {
		// Reach the end of a short response, so that its connection is reused.
		_, _ = io.CopyN(&r.prefix, r.from, maxQuotedBytes) // the outcome is already known
	}
	switch {
	case err != nil && status != http.StatusOK:
		return fmt.Errorf("HTTP status %d: %s", status, bytes.TrimSpace(r.prefix.Bytes()[:min(r.prefix.Len(), maxQuotedBytes)]))
	case errors.Is(err, io.EOF):
		return fmt.Errorf("read response: %w", io.ErrUnexpectedEOF)
	case err != nil:
		return fmt.Errorf("read response: %w", err)
	case status == http.StatusServiceUnavailable && o.Code != CodeNoDnode && o.Code != CodeNoConnection:
		return &Error{Code: CodeOutOfService, Text: o.Desc}
	case o.Code != 0:
		return &Error{Code: o.Code, Text: o.Desc}
	}
	return nil
}

// readHeader reads the response up to its first row, or to its end if it has no "data".
func (r *resultDecoder) readHeader() (o outcome, err error) {
	d := json.NewDecoder(io.TeeReader(io.LimitReader(r.from, maxValueBytes), &r.prefix))
	d.UseNumber()
	if err := expect(d, '{'); err != nil {
		return o, err
	}

	for {
		key, err := d.Token()
		if err != nil {
			return o, err
		}

		switch key {
		case json.Delim('}'):
			return o, nil
		case "code":
			err = d.Decode(&o.Code)
		case "desc":
			err = d.Decode(&o.Desc)
		case "column_meta":
			r.columns, err = readColumns(d)
		case "data":
			return o, r.beginRows(d)
		default:
			err = d.Decode(new(json.RawMessage))
		}
		if err != nil {
			return o, err
		}
	}
}

// expect reads a token, which must be want.
func expect(d *json.Decoder, want json.Delim) error {
	token, err := d.Token()
	if err == nil && token != want {
		return errMalformedResponse
	}
	return err
}

func readColumns(d *json.Decoder) ([]Column, error) {
	var meta [][3]any
	if err := d.Decode(&meta); err != nil {
		return nil, err
	}
	columns := make([]Column, len(meta))
	for i, m := range meta {
		name, _ := m[0].(string)
		typ, _ := m[1].(string)
		length, _ := m[2].(json.Number)
		n, _ := length.Int64()
		columns[i] = Column{Name: name, Type: typ, Length: int(n)}
	}
	return columns, nil
}

// beginRows consumes the bracket that opens the rows and passes the remaining input from d to r.splitter.
func (r *resultDecoder) beginRows(d *json.Decoder) error {
	if err := expect(d, '['); err != nil {
		return err
	}
	r.splitter = bufio.NewScanner(io.MultiReader(d.Buffered(), r.from))
	r.splitter.Buffer(make([]byte, 64<<10), maxValueBytes)
	r.splitter.Split(r.splitRows)
	return nil
}

// splitRows is a bufio.SplitFunc. A token is a row, an error object in place of a row, or the rest
// of the input, starting at the bracket that closes the rows.
func (r *resultDecoder) splitRows(data []byte, atEOF bool) (advance int, token []byte, err error) {
	rest, hasComma := bytes.CutPrefix(skipSpace(data), []byte(","))
	rest = skipSpace(rest)
	switch {
	case len(rest) == 0, rest[0] == ']' && !atEOF:
		return 0, nil, nil
	case hasComma != (rest[0] == '[' && r.rowsRead > 0): // commas are valid only between rows
		return 0, nil, errMalformedResponse
	case rest[0] == ']':
		return len(data), rest, nil
	}
	n, complete := r.rowEnd.scan(rest[r.scannedBytes:])
	r.scannedBytes += n
	if !complete {
		return 0, nil, nil
	}
	token = rest[:r.scannedBytes]
	r.rowEnd, r.scannedBytes = scanner{}, 0
	return len(data) - len(rest) + len(token), token, nil
}

// next reads one row into r.row. It returns false and a nil error at the end of a complete result.
func (r *resultDecoder) next() (bool, error) {
	if r.splitter == nil {
		return false, nil
	}
	ok, err := r.nextRow()
	if !ok {
		r.splitter = nil
	}
	if err != nil && !errors.As(err, new(*Error)) {
		err = fmt.Errorf("read row %d of the response: %w", r.rowsRead+1, err)
	}
	return ok, err
}

func (r *resultDecoder) nextRow() (ok bool, err error) {
	if !r.splitter.Scan() {
		if errors.Is(r.splitter.Err(), bufio.ErrTooLong) {
			return false, fmt.Errorf("value exceeds %d bytes", maxValueBytes)
		}
		return false, cmp.Or(r.splitter.Err(), io.ErrUnexpectedEOF)
	}
	token := r.splitter.Bytes()
	switch {
	case bytes.HasPrefix(token, []byte("]")): // the result is complete only if this closes the JSON object
		object := append([]byte(`{"data":[`), token...)
		if err := unmarshalUseNumber(object, new(struct{})); err != nil {
			return false, cmp.Or(r.splitter.Err(), err)
		}
		return false, nil
	case bytes.HasPrefix(token, []byte("{")):
		var o outcome
		if json.Unmarshal(token, &o) != nil || o.Code == 0 {
			return false, errMalformedResponse
		}
		return false, &Error{Code: o.Code, Text: fmt.Sprintf("result truncated after %d rows: %s", r.rowsRead, o.Desc)}
	}
	r.rowsRead++
	r.row, err = appendCells(r.row[:0], token)
	return err == nil, err
}

// skipSpace removes the white space of JSON from the start of b.
func skipSpace(b []byte) []byte {
	for len(b) > 0 && b[0] <= ' ' && (b[0] == ' ' || b[0] == '\n' || b[0] == '\r' || b[0] == '\t') {
		b = b[1:]
	}
	return b
}

// plainText returns the length of a prefix of b that has no quote or backslash.
func plainText(b []byte) int {
	b = b[:min(len(b), 64)] // otherwise a long text would be searched again after each of its escapes
	if quote := bytes.IndexByte(b, '"'); quote >= 0 {
		b = b[:quote]
	}
	if escape := bytes.IndexByte(b, '\\'); escape >= 0 {
		return escape
	}
	return len(b)
}

// scanner finds the end of a JSON value that arrives in chunks.
type scanner struct {
	depth   int
	quoted  bool
	escaped bool
}

// scan consumes the next chunk. It returns the number of bytes of b that belong to the value, and
// whether the value is complete.
func (s *scanner) scan(b []byte) (int, bool) {
	for i := 0; i < len(b); i++ {
		c := b[i]
		switch {
		case s.escaped:
			s.escaped = false
		case s.quoted:
			switch c {
			case '\\':
				s.escaped = true
			case '"':
				s.quoted = false
				if s.depth == 0 {
					return i + 1, true
				}
			default:
				i += plainText(b[i+1:])
			}
		case c == '"':
			s.quoted = true
		case c == '[' || c == '{':
			s.depth++
		case c == ']' || c == '}':
			if s.depth == 0 {
				return i, true // the end of the enclosing array or object ends a number or keyword
			}
			s.depth--
			if s.depth == 0 {
				return i + 1, true
			}
		case s.depth > 0:
		case c == ',' || c == ':' || c <= ' ':
			return i, true
		}
	}
	return len(b), false
}

// appendCells parses row, a JSON array, and appends its elements to cells. An element is nil (NULL),
// a bool, a json.Number, a string or any other decoded JSON value. The capacity of cells may hold the previous row.
func appendCells(cells []any, row []byte) ([]any, error) {
	if len(row) < 2 || row[0] != '[' {
		return cells, errMalformedResponse
	}
	row = skipSpace(row[1 : len(row)-1])
	for len(row) > 0 {
		var s scanner
		end, _ := s.scan(row)
		var above any
		if len(cells) < cap(cells) {
			above = cells[:len(cells)+1][len(cells)]
		}
		cell, err := parseCell(row[:end], above)
		if err != nil {
			return cells, err
		}
		cells = append(cells, cell)
		row = skipSpace(row[end:])
		for len(row) > 0 && row[0] == ',' {
			row = skipSpace(row[1:])
		}
	}
	return cells, nil
}

// parseCell returns above if that is the same text. Tags repeat in many rows, and then need no allocation.
func parseCell(b []byte, above any) (any, error) {
	if len(b) == 0 {
		return nil, errMalformedResponse
	}
	switch c := b[0]; {
	case c == '"' && len(b) >= 2 && bytes.IndexByte(b, '\\') < 0:
		if text, ok := above.(string); ok && text == string(b[1:len(b)-1]) {
			return above, nil
		}
		return string(b[1 : len(b)-1]), nil
	case c == '-' || '0' <= c && c <= '9':
		return json.Number(b), nil
	case string(b) == "null":
		return nil, nil
	case string(b) == "true":
		return true, nil
	case string(b) == "false":
		return false, nil
	}
	var v any
	err := unmarshalUseNumber(b, &v)
	return v, err
}
