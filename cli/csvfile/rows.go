package csvfile

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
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
	header   header
	schema   schema
	bindings []binding
	children children

	// splitBindings sets these fields.
	identifying []binding // tbname and the tags
	stored      []binding // the other bindings
	derivesName bool      // the tags of a row determine its child table
	allColumns  string    // the column list of a row that omits none
	devices     map[string]*device
	deviceBytes int
	lastDevice  *device // of the previous row; never nil

	// decideReading sets these fields.
	surveying bool // convert collects evidence and sequences
	evidence
	sequences map[sequenceKey]*clockOrder

	// These fields belong to one pass.
	parts      parts
	lastTime   parsedTime            // a file that is sorted by time has the same one in many lines
	knownTimes map[string]parsedTime // one that is sorted by device has the same ones for each device
	deviceKey  []byte
	values     []col.Value // of the current row, for each of stored
}

// splitBindings must follow any change to c.bindings or to the reading.
func (c *csvCodec) splitBindings() {
	c.identifying, c.stored = nil, nil
	c.devices, c.deviceBytes, c.lastDevice = map[string]*device{}, 0, new(device)
	c.derivesName = c.schema.super
	names := []string{quoteName(c.schema.columns[c.schema.key].Name)}
	for _, b := range c.bindings {
		if b.Name == tbname {
			c.derivesName = false
		}
		if b.isTag || b.Name == tbname && !b.isNew {
			c.identifying = append(c.identifying, b)
		} else {
			c.stored, names = append(c.stored, b), append(names, quoteName(b.Name))
		}
	}
	c.allColumns = columnList(names)
	c.values = make([]col.Value, len(c.stored))
}

// columnList returns the part of an INSERT between a table and its rows.
func columnList(names []string) string { return " (" + strings.Join(names, ",") + ") VALUES " }

// omitsNulls reports whether each row names only the columns in which it has a value. A wide file has a
// column for each sensor, and the host would store thousands of NULLs with every value.
func (c *csvCodec) omitsNulls() bool { return len(c.bindings) > sql.NarrowColumns }

func (c *csvCodec) open(ctx context.Context) (*reader, error) {
	c.parts, c.lastTime, c.knownTimes = parts{top: map[string]bool{}}, parsedTime{}, map[string]parsedTime{}
	r, err := c.openReader(ctx, int64(c.SkipLines)+c.titleLines, func(rec record) { c.parts.addTop(rec, true) })
	if err == nil && c.Header == "" {
		_, err = r.next()
	}
	if err == nil {
		r.expectFields(c.header.width, c.Format.Delimiter, c.Syntax)
	}
	return r, err
}

func (c *csvCodec) convert(rec record, rows []row) ([]row, error) {
	if rec.isBlank() {
		return rows, nil
	}
	r := row{line: rec.line, text: rec.text, fault: rec.fault}
	var fields []Field
	if r.fault == nil {
		fields, r.fault = c.arrange(rec.fields)
	}
	if r.fault == nil {
		r.fault = c.readTime(&r, fields)
		r.disprovesZone = r.fault != nil && errors.Is(r.fault, errSkipped) && c.hasValue(fields)
	}
	if r.fault != nil {
		if c.startsPart(rec) {
			return rows, nil
		}
		return append(rows, r), c.parts.checkMisfit(rec)
	}
	c.parts.hasRows = true
	if err := c.parts.checkHeader(); err != nil {
		return rows, err
	}

	r.content = contentOf(rec.text)
	if c.ColumnsAs == "" {
		rows = append(rows, r)
		return rows, c.finishRow(&rows[len(rows)-1], fields)
	}
	return c.convertSignals(r, fields, rows)
}

// hasValue reports whether a line has a value besides its time and tags.
func (c *csvCodec) hasValue(fields []Field) bool {
	isValue := func(i int) bool { return !c.cells.isNull(&fields[i], col.TypeDouble) }
	if c.ColumnsAs != "" {
		return slices.ContainsFunc(c.header.signals, isValue)
	}
	return slices.ContainsFunc(c.stored, func(b binding) bool { return isValue(b.field) })
}

// convertSignals appends a row for each value of a line, as --columns-as asks.
func (c *csvCodec) convertSignals(line row, fields []Field, rows []row) ([]row, error) {
	name, value := &fields[len(fields)-2], &fields[len(fields)-1]
	for _, i := range c.header.signals {
		if c.cells.isNull(&fields[i], col.TypeDouble) {
			continue
		}
		*name, *value = Field{Text: c.header.texts[i], quoted: true}, fields[i]
		rows = append(rows, line)
		r := &rows[len(rows)-1]
		r.content = xxhash.Sum64String(value.Text)
		if err := c.finishRow(r, fields); err != nil {
			return rows, err
		}
		if r.fault != nil {
			r.fault = fieldError{name.Text, r.fault}
		}
	}
	return rows, nil
}

