package csvfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file holds the survey: the pass over the whole file that precedes any change to the database.
// It converts each line as the import will, and all checks use what it collects.
//
// The survey needs a reading of the file, and also decides it. The first lines only propose one. If the
// evidence of all lines asks for another, the survey is repeated. The evidence for each decision depends
// only on the decisions before it, so that ends, and a resumed import comes to the same reading.

// proposalLines is the number of records that propose a reading.
const proposalLines = 1000

// survey converts up to limit records, and sets m.summary. A row is not counted if rejected returns true
// for it; nil stands for the rows with a fault.
func (m *importer) survey(ctx context.Context, limit int64, rejected func(*row) (bool, error)) error {
	m.summary.reset(m.Rejects)
	return m.eachRow(ctx, limit, func(r *row) (err error) {
		isRejected := r.fault != nil
		if rejected != nil {
			if isRejected, err = rejected(r); err != nil {
				return err
			}
		}
		return m.tally(r, isRejected)
	})
}

const allLines = math.MaxInt64

// tally adds r to the summary.
func (m *importer) tally(r *row, rejected bool) error {
	s := &m.summary
	// A day above 12 cannot be a month, so it proves the order of --time-format.
	if r.hasTime && !s.orderProven {
		s.orderProven = m.db.precision.Time(r.time).In(m.times.Zone).Day() > 12
	}
	if rejected {
		s.reject(r)
		return nil
	}
	if r.Shifted && s.shiftedLine.Number == 0 {
		s.shiftedLine = r.line
	}
	return s.add(r)
}

// checkSurvey returns an error if the survey has found a reason to store nothing.
func (m *importer) checkSurvey() error {
	switch s := &m.summary; {
	case s.swapped != nil && !s.orderProven: // the first twelve days of each month would be stored at wrong times
		return m.refuse(s.swapped)
	case s.wrongZone != nil: // the other lines of the summer would be stored an hour early
		return m.refuse(fmt.Errorf("%w; otherwise correct or remove the line", s.wrongZone))
	case s.lines == 0 && s.rejected > 0:
		return fmt.Errorf("cannot import any line of %s: %w", m.in.name, s.faults.commonest())
	case s.local && m.Zone == nil && m.zone.IsOpen():
		return m.refuse(fmt.Errorf("the header %.80q does not say whether the times follow summer time: "+
			"name the zone, such as --timezone Europe/Berlin, or a fixed offset, such as --timezone +01:00", m.zone.Name))
	case s.shiftedLine.Number > 0 && m.zone.Zone != nil:
		return m.refuse(fmt.Errorf("the header %.80q means the zone %s, in which line %v has another time than in --timezone %s: "+
			"omit --timezone, or if the header is wrong, replace it with --header and --skip-lines",
			m.zone.Name, m.zone.Zone, s.shiftedLine, m.Zone))
	case s.shiftedLine.Number > 0:
		return m.refuse(fmt.Errorf("line %v has a time without an offset, and the cluster's time zone is not UTC: "+
			"name the file's zone, such as --timezone %s or --timezone UTC", s.shiftedLine, m.db.zone))
	}
	return m.summary.findDuplicates()
}

// checkConflicts returns an error if two lines give one cell different values. A dry run first prints its report.
// It must follow checkSurvey.
func (m *importer) checkConflicts(ctx context.Context) error {
	if err := m.compareCells(ctx); err != nil || m.DryRun {
		return err
	}
	return m.conflict
}

func (m *importer) refuse(cause error) error {
	return fmt.Errorf("cannot import %s: %w", m.in.name, cause)
}

// decideReading surveys the files until their evidence confirms c.reading.
func (c *csvCodec) decideReading(ctx context.Context) error {
	defer func() { c.surveying = false }()
	c.surveying = true
	g := detect.Given{
		Delimiter: c.Format.Delimiter, DelimiterFlag: c.given.Delimiter != 0,
		DecimalFlag: c.DecimalGiven || c.given.DecimalComma, Times: c.times,
	}

	var question error
	for _, limit := range []int64{proposalLines, allLines} {
		for revised := true; revised; {
			c.evidence = detect.Evidence{Profiles: make([]detect.Profile, len(c.header.Texts))}
			c.sequences, c.repeats = map[sequenceKey]*detect.ClockOrder{}, false
			if err := c.survey(ctx, limit, nil); err != nil {
				return err
			}

			before := c.reading
			c.reading, question = c.evidence.Revise(before, g, &c.parts, c.numericFields())
			revised = c.reading != before
			c.applyReading()
		}
	}
	if question == nil && c.reading.DecimalComma && !g.DecimalFlag && c.in.hasWorkbook { // its numbers were written with points
		question = errors.New("some cells are texts with decimal commas: if they are numbers, use --decimal-comma")
	}
	if question != nil {
		return c.refuse(question)
	}
	return nil
}

