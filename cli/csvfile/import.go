package csvfile

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/screen"
)

// ErrRejected means that an import has finished, and has stored all lines but the rejected ones.
var ErrRejected = errors.New("rejected")

const previewRows = 5

// codec converts and sends the records of one Syntax.
type codec interface {
	// open returns a reader after the header of a file. A pass begins with file 0.
	open(ctx context.Context, file int) (*scan.Reader, error)
	// convert appends the rows of a record, valid or not. An error stops the import.
	convert(scan.Record, []row) ([]row, error)
	// send stores rows, whose clauses and values are in request. If the host blames a row without naming
	// it, send returns a fault, and the other rows may or may not be stored.
	send(ctx context.Context, rows []*row, request []byte) (fault, err error)
	// headings returns the first rows of the table that a dry run prints.
	headings() [][]string
	// separator returns the name of a column that tells apart the lines with the same table and timestamp, or "".
	separator() string
}

// importer is the state of one call of Import.
type importer struct {
	Job
	Options
	given   convert.Format // by the flags; Job.Format is what the file has
	in      *input
	summary summary
	out     *output // the rejected lines; nil in a dry run
	changes changeReport

	// prepare sets these fields.
	db        database
	times     convert.TimeReader
	cells     convert.CellReader
	codec     codec
	decisions []string          // about the files, besides Job.Format
	zone      detect.StatedZone // by the header
	isWide    bool              // no row sends its NULLs; see sql.NarrowColumns
	merges    bool              // likewise, because one line has a value where another line of its row has none
	conflict  error             // two lines give one cell different values

	comparison *comparison // the codec adds the cells of each row to it, unless it is nil
	forecast   *forecast   // likewise, in the last pass of a dry run

	preview [][]string // the first valid rows; nil unless a dry run collects them
	sending bool       // the codec sets the clauses and values of rows
	encoded []byte     // the values of the current batch
	request []byte
}

// row is a converted line, or with --columns-as one value of a line.
type row struct {
	line  scan.Line
	text  string // of the line
	fault error  // the reason to reject it

	clause string // precedes values in a request, unless the row before has the same
	values []byte // in the syntax of the request

	time    int64  // in the precision of the database
	table   uint64 // a hash of the name of its child table
	tags    uint64 // a hash of its tags, unless they determine the table
	signal  uint64 // with --split, a hash of its {field}; rows that differ in it share no cell
	content uint64 // a hash that is equal for copies of a line
	group   int32  // in its batch

	convert.Notes
	hasTime       bool
	repeated      bool // the zone repeats its time; see clock.go
	disprovesZone bool // it has a value at a time that the zone skips
	omittedNull   bool // values lacks a column that is NULL in the record
	isEmpty       bool // it is a signal without a value, and is dropped
}

// setTime sets the timestamp of r.
func (r *row) setTime(ts convert.Timestamp) {
	r.time, r.hasTime = ts.Ticks, true
	r.NoteTime(ts)
}

func contentOf(line string) uint64 { return xxhash.Sum64String(strings.TrimSpace(line)) }

// describeFault returns the fault of r for the terminal.
func (r *row) describeFault() error {
	return fmt.Errorf("line %v: %s", r.line, screen.Printable(r.fault.Error()))
}

// Import stores the lines of the files at o.Paths, and prints a summary. It writes the lines that cannot be stored to
// the file o.Rejects, and then returns ErrRejected. It changes nothing if a file is ambiguous, or if two lines give one
// cell different values. o must pass Check. A zero j.Format.Delimiter is detected.
func Import(ctx context.Context, j Job, o Options) (err error) {
	m := &importer{Job: j, Options: o, given: j.Format}
	defer m.summary.keys.close()
	if m.in, err = openInput(ctx, o, j.Format); err != nil {
		return err
	}
	defer m.in.close()
	if skipped := m.in.skipped; len(skipped) > 0 {
		fmt.Fprintf(j.Log, "Skipping %s: %.300s. To import one, unpack the archive.\n",
			screen.Count(len(skipped), "file"), strings.Join(skipped, ", "))
	}

	created, err := m.prepare(ctx)
	if err != nil {
		return err
	}
	if o.DryRun {
		return m.dryRun(ctx, created != "")
	}

	m.out, err = j.openOutput(o.Rejects, identity{
		Arguments: m.describeReading(),
		Table:     created,
		Input:     fmt.Sprintf("%d %08x", m.in.size, m.in.crc.Sum32()),
	})
	if err != nil {
		return err
	}
	defer m.out.close()
	if err := m.beginChanges(ctx); err != nil {
		return err
	}

	err = m.run(ctx)
	if err == nil {
		fmt.Fprint(j.Log, m.report("Imported"))
	}
	fmt.Fprint(j.Log, m.describeChanges(err != nil))
	switch {
	case errors.Is(err, errTooManyRejects):
		return err
	case errors.Is(err, errChanged):
		return fmt.Errorf("the import is incomplete: %w: copy the file, and import the copy, or repeat the command with --restart", err)
	case err != nil:
		return fmt.Errorf("the import is incomplete; the same command resumes it: %w", err)
	}

	if m.out.Rejected == 0 {
		return nil
	}
	err = fmt.Errorf("%w %s: see %s", ErrRejected, screen.Count(m.out.Rejected, "line"), o.Rejects)
	if fault := m.summary.faults.commonest(); fault != nil {
		return fmt.Errorf("%w; the commonest fault is that of %w", err, fault)
	}
	return err
}

