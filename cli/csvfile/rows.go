package csvfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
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
	header   fieldList
	files    []detect.FileHeader
	splitter *splitter // nil without --split
	schema   schema
	bindings []binding
	children children

	// splitBindings sets these fields.
	identifying []source // tbname and the tags
	derivesName bool     // the tags of a row determine its child table
	devices     map[string]*device
	deviceBytes int
	lastDevice  *device // of the previous row; never nil

	// decideReading sets these fields.
	surveying bool // convert collects evidence and sequences
	reading   detect.Reading
	evidence  detect.Evidence
	sequences map[sequenceKey]*detect.ClockOrder
	repeats   bool // the zone repeats the time of a row

	// These fields belong to one pass.
	parts      detect.Parts
	sampled    uint64                // the table of the first row, whose rows evidence.devices gets; 0 before that row
	lastTime   parsedTime            // a file that is sorted by time has the same one in many lines
	knownTimes map[string]parsedTime // one that is sorted by device has the same ones for each device
	deviceKey  []byte
	values     []col.Value // of the current row, for each cell of its shape

	// These fields belong to the current file of a pass.
	file   *detect.FileHeader
	shape  shape        // of its rows, unless the splitter gives another
	fields []scan.Field // the memory of arrange; nil if the file has the fields of c.header
}

// A source says which field of a row has the value for a column.
type source struct {
	*binding
	from int
}

// A shape lists the columns that a row writes.
type shape struct {
	cells  []source
	list   string   // the result of columnList
	signal uint64   // as in row
	rival  *binding // with --split, the column for the reading if that were a word instead of a number, or the reverse
}

// newShape returns the shape for the cells that have a binding. key is the name of the timestamp.
func newShape(key string, cells []source) shape {
	cells = slices.DeleteFunc(cells, func(cell source) bool { return cell.binding == nil })
	names := []string{quoteName(key)}
	for _, cell := range cells {
		names = append(names, quoteName(cell.Name))
	}
	return shape{cells: cells, list: columnList(names)}
}

// identifies reports whether b is tbname or a tag.
func (b *binding) identifies() bool { return b.isTag || b.Name == convert.Tbname && !b.isNew }

// splitBindings must follow any change to c.bindings or to the reading.
func (c *csvCodec) splitBindings() {
	c.identifying = nil
	c.devices, c.deviceBytes, c.lastDevice = map[string]*device{}, 0, new(device)
	c.derivesName = c.schema.super
	for i := range c.bindings {
		b := &c.bindings[i]
		if b.Name == convert.Tbname {
			c.derivesName = false
		}
		if b.identifies() {
			c.identifying = append(c.identifying, source{b, b.field})
		}
	}

	// A wide file has a column for each sensor, and the host would store thousands of NULLs with every value.
	c.isWide = len(c.bindings) > sql.NarrowColumns && c.splitter == nil
}

const listEnd = ") VALUES "

// columnList returns the part of an INSERT between a table and its rows.
func columnList(names []string) string { return " (" + strings.Join(names, ",") + listEnd }

func (c *csvCodec) keyName() string { return c.schema.columns[c.schema.key].Name }

func (c *csvCodec) open(ctx context.Context, file int) (*scan.Reader, error) {
	if file == 0 {
		c.parts, c.sampled, c.lastTime, c.knownTimes = detect.Parts{}, 0, parsedTime{}, map[string]parsedTime{}
		if c.splitter != nil {
			c.splitter.begin(c.bindings, c.keyName())
		}
	}
	c.beginFile(&c.files[file])

	r, err := c.openReader(ctx, file, int64(c.SkipLines)+c.file.Titles, func(rec scan.Record) { c.parts.AddTop(rec, true) })
	if err == nil && c.Header == "" {
		_, err = r.Next()
	}
	if err == nil {
		r.ExpectFields(c.file.Own.Width, c.Format.Delimiter, c.Syntax)
	}
	return r, err
}

// beginFile sets the fields that belong to the current file. Its rows do not write the columns that only other files have.
func (c *csvCodec) beginFile(f *detect.FileHeader) {
	h := &c.header
	c.file, c.fields = f, nil
	c.parts.Begin(f, &c.cells)
	if len(h.added) > 0 || len(f.Places) < h.Width || !slices.IsSorted(f.Places) {
		c.fields = append(slices.Repeat([]scan.Field{{Null: true}}, h.Width), h.added...)
	}

	isInFile := make([]bool, h.Width)
	for _, field := range f.Places {
		isInFile[field] = true
	}
	var cells []source
	for i := range c.bindings {
		b := &c.bindings[i]
		if !b.identifies() && b.field < h.firstTarget && (b.field >= h.Width || isInFile[b.field]) {
			cells = append(cells, source{b, b.field})
		}
	}
	c.shape = newShape(c.keyName(), cells)
}

