package client

import (
	"bytes"
	"encoding/json"
)

// space is the white space of JSON.
const space = " \n\r\t"

// scanner finds the end of a JSON value of which the bytes come in pieces.
type scanner struct {
	depth   int
	quoted  bool
	escaped bool
}

// scan looks at more bytes. It returns how many belong to the value, and whether that
// was all of it.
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
				if s.quoted = false; s.depth == 0 {
					return i + 1, true
				}
			}
		case c == '"':
			s.quoted = true
		case c == '[' || c == '{':
			s.depth++
		case c == ']' || c == '}':
			if s.depth == 0 {
				return i, true // it ends what a number or a word stands in
			}
			if s.depth--; s.depth == 0 {
				return i + 1, true
			}
		case s.depth > 0:
		case c == ',' || c == ':' || c <= ' ':
			return i, true
		}
	}
	return len(b), false
}

// appendCells appends the cells of a row, which is an array: nil (NULL), bool,
// json.Number, string, or what else JSON knows.
func appendCells(cells []any, row []byte) ([]any, error) {
	if len(row) < 2 || row[0] != '[' {
		return cells, errAnswer
	}
	row = bytes.TrimLeft(row[1:len(row)-1], space)
	for len(row) > 0 {
		var s scanner
		end, _ := s.scan(row)
		cell, err := cellOf(row[:end])
		if err != nil {
			return cells, err
		}
		cells = append(cells, cell)
		row = bytes.TrimLeft(row[end:], ","+space)
	}
	return cells, nil
}

func cellOf(b []byte) (any, error) {
	if len(b) == 0 {
		return nil, errAnswer
	}
	switch c := b[0]; {
	case c == '"' && len(b) >= 2 && bytes.IndexByte(b, '\\') < 0:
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
	err := strict(b, &v)
	return v, err
}
