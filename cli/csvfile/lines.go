package csvfile

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/node/api/influx"
)

// This file imports InfluxDB's line protocol, including the output of influx_inspect export. Lines are
// checked with the host's own parser, and sent unchanged.

// splitLine is the splitFunc of line protocol. A record has no fields.
func splitLine(data []byte) (_ []Field, n int, err error) {
	line := data
	if end := bytes.IndexByte(data, '\n'); end >= 0 {
		line = data[:end+1]
	}
	if !bytes.ContainsRune(line, '"') || isRemark(string(line)) {
		return nil, len(line), nil
	}
	if _, n, err = influx.ParsePoint(line); err == nil {
		return nil, n, nil
	}
	if _, n, err = influx.ParsePoint(data); err != nil { // a string may contain line breaks
		return nil, len(data), err
	}
	return nil, n, nil
}

// isRemark reports whether line is empty, a comment, or a statement at the start of an export.
func isRemark(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#' || strings.HasPrefix(line, "CREATE DATABASE ")
}

// lineCodec is the codec for line protocol.
type lineCodec struct{ *importer }

// checkContexts returns an error if the file is an export of several databases or retention policies.
// Their points could overwrite each other.
func (c *lineCodec) checkContexts(ctx context.Context) error {
	r, err := c.openReader(ctx)
	if err != nil {
		return err
	}
	seen := map[string]string{}
	return r.each(func(rec record) (bool, error) {
		name, value, _ := strings.Cut(rec.text, ":")
		if name != "# CONTEXT-DATABASE" && name != "# CONTEXT-RETENTION-POLICY" {
			return true, nil
		}
		value = strings.TrimSpace(value)
		if first, ok := seen[name]; ok && value != first {
			return false, fmt.Errorf("cannot import %s: line %d changes from %.80q to %.80q: "+
				"export each database and retention policy to its own file", c.in.name, rec.line, first, value)
		}
		seen[name] = value
		return true, nil
	})
}

func (c *lineCodec) skips(rec record) bool { return isRemark(rec.text) }

func (c *lineCodec) convert(r *row) error {
	p, _, err := influx.ParsePoint([]byte(r.text))
	if err != nil {
		return err
	}
	if !p.HasTime { // it would get the time of the import, and another one at each retry
		return errors.New("the timestamp is missing")
	}
	ts, err := c.times.read(strconv.FormatInt(p.Time, 10))
	if err != nil {
		return err
	}
	r.setTime(ts)
	r.table, r.columns = p.Table, p.Fields
	r.values = strings.TrimSuffix(r.text, "\n") + "\n"
	return nil
}

func (c *lineCodec) send(ctx context.Context, values string) (fault, err error) {
	rejection, err := c.Client.WriteLines(ctx, c.Table.Database, cmp.Or(c.TimeFormat, "ns"), []byte(values))
	if rejection.Count > 0 {
		fault = errors.New(rejection.Reason)
	}
	return fault, err
}

func (c *lineCodec) preview(rows []*row) [][]string {
	table := [][]string{{"time", "line"}}
	for _, r := range rows {
		table = append(table, []string{c.formatTime(r.time), fmt.Sprintf("%.200s", strings.TrimSpace(r.text))})
	}
	return table
}

func (c *lineCodec) duplicateAdvice() string {
	return "Such lines of a series merge into one row, and the later value of a field replaces the earlier one."
}