// arrange returns the fields of a record in the order of c.header, with the added ones. They are valid until the next call.
func (c *csvCodec) arrange(fields []scan.Field) ([]scan.Field, error) {
	fields, err := c.parts.Arrange(fields, c.reading.Trailing)
	if err != nil || c.fields == nil {
		return fields, err
	}
	for i, f := range fields {
		c.fields[c.file.Places[i]] = f
	}
	return c.fields, nil
}

func (c *csvCodec) convert(rec scan.Record, rows []row) ([]row, error) {
	if rec.IsBlank() {
		return rows, nil
	}
	r := row{line: rec.Line, text: rec.Text, fault: rec.Fault}
	var fields []scan.Field
	if r.fault == nil {
		fields, r.fault = c.arrange(rec.Fields)
	}
	if r.fault == nil {
		r.fault = c.readTime(&r, fields)
		r.disprovesZone = r.fault != nil && errors.Is(r.fault, convert.ErrSkipped) && c.hasValue(fields)
	}
	if r.fault != nil {
		if c.parts.StartsPart(rec) {
			return rows, nil
		}
		return append(rows, r), c.parts.CheckMisfit(rec)
	}
	if err := c.parts.AddRow(); err != nil {
		return rows, err
	}

	// Under another header, the same text is no copy.
	r.content = contentOf(rec.Text) + uint64(c.parts.Headers) + uint64(rec.Line.Order()-rec.Line.Number)
	if c.ColumnsAs == "" {
		return c.appendRow(rows, r, fields)
	}
	return c.convertSignals(r, fields, rows)
}

// hasValue reports whether a line has a value besides its time and tags.
func (c *csvCodec) hasValue(fields []scan.Field) bool {
	isValue := func(i int) bool {
		return !c.cells.IsNull(&fields[i], col.TypeDouble) && !c.cells.IsMarker(fields[i].Trim().Text)
	}
	switch {
	case c.ColumnsAs != "":
		return slices.ContainsFunc(c.header.signals, isValue)
	case c.splitter != nil && c.splitter.values != nil:
		return slices.ContainsFunc(c.splitter.values, isValue)
	}
	return slices.ContainsFunc(c.shape.cells, func(cell source) bool { return isValue(cell.from) })
}

// convertSignals appends a row for each value of a line, as --columns-as asks.
func (c *csvCodec) convertSignals(line row, fields []scan.Field, rows []row) (_ []row, err error) {
	name, value := &fields[c.header.signalName], &fields[c.header.signalName+1]
	for _, i := range c.header.signals {
		if c.cells.IsNull(&fields[i], col.TypeDouble) {
			continue
		}
		*name, *value = scan.Field{Text: c.header.Texts[i], Quoted: true}, fields[i]
		line.content = xxhash.Sum64String(value.Text)
		n := len(rows)
		if rows, err = c.appendRow(rows, line, fields); err != nil {
			return rows, err
		}
		if len(rows) > n && rows[n].fault != nil {
			rows[n].fault = fieldError{name.Text, rows[n].fault}
		}
	}
	return rows, nil
}

// appendRow finishes r, and appends it unless it is empty.
func (c *csvCodec) appendRow(rows []row, r row, fields []scan.Field) ([]row, error) {
	rows = append(rows, r)
	last := &rows[len(rows)-1]
	err := c.finishRow(last, fields)
	return rows[:len(rows)-count(last.isEmpty)], err
}