// describeReading returns the arguments and decisions that must be unchanged for an import to resume.
func (m *importer) describeReading() string {
	format := m.Format
	format.RawText = m.summary.unguarded == 0
	return strings.Join(append([]string{"import " + m.target(), format.String(), m.Options.describe()}, m.decisions...), ", ")
}

// target names the table, or the database of line protocol.
func (m *importer) target() string {
	if m.Syntax == scan.LineProtocol {
		return quoteName(m.Table.Database)
	}
	return m.Table.String()
}

// checkKeep returns the fault of an expired row. The host would need two requests to reject each.
func (m *importer) checkKeep(r *row) error {
	if m.db.oldest.IsZero() || !m.db.precision.Time(r.time).Before(m.db.oldest) {
		return nil
	}
	return fmt.Errorf("%s is older than KEEP, which starts at %s: raise it with ALTER DATABASE",
		m.formatTime(r.time), m.db.oldest.In(m.times.Zone).Format(time.DateTime))
}

func (m *importer) wantsPreview() bool { return m.preview != nil && len(m.preview) < previewRows }

// dryRun prints the first rows and the summary. It cannot predict the lines that only the host rejects.
func (m *importer) dryRun(ctx context.Context, targetExists bool) error {
	m.preview = [][]string{}
	if targetExists && m.conflict == nil {
		m.forecast = &forecast{importer: m, tables: map[string]*pendingCells{}}
	}
	err := m.survey(ctx, allLines, func(r *row) (rejected bool, err error) {
		if m.forecast.wanted() && m.forecast.bytes >= maxForecastBytes {
			err = m.forecast.flush(ctx)
		}
		return r.fault != nil, err
	})
	if err == nil && m.forecast.wanted() {
		err = m.forecast.flush(ctx)
	}
	if err != nil {
		return err
	}

	s := &m.summary
	if err := s.findDuplicates(); err != nil {
		return err
	}

	var page screen.Page
	page.Table(append(m.codec.headings(), m.preview...))
	fmt.Fprintf(m.Log, "%s\n%s%s", page.String(), m.report("Would import"), m.forecast.describe())
	if m.conflict != nil || s.rejected == 0 {
		return m.conflict
	}
	return fmt.Errorf("%s would be %w, such as %w", screen.Count(s.rejected, "line"), ErrRejected, s.faults.commonest())
}

// run stores the lines after the checkpoint, and leaves the summary of all runs in m.summary.
func (m *importer) run(ctx context.Context) error {
	if err := m.sendAll(ctx); err != nil {
		return err
	}
	if m.out.Rejected != m.summary.rejected {
		if err := m.recount(ctx); err != nil {
			return err
		}
	}
	return m.out.finish()
}

// recount sets the summary from the rejected lines, which include some that the survey could not predict.
func (m *importer) recount(ctx context.Context) error {
	f, err := os.Open(m.out.currentName())
	if err != nil {
		return err
	}
	defer f.Close()

	rejects := bufio.NewReader(f)
	var next int64 // the Line.Order of the next rejected row, unless that has yet to be read
	err = m.survey(ctx, allLines, func(r *row) (rejected bool, err error) {
		for err == nil && next < r.line.Order() {
			next, err = parseRejectedLine(rejects, len(m.in.files) > 1)
		}
		rejected = next == r.line.Order()
		if rejected {
			next = 0
		}
		return rejected, err
	})
	return cmp.Or(err, m.summary.findDuplicates())
}

// parseRejectedLine consumes one record of the rejected lines, which may exceed maxRecordBytes, and returns the Line.Order
// that its first cells give. That is 0 for the header, and math.MaxInt64 after the last record.
func parseRejectedLine(in *bufio.Reader, hasFiles bool) (int64, error) {
	start, _ := in.Peek(2 * len("9223372036854775807,")) // ReadByte reports an error
	number := convert.LeadingDigits(string(start), len(start))
	line, _ := strconv.ParseInt(number, 10, 64)
	if hasFiles && line > 0 && len(number) < len(start) {
		file, _ := strconv.ParseInt(convert.LeadingDigits(string(start[len(number)+1:]), len(start)), 10, 64)
		line += (file - 1) * scan.LinesPerFile
	}

	for quoted := false; ; {
		switch b, err := in.ReadByte(); {
		case errors.Is(err, io.EOF):
			return math.MaxInt64, nil
		case err != nil:
			return 0, err
		case b == '"':
			quoted = !quoted
		case b == '\n' && !quoted:
			return line, nil
		}
	}
}
