package csvfile

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/node/api/influx"
)

// This file imports InfluxDB's line protocol, including the output of influx_inspect export. Lines are
// checked with the host's own parser, and sent unchanged.

// splitLine is the splitFunc of line protocol. A record has no fields.
func splitLine(_ []Field, data string) (_ []Field, n int, err error) {
	line, rest := cutLine(data)
	n = len(data) - len(rest)
	endsWithCR := strings.HasSuffix(data[:n], "\r")
	if !endsWithCR && !strings.Contains(line, `"`) || isRemark(line) {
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
		tail, rest := cutLine(data[end+len(closed):])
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

// isRemark reports whether line is empty, a comment, or a statement at the start of an export.
func isRemark(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#' || strings.HasPrefix(line, "CREATE DATABASE ")
}

// lineCodec is the codec for line protocol.
type lineCodec struct {
	*importer
	contexts map[string]string // the CONTEXT comments of the current pass
}

func (c *lineCodec) open(ctx context.Context) (*reader, error) {
	c.contexts = map[string]string{}
	return c.openReader(ctx, int64(c.SkipLines), nil)
}

// checkContext returns an error if the file is an export of several databases or retention policies.
// Their points could overwrite each other.
func (c *lineCodec) checkContext(rec record) error {
	name, value, _ := strings.Cut(rec.text, ":")
	if name != "# CONTEXT-DATABASE" && name != "# CONTEXT-RETENTION-POLICY" {
		return nil
	}
	value = strings.TrimSpace(value)
	if first, ok := c.contexts[name]; ok && value != first {
		return fmt.Errorf("line %d changes from %.80q to %.80q: export each database and retention policy to its own file",
			rec.line, first, value)
	}
	c.contexts[name] = value
	return nil
}

func (c *lineCodec) convert(rec record, rows []row) ([]row, error) {
	if rec.fault == nil && isRemark(rec.text) {
		return rows, c.checkContext(rec)
	}
	// UTF-16 without a byte order mark is valid UTF-8, in which every other byte is zero.
	isUTF16 := len(rec.text) > 3 && (rec.text[0] == 0) != (rec.text[1] == 0) && (rec.text[2] == 0) != (rec.text[3] == 0)
	if c.Encoding == "" && (isUTF16 || !utf8.ValidString(rec.text)) {
		return rows, fmt.Errorf("line %d is not in UTF-8: %s", rec.line, encodingAdvice)
	}

	r := row{line: rec.line, text: rec.text, fault: rec.fault, content: contentOf(rec.text)}
	r.garbled = c.Encoding != "" && strings.ContainsRune(rec.text, utf8.RuneError)
	if r.fault == nil {
		r.fault = c.readPoint(&r)
	}
	return append(rows, r), nil
}

func (c *lineCodec) readPoint(r *row) error {
	line := strings.TrimRight(r.text, "\r\n")
	p, _, err := influx.ParsePoint([]byte(line))
	if err != nil {
		return err
	}
	if !p.HasTime { // it would get the time of the import, and another one at each retry
		return errNoTime
	}
	ts, err := c.times.read(strconv.FormatInt(p.Time, 10))
	if err != nil {
		return err
	}
	r.setTime(ts)
	r.table, r.columns = xxhash.Sum64String(p.Table), p.Fields
	if err := c.checkKeep(r); err != nil {
		return err
	}

	if c.sending {
		start := len(c.encoded)
		c.encoded = append(append(c.encoded, line...), '\n')
		r.values = c.encoded[start:]
	} else if c.wantsPreview() {
		c.preview = append(c.preview, []string{c.formatTime(r.time), fmt.Sprintf("%.200s", strings.TrimSpace(line))})
	}
	return nil
}

func (c *lineCodec) send(ctx context.Context, rows []*row, request []byte) (fault, err error) {
	rejection, err := c.Client.WriteLines(ctx, c.Table.Database, cmp.Or(c.TimeFormat, "ns"), request)
	if rejection.Count == 0 {
		return nil, err
	}

	reasons, faults := rejection.Reasons(), map[*row]error{}
	line := 1
	for _, r := range rows {
		if reason, found := reasons[line]; found {
			faults[r] = errors.New(reason)
		}
		line += bytes.Count(r.values, []byte("\n"))
	}
	if len(faults) != rejection.Count {
		return errors.New(rejection.Reason), nil
	}
	for r, fault := range faults {
		r.fault = fault
	}
	return nil, nil
}

func (c *lineCodec) headings() [][]string { return [][]string{{"time", "line"}} }

func (c *lineCodec) duplicateAdvice() string {
	return "Such lines of a series merge into one row, and the later value of a field replaces the earlier one."
}