// applyReading makes the conversions follow c.reading.
func (c *csvCodec) applyReading() {
	c.Format.DecimalComma = c.reading.DecimalComma
	c.times.Order, c.times.DefaultUnit = c.reading.Order, cmp.Or(convert.Units[c.reading.Unit], c.times.DefaultUnit)
	c.cells.Times, c.cells.Format, c.cells.Grouped = c.times, c.Format, c.reading.Grouped
	c.decisions = append(c.files[0].Describe(), c.reading.Describe()...)
	c.splitBindings()
}

// numericFields returns the fields whose columns have a numeric type, or would get one by the evidence.
func (c *csvCodec) numericFields() (fields []int) {
	for _, b := range c.bindings {
		if b.Type.Numeric() || b.Type == col.TypeNull && c.evidence.Profiles[b.field].Column(b.Name).Type.Numeric() {
			fields = append(fields, b.field)
		}
	}
	return fields
}

// addEvidence adds the fields of a row to c.evidence. d is its device, or nil if that is invalid.
func (c *csvCodec) addEvidence(s *shape, fields []scan.Field, d *device, line scan.Line) error {
	for _, cells := range [...][]source{c.identifying, s.cells} {
		for _, cell := range cells {
			f := &fields[cell.from]
			if cell.isNew && !utf8.ValidString(f.Text) {
				return fmt.Errorf("line %v is not in UTF-8: %s", line, scan.EncodingAdvice)
			}
			var seen *detect.Content
			if d != nil && len(c.identifying) > 0 {
				seen = &d.contents[cell.field]
			}
			c.evidence.Profiles[cell.field].Add(&c.cells, f, cell.Type, seen, line)
		}
	}
	return nil
}

// checkDevices returns a question if the rows of several devices would become one series. It must follow checkSurvey.
// A column that the table has already was no guess of this import.
func (c *csvCodec) checkDevices() error {
	if c.TagsGiven || len(c.Tags) > 0 || !c.derivesName && c.schema.super || c.ColumnsAs != "" || c.Split != nil {
		return nil
	}
	var candidates []int
	for _, b := range c.bindings {
		if b.isNew && b.field < c.header.Width {
			candidates = append(candidates, b.field)
		}
	}
	field := c.evidence.Devices.FindDeviceColumn(c.header.Names, candidates, c.numericFields(), &c.cells)
	if c.KeepLast { // corrections disturb every order
		field = c.evidence.Devices.FindSeparator(candidates)
	}
	if field >= 0 {
		return c.refuse(fmt.Errorf("each value of the column %s has its own sequence of rows: "+
			"if it names a device, use --tags %[1]s; if the file has one device, use --tags ''", c.header.Names[field]))
	}
	if err := c.evidence.Devices.CheckFiles(); err != nil && c.summary.duplicates.count == 0 {
		return c.refuse(err)
	}
	return nil
}

func (c *csvCodec) separator() string {
	var candidates []int
	for _, b := range c.bindings {
		if !b.isTag && b.Name != convert.Tbname && b.field < c.header.Width {
			candidates = append(candidates, b.field)
		}
	}
	if field := c.evidence.Devices.FindSeparator(candidates); field >= 0 {
		return strings.Join(append(slices.Clone(c.Tags), c.header.Names[field]), ",")
	}
	return ""
}

// printAssumptions says in one line what no flag has asked for.
func (c *csvCodec) printAssumptions() {
	var phrases []string
	if c.given.Delimiter == 0 && c.Format.Delimiter != ',' {
		phrases = append(phrases, "the delimiter "+detect.DelimiterFlag(c.Format.Delimiter))
	}
	if c.Format.DecimalComma && !c.given.DecimalComma {
		phrases = append(phrases, "decimal commas")
	}
	phrases = append(phrases, c.decisions...)
	if h := &c.header; len(h.Time) > 1 && len(c.TimeColumns) == 0 {
		phrases = append(phrases, fmt.Sprintf("the time in %s and %s", h.Names[h.Time[0]], h.Names[h.Time[1]]))
	}
	if c.summary.local && c.Zone == nil && c.zone.Zone != nil {
		phrases = append(phrases, fmt.Sprintf("the header's time zone %s", c.zone.Zone))
	}
	if markers := c.markers(); markers.Count > 0 {
		phrases = append(phrases, fmt.Sprintf("no value in %s such as %q in line %v",
			screen.Count(markers.Count, "cell"), markers.Text, markers.Line))
	}
	if c.parts.Headers > 0 {
		phrases = append(phrases, fmt.Sprintf("%d joined files", c.parts.Headers+len(c.files)))
	}
	if len(phrases) > 0 {
		fmt.Fprintf(c.Log, "Assuming %s.\n", strings.Join(phrases, ", "))
	}
}

// markers returns the cells that are stored as NULL because of a text such as NaN.
func (c *csvCodec) markers() (all detect.Sample) {
	for _, b := range c.bindings {
		if b.Type.Numeric() || b.Type == col.TypeBool {
			all.Merge(c.evidence.Profiles[b.field].Markers)
		}
	}
	return all
}
