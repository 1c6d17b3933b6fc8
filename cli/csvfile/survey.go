package csvfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file holds the survey: the pass over the whole file that precedes any change to the database.
// It converts each line as the import will, and all checks use what it collects.
//
// The survey needs a reading of the file, and also decides it. The first lines only propose one. If the
// evidence of all lines asks for another, the survey is repeated. The evidence for each decision depends
// only on the decisions before it, so that ends, and a resumed import comes to the same reading.

// proposalLines is the number of records that propose a reading.
const proposalLines = 1000

// reading is what the survey decides about a CSV file, besides Job.Format.
type reading struct {
	titleLines int64 // between those of --skip-lines and the header
	trailing   bool  // rows end with a delimiter that the header lacks
	order      dateOrder
	grouped    bool // numbers have thousands separators
}

// sample counts some values, and holds the first with its line.
type sample struct {
	count int64
	text  string
	line  int64
}

func (s *sample) add(text string, line int64) {
	if s.count == 0 {
		s.text, s.line = strings.Clone(printable.Truncate(text, 48)), line
	}
	s.count++
}

func (s *sample) merge(other sample) {
	if s.count == 0 || other.count > 0 && other.line < s.line {
		s.text, s.line = other.text, other.line
	}
	s.count += other.count
}

// survey converts up to limit records, and sets m.summary. A row is not counted if rejected returns true
// for it; nil stands for the rows with a fault.
func (m *importer) survey(ctx context.Context, limit int64, rejected func(*row) (bool, error)) error {
	m.summary.reset(m.Rejects)
	r, err := m.codec.open(ctx)
	if err != nil {
		return err
	}

	var rows []row
	for ; limit > 0 && r.offset < m.in.size; limit-- {
		if rows, err = m.readLine(r, rows[:0]); err != nil {
			return err
		}
		for i := range rows {
			row := &rows[i]
			isRejected := row.fault != nil
			if rejected != nil {
				if isRejected, err = rejected(row); err != nil {
					return err
				}
			}
			if err := m.tally(row, isRejected); err != nil {
				return err
			}
		}
	}
	return m.in.checkUnchanged()
}

const allLines = math.MaxInt64

// tally adds r to the summary.
func (m *importer) tally(r *row, rejected bool) error {
	s := &m.summary
	// A day above 12 cannot be a month, so it proves the order of --time-format.
	if r.hasTime && !s.orderProven {
		s.orderProven = m.db.precision.Time(r.time).In(m.times.zone).Day() > 12
	}
	if rejected {
		s.reject(r)
		return nil
	}
	if r.shifted && s.shiftedLine == 0 {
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
	case s.lines == 0 && s.firstFault != nil:
		return fmt.Errorf("cannot import any line of %s: %w", m.in.name, s.firstFault)
	case s.shiftedLine > 0:
		return m.refuse(fmt.Errorf("line %d has a time without an offset, and the cluster's time zone is not UTC: "+
			"name the file's zone, such as --timezone %s or --timezone UTC", s.shiftedLine, m.db.zone))
	}

	if err := m.summary.findConflicts(); err != nil || m.DryRun { // a dry run first prints its report
		return err
	}
	return m.checkCollisions()
}

func (m *importer) refuse(cause error) error {
	return fmt.Errorf("cannot import %s: %w", m.in.name, cause)
}

// evidence is what one survey collects about a CSV file.
type evidence struct {
	dates    dateEvidence
	periods  periodEvidence
	profiles []profile // by field
	repeats  bool      // the zone repeats the time of a row
}