// readTime sets the time of r.
func (c *csvCodec) readTime(r *row, fields []scan.Field) error {
	h := &c.header
	text := ""
	for n, i := range h.Time {
		if c.cells.IsNull(&fields[i], col.TypeTimestamp) {
			return fieldError{h.Names[i], errNoTime}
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
	r.repeated = last.err != nil && errors.Is(last.err, convert.ErrRepeated)
	if c.surveying && c.TimeFormat == "" {
		c.evidence.AddTime(&last.form, text, r.line, &c.times)
	}
	if last.err != nil && !r.repeated {
		return fieldError{h.Names[h.Time[0]], last.err}
	}
	r.setTime(last.Timestamp)
	return nil
}

// finishRow converts the fields of r, which has its time. It sets r.fault, or returns an error that stops the import.
func (c *csvCodec) finishRow(r *row, fields []scan.Field) error {
	s := &c.shape
	if c.splitter != nil {
		own, fault := c.splitter.apply(fields, &c.cells)
		if fault != nil {
			r.fault = fault
			return nil
		}
		s = cmp.Or(own, s)
	}

	d, err := c.deviceOf(fields)
	if c.surveying {
		if err := c.addEvidence(s, fields, d, r.line); err != nil {
			return err
		}
	}
	if err != nil && errors.Is(err, errTwin) {
		return fmt.Errorf("line %v: %w: %s", r.line, err, c.twinAdvice())
	}
	r.fault = err
	if err == nil {
		r.fault = c.readValues(r, s, d, fields)
	}
	if r.fault != nil || r.isEmpty {
		return nil
	}

	c.sampled = cmp.Or(c.sampled, r.table)
	if c.surveying && r.table == c.sampled && !r.repeated {
		c.evidence.Devices.Add(c.file, c.parts.Headers, r.line, r.time, fields)
	}
	if c.surveying && r.Local {
		c.noteOrder(r)
	}
	if r.repeated && !c.resolveRepeated(r) {
		r.fault = fieldError{c.header.Names[c.header.Time[0]], c.lastTime.err}
		return nil
	}
	switch r.fault = c.checkKeep(r); {
	case r.fault != nil:
	case c.sending:
		c.encode(r, s, d)
	case c.comparison.wants(r):
		return c.compare(r, s)
	case c.wantsPreview():
		c.addPreview(r, s, fields)
	}
	if r.fault == nil && c.forecast.wanted() {
		c.addToForecast(r, s, d)
	}
	return nil
}

// addToForecast adds the cells that encode would write, unless their table or column is new.
func (c *csvCodec) addToForecast(r *row, s *shape, d *device) {
	if c.schema.super && !c.children.names[d.table] {
		return
	}
	for i, v := range c.values {
		isOmitted := v.IsNull() && r.omittedNull
		if !isOmitted && !s.cells[i].isNew {
			c.forecast.add(d.name, cellKey{r.time, s.cells[i].Name}, v)
		}
	}
	if c.KeepLast && s.rival != nil && !s.rival.isNew {
		c.forecast.add(d.name, cellKey{r.time, s.rival.Name}, col.Value{})
	}
}

// readValues sets c.values, and the fields of r that follow from them and from d.
func (c *csvCodec) readValues(r *row, s *shape, d *device, fields []scan.Field) (err error) {
	r.table, r.tags, r.signal = d.table, d.tags, s.signal
	r.Merge(d.notes)
	c.values = slices.Grow(c.values[:0], len(s.cells))[:len(s.cells)]
	nulls := 0
	for i, cell := range s.cells {
		if cell.Type == col.TypeNull { // the survey will choose a type that holds the value
			continue
		}
		if c.values[i], err = c.cells.Value(&r.Notes, fields[cell.from], &cell.Column); err != nil {
			return fieldError{cell.Name, err}
		}
		nulls += count(c.values[i].IsNull())
	}

	isSignal := s != &c.shape || c.ColumnsAs != ""
	r.isEmpty = isSignal && nulls == len(s.cells)
	r.omittedNull = nulls > 0 && (isSignal || c.isWide || c.merges)
	return nil
}

// compare adds c.values to c.comparison.
func (c *csvCodec) compare(r *row, s *shape) error {
	if s.rival != nil { // a word contradicts a number
		if err := c.comparison.add(r, s.rival.Name, hashCell(0, "")^2); err != nil {
			return err
		}
	}
	for i, v := range c.values {
		value := uint64(nullCell)
		if !v.IsNull() {
			value = hashCell(uint64(v.Int)^math.Float64bits(v.Float+0), v.Text) // adding 0 turns -0 into 0
		} else if r.omittedNull {
			continue
		}
		if err := c.comparison.add(r, s.cells[i].Name, value); err != nil {
			return err
		}
	}
	return nil
}

// encode sets the clause and the values of r from c.values.
func (c *csvCodec) encode(r *row, s *shape, d *device) {
	var names []string
	start := len(c.encoded)
	b := strconv.AppendInt(append(c.encoded, '('), r.time, 10)
	for i := range c.values {
		switch {
		case !r.omittedNull:
		case c.values[i].IsNull():
			continue
		default:
			names = append(names, quoteName(s.cells[i].Name))
		}
		b = appendLiteral(append(b, ','), &c.values[i])
	}

	list := s.list
	if r.omittedNull {
		list = columnList(slices.Insert(names, 0, quoteName(c.keyName())))
	}
	if c.KeepLast && s.rival != nil {
		b, list = append(b, ",NULL"...), strings.TrimSuffix(list, listEnd)+","+quoteName(s.rival.Name)+listEnd
	}
	c.encoded = append(b, ')')
	if list != d.list {
		d.list, d.clause = list, d.target+list
	}
	r.clause, r.values = d.clause, c.encoded[start:]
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

func (c *csvCodec) addPreview(r *row, s *shape, fields []scan.Field) {
	from := map[int]int{}
	for _, cell := range slices.Concat(c.identifying, s.cells) {
		from[cell.field] = cell.from
	}

	cells := []string{c.formatTime(r.time)}
	for _, b := range c.bindings {
		i, isWritten := from[b.field]
		if !isWritten {
			cells = append(cells, "")
			continue
		}
		f := fields[i]
		if r.Trimmed && (b.isTag || b.Name == convert.Tbname) {
			f = f.Trim()
		}
		v, _ := c.cells.Value(&convert.Notes{}, f, &b.Column) // finishRow has accepted it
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
		} else if b.Name == convert.Tbname {
			kind = ""
		}
		table[0] = append(table[0], b.Name)
		table[1] = append(table[1], kind)
	}
	return table
}
