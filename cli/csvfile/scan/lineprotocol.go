package scan

import (
	"regexp"
	"strings"

	"github.com/tarbitrator/tarbitrator/node/api/influx"
)

// This file splits line protocol into records. One point may span several lines.

// SplitLine is the splitFunc of line protocol. A record has no fields.
func SplitLine(_ []Field, data string) (_ []Field, n int, err error) {
	line, rest := CutLine(data)
	n = len(data) - len(rest)
	endsWithCR := strings.HasSuffix(data[:n], "\r")
	if !endsWithCR && !strings.Contains(line, `"`) || IsRemark(line) {
		return nil, n, nil
	}
	if _, _, err = influx.ParsePoint([]byte(line)); err == nil {
		return nil, n, nil
	}

	// A string may contain line breaks, and a tag may contain a CR. The parser copies its input, so it
	// gets only the lines that may belong to the point.
	end, inString := n, openString.MatchString(line)
	if inString {
		end = endOfStrings(data, n)
	} else if endsWithCR {
		end = endOfCRLine(data, n)
	}
	if end == n && end < len(data) {
		return nil, n, nil // readPoint reports the fault
	}
	if _, length, longErr := influx.ParsePoint([]byte(data[:end])); longErr == nil && (inString || data[length-1] == '\n') {
		return nil, length, nil
	}
	return nil, end, err
}

var (
	openString   = regexp.MustCompile(`=[Ll]?"(?:[^"\\]|\\.?)*$`) // matches a line that may end within a string
	restOfString = regexp.MustCompile(`^(?s:[^"\\]|\\.)*"`)
)

// endOfStrings returns the end of the first line after data[:end] that does not end within a string.
// data[:end] ends within one.
func endOfStrings(data string, end int) int {
	for {
		closed := restOfString.FindString(data[end:])
		if closed == "" {
			return len(data)
		}
		tail, rest := CutLine(data[end+len(closed):])
		end = len(data) - len(rest)
		if !strings.HasPrefix(tail, ",") || !openString.MatchString(tail) {
			return end
		}
	}
}

// endOfCRLine returns the position after the first LF, or end if the file has no LF nearby.
func endOfCRLine(data string, end int) int {
	const nearby = minWindowBytes / 2
	switch i := strings.IndexByte(data[:min(len(data), nearby)], '\n'); {
	case i >= 0:
		return i + 1
	case len(data) < nearby: // the reader may have more
		return len(data)
	}
	return end
}

// IsRemark reports whether line is empty, a comment, or a statement at the start of an export.
func IsRemark(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#' || strings.HasPrefix(line, "CREATE DATABASE ")
}