// decideReading surveys the file until its evidence confirms c.reading and c.Format.
func (c *csvCodec) decideReading(ctx context.Context) error {
	defer func() { c.surveying = false }()
	c.surveying = true

	var doubt error
	for _, limit := range []int64{proposalLines, allLines} {
		for revised := true; revised; {
			c.evidence = evidence{profiles: make([]profile, len(c.header.texts))}
			c.sequences = map[sequenceKey]*clockOrder{}
			if err := c.survey(ctx, limit, nil); err != nil {
				return err
			}

			before, format := c.reading, c.Format
			doubt = c.revise()
			revised = c.reading != before || c.Format != format
			c.times.order = c.order
			c.cells.times, c.cells.format, c.cells.grouped = c.times, c.Format, c.grouped
			c.splitBindings()
		}
	}
	if doubt != nil {
		return c.refuse(doubt)
	}
	return nil
}

// revise sets c.reading and c.Format from the evidence. It returns an error if the file is ambiguous.
func (c *csvCodec) revise() error {
	var dateDoubt, numberDoubt error
	c.trailing = c.parts.trailing > c.parts.exact
	c.order, dateDoubt = c.dates.decide(c.times)

	var numbers numberEvidence
	trustsPoint := c.Format.Delimiter == ',' || c.given.Delimiter != 0
	for _, b := range c.bindings {
		p := &c.profiles[b.field]
		if b.Type.Numeric() || b.Type == col.TypeNull && p.column(b.Name).Type.Numeric() {
			for n := range numbers {
				numbers[n].merge(p.numbers[n])
			}
			trustsPoint = trustsPoint && !p.numbers.provesGroups()
		}
	}
	if !c.DecimalGiven && !c.given.DecimalComma {
		expectsComma := c.Format.Delimiter == ';' || c.dates.dotted.count > 0 || c.dates.proven['.']
		c.Format.DecimalComma, numberDoubt = numbers.decideComma(trustsPoint, expectsComma)
	}
	c.grouped = numbers.hasGroups(c.Format.DecimalComma)
	return cmp.Or(c.periods.check(), dateDoubt, numberDoubt)
}

// describeReading returns the arguments and decisions that must be unchanged for an import to resume.
// It omits the decisions that a plain file does not need.
func (m *importer) describeReading() string {
	format := m.Format
	format.RawText = m.summary.unguarded == 0
	parts := []string{"import " + m.target(), format.String(), m.Options.describe()}
	return strings.Join(append(parts, m.reading.describe()...), ", ")
}

func (r reading) describe() (parts []string) {
	add := func(holds bool, text string) {
		if holds {
			parts = append(parts, text)
		}
	}
	add(r.titleLines > 0, screen.Count(r.titleLines, "line")+" above the header")
	add(r.trailing, "a delimiter at the end of each row")
	add(r.order == dayFirst, "the day before the month")
	add(r.order == monthFirst, "the month before the day")
	add(r.grouped, "thousands separators")
	return parts
}

// printAssumptions says in one line what no flag has asked for.
func (c *csvCodec) printAssumptions() {
	var parts []string
	if c.given.Delimiter == 0 && c.Format.Delimiter != ',' {
		parts = append(parts, "the delimiter "+delimiterFlag(c.Format.Delimiter))
	}
	if c.Format.DecimalComma && !c.given.DecimalComma {
		parts = append(parts, "decimal commas")
	}
	parts = append(parts, c.reading.describe()...)
	if h := &c.header; len(h.time) > 1 && len(c.TimeColumns) == 0 {
		parts = append(parts, fmt.Sprintf("the time in %s and %s", h.names[h.time[0]], h.names[h.time[1]]))
	}
	if c.parts.headers > 0 {
		parts = append(parts, fmt.Sprintf("%d joined files", c.parts.headers+1))
	}
	if len(parts) > 0 {
		fmt.Fprintf(c.Log, "Assuming %s.\n", strings.Join(parts, ", "))
	}
}

// fieldError is the fault of one field. Its text is made only on demand, because most are just counted.
type fieldError struct {
	name  string
	cause error
}

func (e fieldError) Error() string { return e.name + ": " + e.cause.Error() }
func (e fieldError) Unwrap() error { return e.cause }

var errNoTime = errors.New("the timestamp is missing")