// readTime sets the time of r.
func (c *csvCodec) readTime(r *row, fields []Field) error {
	h := &c.header
	text := ""
	for n, i := range h.time {
		if c.cells.isNull(&fields[i], col.TypeTimestamp) {
			return fieldError{h.names[i], errNoTime}
		}
		if n > 0 {
			text += " "
		}
		text += strings.TrimSpace(fields[i].Text)
	}

	last := &c.lastTime
	if text != last.text && !last.moveWithinHour(text, c.times) {
		*last = c.parseTime(text)
	}
	r.repeated = last.err != nil && errors.Is(last.err, errRepeated)
	valid := last.err == nil || r.repeated
	switch {
	case !c.surveying || c.TimeFormat != "":
	case valid && !last.written:
		c.dates.iso++
	case last.date.isDate:
		c.dates.add(last.date, text, r.line)
	}
	if last.isPeriod {
		c.periods.add(last.period, text, r.line)
	}

	if !valid {
		return fieldError{h.names[h.time[0]], last.err}
	}
	r.setTime(last.timestamp)
	return nil
}

// finishRow converts the fields of r, which has its time. It sets r.fault, or returns an error that stops the import.
func (c *csvCodec) finishRow(r *row, fields []Field) error {
	d, err := c.deviceOf(fields)
	if c.surveying {
		if err := c.profile(fields, d, r.line); err != nil {
			return err
		}
	}
	if err != nil && errors.Is(err, errTwin) {
		return fmt.Errorf("line %d: %w: %s", r.line, err, c.twinAdvice())
	}
	r.fault = err
	if err == nil {
		r.fault = c.readValues(r, d, fields)
	}
	if r.fault != nil {
		return nil
	}

	if c.surveying && r.local {
		c.noteOrder(r)
	}
	if r.repeated && !c.resolveRepeated(r) {
		r.fault = fieldError{c.header.names[c.header.time[0]], c.lastTime.err}
		return nil
	}
	switch r.fault = c.checkKeep(r); {
	case r.fault != nil:
	case c.sending:
		c.encode(r, d)
	case c.wantsPreview():
		c.addPreview(r, fields)
	}
	return nil
}

// readValues sets c.values, and the fields of r that follow from them and from d.
func (c *csvCodec) readValues(r *row, d *device, fields []Field) (err error) {
	r.table, r.tags = d.table, d.tags
	r.merge(d.notes)
	for i := range c.stored {
		b := &c.stored[i]
		if b.Type == col.TypeNull { // the survey will choose a type that holds the value
			continue
		}
		if c.values[i], err = c.cells.value(&r.notes, fields[b.field], &b.Column); err != nil {
			return fieldError{b.Name, err}
		}
		switch {
		case !c.omitsNulls():
		case c.values[i].IsNull():
			r.omittedNull = true
		default:
			r.columns += xxhash.Sum64String(b.Name)
		}
	}
	return nil
}

// encode sets the clause and the values of r from c.values.
func (c *csvCodec) encode(r *row, d *device) {
	var names []string
	start := len(c.encoded)
	b := strconv.AppendInt(append(c.encoded, '('), r.time, 10)
	for i := range c.values {
		switch {
		case !r.omittedNull:
		case c.values[i].IsNull():
			continue
		default:
			names = append(names, quoteName(c.stored[i].Name))
		}
		b = appendLiteral(append(b, ','), &c.values[i])
	}
	c.encoded = append(b, ')')

	r.clause, r.values = d.clause, c.encoded[start:]
	if r.omittedNull {
		r.clause = d.target + columnList(slices.Insert(names, 0, quoteName(c.schema.columns[c.schema.key].Name)))
	}
}

// appendLiteral appends the SQL for v. The host parses a number fastest if it has no exponent.
func appendLiteral(b []byte, v *col.Value) []byte {
	if size := math.Abs(v.Float); v.Type.Storage() == col.StoreFloats && size > 1e-6 && size < 1e15 {
		return strconv.AppendFloat(b, v.Float, 'f', -1, 64)
	}
	return append(b, v.SQL()...)
}

func (c *csvCodec) send(ctx context.Context, _ []*row, request []byte) (fault, err error) {
	err = c.insert(ctx, "INSERT INTO"+string(request))
	refused, ok := errors.AsType[*client.Error](err)
	if ok && slices.Contains(lineFaults, sql.Code(refused.Code)) {
		return refused, nil
	}
	return nil, err
}

func (c *csvCodec) addPreview(r *row, fields []Field) {
	cells := []string{c.formatTime(r.time)}
	for _, b := range c.bindings {
		f := fields[b.field]
		if r.trimmed && (b.isTag || b.Name == tbname) {
			f = f.trim()
		}
		v, _ := c.cells.value(&notes{}, f, &b.Column) // finishRow has accepted it
		text := plainText(v)
		if v.Type == col.TypeTimestamp {
			text = c.formatTime(v.Int)
		}
		cells = append(cells, fmt.Sprintf("%.40s", text))
	}
	c.preview = append(c.preview, cells)
}

func (c *csvCodec) headings() [][]string {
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
	return table
}

func (c *csvCodec) duplicateAdvice() string {
	if c.schema.hasDeviceTags() {
		return "The later line replaces the earlier one of its child table."
	}
	return "The later line replaces the earlier one. Several devices need tags: see --create and --tags."
}
