package csvfile

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/api/influx"
)

// This file imports InfluxDB's line protocol, including the output of influx_inspect export. Lines are
// checked with the host's own parser, and sent unchanged.

// lineCodec is the codec for line protocol.
type lineCodec struct {
	*importer
	contexts map[string]string // the CONTEXT comments of the current pass
}

func (c *lineCodec) open(ctx context.Context, file int) (*scan.Reader, error) {
	if file == 0 {
		c.contexts = map[string]string{}
	}
	return c.openReader(ctx, file, int64(c.SkipLines), nil)
}

// checkContext returns an error if the file is an export of several databases or retention policies.
// Their points could overwrite each other.
func (c *lineCodec) checkContext(rec scan.Record) error {
	name, value, _ := strings.Cut(rec.Text, ":")
	if name != "# CONTEXT-DATABASE" && name != "# CONTEXT-RETENTION-POLICY" {
		return nil
	}
	value = strings.TrimSpace(value)
	if first, ok := c.contexts[name]; ok && value != first {
		return fmt.Errorf("line %v changes from %.80q to %.80q: export each database and retention policy to its own file",
			rec.Line, first, value)
	}
	c.contexts[name] = value
	return nil
}

func (c *lineCodec) convert(rec scan.Record, rows []row) ([]row, error) {
	if rec.Fault == nil && scan.IsRemark(rec.Text) {
		return rows, c.checkContext(rec)
	}
	// UTF-16 without a byte order mark is valid UTF-8, in which every other byte is zero.
	isUTF16 := len(rec.Text) > 3 && (rec.Text[0] == 0) != (rec.Text[1] == 0) && (rec.Text[2] == 0) != (rec.Text[3] == 0)
	if c.Encoding == "" && (isUTF16 || !utf8.ValidString(rec.Text)) {
		return rows, fmt.Errorf("line %v is not in UTF-8: %s", rec.Line, scan.EncodingAdvice)
	}

	r := row{line: rec.Line, text: rec.Text, fault: rec.Fault, content: contentOf(rec.Text)}
	r.Garbled = c.Encoding != "" && strings.ContainsRune(rec.Text, utf8.RuneError)
	var p influx.Point
	line := strings.TrimRight(r.text, "\r\n")
	if r.fault == nil {
		p, _, r.fault = influx.ParsePoint([]byte(line))
	}
	if r.fault == nil {
		r.fault = c.readPoint(&r, line, p)
	}
	if c.comparison.wants(&r) {
		for _, f := range p.Fields {
			if err := c.comparison.add(&r, string(f.Key), hashCell(f.Bits, string(f.Text))); err != nil {
				return rows, err
			}
		}
	}
	if r.fault == nil && c.forecast.wanted() {
		for _, f := range p.Fields {
			v := col.Value{Type: f.Type, Int: int64(f.Bits), Float: math.Float64frombits(f.Bits), Text: string(f.Text)}
			c.forecast.add(p.Table, cellKey{r.time, string(f.Key)}, v)
		}
	}
	return append(rows, r), nil
}

func (c *lineCodec) readPoint(r *row, line string, p influx.Point) error {
	if !p.HasTime { // it would get the time of the import, and another one at each retry
		return errNoTime
	}
	ts, err := c.times.Read(strconv.FormatInt(p.Time, 10))
	if err != nil {
		return err
	}
	r.setTime(ts)
	r.table = xxhash.Sum64String(p.Table)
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

func (c *lineCodec) separator() string { return "" }
