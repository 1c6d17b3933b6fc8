package csvfile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// lineFaults lists the error codes that blame a row. Any other error stops the import.
var lineFaults = []sql.Code{
	errcode.Value, errcode.ValueTooLong, errcode.TooLong,
	errcode.Timestamp,    // the timestamp is older than KEEP, or too far in the future
	errcode.OtherStable,  // tbname is a table that does not belong to the super table
	errcode.StableExists, // tbname is a super table
}

// csvCodec is the codec that turns the records of a CSV file into an INSERT.
type csvCodec struct {
	*importer
	header header

	// setSchema sets these fields.
	schema      schema
	bindings    []binding
	derivesName bool     // the tags of a row determine its child table
	names       []string // the column list of an INSERT
	prefix      string   // an INSERT up to the values of its first row

	sequences map[sequenceKey]*sql.ClockOrder // set by readOrder
}

func (c *csvCodec) setSchema(ctx context.Context, s schema) (err error) {
	c.schema = s
	if c.bindings, err = c.header.bind(s); err == nil {
		err = c.inferNewColumns(ctx)
	}
	if err != nil {
		return fmt.Errorf("match the header of %s with %s: %w", c.in.name, c.Table, err)
	}
	names := []string{quoteName(s.columns[s.key].Name)}
	c.derivesName = s.super
	for _, b := range c.bindings {
		names = append(names, quoteName(b.Name))
		if b.Name == tbname {
			c.derivesName = false
		}
	}
	if c.derivesName {
		names = append(names, quoteName(tbname))
	}
	c.names, c.prefix = names, "INSERT INTO"
	if !c.omitsNulls() {
		c.prefix += c.clause(names)
	}
	return nil
}

// omitsNulls reports whether each row names only the columns in which it has a value. A wide file has a
// column for each sensor, and the host would store thousands of NULLs with every value.
func (c *csvCodec) omitsNulls() bool { return len(c.bindings) > sql.NarrowColumns }

// clause returns the part of an INSERT that precedes rows with the given columns.
func (c *csvCodec) clause(names []string) string {
	return fmt.Sprintf(" %s (%s) VALUES ", c.Table, strings.Join(names, ","))
}

// formatRow returns the part of an INSERT for a row that has one literal for each of c.names.
func (c *csvCodec) formatRow(literals []string) string {
	if !c.omitsNulls() {
		return "(" + strings.Join(literals, ",") + ")"
	}
	var names, values []string
	for i, literal := range literals {
		if literal != "NULL" {
			names, values = append(names, c.names[i]), append(values, literal)
		}
	}
	return c.clause(names) + "(" + strings.Join(values, ",") + ")"
}

func (c *csvCodec) skips(rec record) bool {
	return !slices.ContainsFunc(rec.fields, func(f Field) bool { return !f.Null })
}

// timeText checks the number of fields, and returns the text of their time.
func (c *csvCodec) timeText(fields []Field) (string, error) {
	if len(fields) != len(c.header.texts) {
		return "", fmt.Errorf("found %s, expected %d", screen.Count(len(fields), "field"), len(c.header.texts))
	}
	parts := make([]string, 0, 2)
	for _, i := range c.header.time {
		if c.cells.isNull(fields[i], sql.TypeTimestamp) {
			return "", fmt.Errorf("%s: the timestamp is missing", c.header.names[i])
		}
		parts = append(parts, strings.TrimSpace(fields[i].Text))
	}
	return strings.Join(parts, " "), nil
}

// readTime sets the time of r.
func (c *csvCodec) readTime(r *row) error {
	text, err := c.timeText(r.fields)
	if err != nil {
		return err
	}
	ts, err := c.times.read(text)
	r.repeated = errors.Is(err, errRepeated)
	if err != nil && !r.repeated {
		return fmt.Errorf("%s: %w", c.header.names[c.header.time[0]], err)
	}
	r.setTime(ts)
	return nil
}

func (c *csvCodec) convert(r *row) error {
	if err := c.readTime(r); err != nil {
		return err
	}
	literals, err := c.readValues(r)
	if err != nil {
		return err
	}
	if r.repeated && !c.resolveRepeated(r) {
		return fmt.Errorf("%s: %w", c.header.names[c.header.time[0]], errRepeated)
	}
	literals[0] = strconv.FormatInt(r.time, 10)
	r.values = c.formatRow(literals)
	return nil
}

// readValues sets the table of r. It returns a literal for each of c.names, but leaves the time empty.
func (c *csvCodec) readValues(r *row) ([]string, error) {
	literals := make([]string, 1, len(c.bindings)+2)
	var labels []schemaless.Label
	tags := xxhash.New()
	for _, b := range c.bindings {
		v, err := c.cells.value(r, r.fields[b.field], b.Column)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", b.Name, err)
		}
		literal := v.SQL()
		literals = append(literals, literal)
		switch {
		case b.Name == tbname:
			r.table = v.Text
		case b.isTag && !c.derivesName:
			_, _ = tags.WriteString(literal + ",") // cannot fail
		case b.isTag && !v.IsNull():
			labels = append(labels, schemaless.Label{Name: b.Name, Value: plainText(v)})
		case !b.isTag && v.IsNull():
			r.omittedNull = c.omitsNulls()
		case c.omitsNulls():
			r.columns += xxhash.Sum64String(b.Name)
		}
	}
	r.tags = tags.Sum64()

	if c.derivesName {
		var err error
		// This is the table that line protocol would use for these tags.
		if r.table, err = schemaless.TableName(c.Table.Name, labels); err != nil {
			return nil, err
		}
		literals = append(literals, quoteText(r.table))
	}
	return literals, nil
}

// plainText formats v without the quotes and exponents of SQL. It is part of the names of child tables.
func plainText(v sql.Value) string {
	switch v.Type.Storage() {
	case sql.StoreBytes:
		return v.Text
	case sql.StoreFloats:
		return strconv.FormatFloat(v.Float, 'f', -1, 8*v.Type.Width())
	}
	return v.SQL()
}

func (c *csvCodec) send(ctx context.Context, values string) (fault, err error) {
	err = c.insert(ctx, c.prefix+values)
	refused, ok := errors.AsType[*client.Error](err)
	if ok && slices.Contains(lineFaults, sql.Code(refused.Code)) {
		return refused, nil
	}
	return nil, err
}

func (c *csvCodec) preview(rows []*row) [][]string {
	key := c.schema.columns[c.schema.key]
	table := [][]string{{key.Name}, {key.Declaration()}}
	for _, b := range c.bindings {
		kind := b.Declaration()
		if b.isTag {
			kind += " TAG"
		} else if b.Name == tbname {
			kind = ""
		}
		table[0] = append(table[0], b.Name)
		table[1] = append(table[1], kind)
	}
	for _, r := range rows {
		cells := []string{c.formatTime(r.time)}
		for _, b := range c.bindings {
			v, _ := c.cells.value(r, r.fields[b.field], b.Column) // convert has accepted it
			text := plainText(v)
			if v.Type == sql.TypeTimestamp {
				text = c.formatTime(v.Int)
			}
			cells = append(cells, fmt.Sprintf("%.40s", text))
		}
		table = append(table, cells)
	}
	return table
}

func (c *csvCodec) duplicateAdvice() string {
	if c.schema.hasDeviceTags() {
		return "The later line replaces the earlier one of its child table."
	}
	return "The later line replaces the earlier one. Several devices need tags: see --create and --tags."
}
