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

	"github.com/tarbitrator/tarbitrator/cli/screen"
)

// ErrRejected means that an import has finished, and has stored all lines but the rejected ones.
var ErrRejected = errors.New("rejected")

const previewRows = 5

// codec converts and sends the records of one Syntax.
type codec interface {
	// open begins a pass over the file. It returns a reader after the header.
	open(context.Context) (*reader, error)
	// convert appends the rows of a record, valid or not. An error stops the import.
	convert(record, []row) ([]row, error)
	// send stores rows, whose clauses and values are in request. If the host blames a row without naming
	// it, send returns a fault, and the other rows may or may not be stored.
	send(ctx context.Context, rows []*row, request []byte) (fault, err error)
	// headings returns the first rows of the table that a dry run prints.
	headings() [][]string
	// duplicateAdvice explains what happens to lines with the same table and timestamp.
	duplicateAdvice() string
}

// importer is the state of one call of Import.
type importer struct {
	Job
	Options
	given   Format // by the flags; Job.Format is what the file has
	in      *input
	summary summary
	out     *output // the rejected lines; nil in a dry run

	// prepare sets these fields.
	reading
	db    database
	times timeReader
	cells cellReader
	codec codec

	preview [][]string // the first valid rows; nil unless a dry run collects them
	sending bool       // the codec sets the clauses and values of rows
	encoded []byte     // the values of the current batch
	request []byte
}

// row is a converted line, or with --columns-as one value of a line.
type row struct {
	line  int64
	text  string // of the line
	fault error  // the reason to reject it

	clause string // precedes values in a request, unless the row before has the same
	values []byte // in the syntax of the request

	time    int64  // in the precision of the database
	table   uint64 // a hash of the name of its child table
	tags    uint64 // a hash of its tags, unless they determine the table
	columns uint64 // a hash of the columns that it writes, if those differ between rows
	content uint64 // a hash that is equal for copies of a line
	group   int32  // in its batch

	notes
	hasTime       bool
	repeated      bool // the zone repeats its time; see clock.go
	disprovesZone bool // it has a value at a time that the zone skips
	omittedNull   bool // values lacks a column that is NULL in the record
}

// notes holds what the summary should mention about some fields.
type notes struct {
	unguarded        int32 // the texts that have lost an apostrophe
	truncated, local bool  // as in timestamp, for any time
	shifted          bool  // likewise
	garbled          bool  // a text has bytes that the encoding lacks
	nullText         bool  // a text is the word NULL without quotes
	trimmed          bool  // a tag has lost spaces
}

func (n *notes) merge(other notes) {
	n.unguarded += other.unguarded
	n.truncated = n.truncated || other.truncated
	n.local = n.local || other.local
	n.shifted = n.shifted || other.shifted
	n.garbled = n.garbled || other.garbled
	n.nullText = n.nullText || other.nullText
	n.trimmed = n.trimmed || other.trimmed
}

func (n *notes) noteTime(ts timestamp) {
	n.merge(notes{truncated: ts.truncated, local: ts.local, shifted: ts.shifted})
}

// setTime sets the timestamp of r.
func (r *row) setTime(ts timestamp) {
	r.time, r.hasTime = ts.ticks, true
	r.noteTime(ts)
}

func contentOf(line string) uint64 { return xxhash.Sum64String(strings.TrimSpace(line)) }

// describeFault returns the fault of r for the terminal.
func (r *row) describeFault() error {
	return fmt.Errorf("line %d: %s", r.line, screen.Printable(r.fault.Error()))
}

// Import stores the lines of j.Path, and prints a summary. It writes the lines that cannot be stored to
// the file o.Rejects, and then returns ErrRejected. It changes nothing if the file is ambiguous, or if most
// of its lines would overwrite each other. o must pass Check. A zero j.Format.Delimiter is detected.
func Import(ctx context.Context, j Job, o Options) (err error) {
	m := &importer{Job: j, Options: o, given: j.Format}
	defer m.summary.keys.close()
	if m.in, err = openInput(ctx, j.Path, o.Rejects, o.Encoding); err != nil {
		return err
	}
	defer m.in.file.Close()

	created, err := m.prepare(ctx)
	if err != nil {
		return err
	}
	if o.DryRun {
		return m.dryRun(ctx)
	}

	m.out, err = j.openOutput(o.Rejects, identity{
		Arguments: m.describeReading(),
		Table:     created,
		Input:     fmt.Sprintf("%d %08x", m.in.size, m.in.crc),
	})
	if err != nil {
		return err
	}
	defer m.out.close()

	err = m.run(ctx)
	if errors.Is(err, errTooManyRejects) {
		return err
	}
	if err != nil {
		return fmt.Errorf("the import is incomplete; the same command resumes it: %w", err)
	}

	fmt.Fprint(j.Log, m.report("Imported"))
	if m.out.Rejected > 0 {
		return fmt.Errorf("%w %s: see %s", ErrRejected, screen.Count(m.out.Rejected, "line"), o.Rejects)
	}
	return nil
}

// target names the table, or the database of line protocol.
func (m *importer) target() string {
	if m.Syntax == LineProtocol {
		return quoteName(m.Table.Database)
	}
	return m.Table.String()
}

// openReader returns a reader after the first lines of the input. It passes them to skipped, unless that is nil.
func (m *importer) openReader(ctx context.Context, lines int64, skipped func(record)) (*reader, error) {
	content, err := m.in.open(ctx)
	if err != nil {
		return nil, err
	}
	r := newReader(content, m.Format.Delimiter, m.Syntax)
	for r.lines < lines && r.offset < m.in.size {
		rec, err := r.skipLine(nil)
		if err != nil || rec.text == "" {
			return nil, cmp.Or(err, io.ErrUnexpectedEOF)
		}
		if skipped != nil {
			skipped(rec)
		}
	}
	return r, nil
}

// readLine appends the rows of the next record.
func (m *importer) readLine(r *reader, rows []row) ([]row, error) {
	rec, err := r.next()
	if err != nil {
		return rows, cmp.Or(m.in.checkUnchanged(), fmt.Errorf("read %s: %w", m.in.name, err))
	}
	if rows, err = m.codec.convert(rec, rows); err != nil {
		return rows, m.refuse(err)
	}
	return rows, nil
}

// checkKeep returns the fault of an expired row. The host would need two requests to reject each.
func (m *importer) checkKeep(r *row) error {
	if m.db.oldest.IsZero() || !m.db.precision.Time(r.time).Before(m.db.oldest) {
		return nil
	}
	return fmt.Errorf("%s is older than KEEP, which starts at %s: raise it with ALTER DATABASE",
		m.formatTime(r.time), m.db.oldest.In(m.times.zone).Format(time.DateTime))
}

func (m *importer) wantsPreview() bool { return m.preview != nil && len(m.preview) < previewRows }

// dryRun prints the first rows and the summary. It cannot predict the lines that only the host rejects.
func (m *importer) dryRun(ctx context.Context) error {
	m.preview = [][]string{}
	if err := m.survey(ctx, allLines, nil); err != nil {
		return err
	}
	s := &m.summary
	if err := s.findConflicts(); err != nil {
		return err
	}

	var page screen.Page
	page.Table(append(m.codec.headings(), m.preview...))
	fmt.Fprintf(m.Log, "%s\n%s", page.String(), m.report("Would import"))
	if err := m.checkCollisions(); err != nil || s.rejected == 0 {
		return err
	}
	return fmt.Errorf("%s would be %w, such as %w", screen.Count(s.rejected, "line"), ErrRejected, s.firstFault)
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
	var next int64 // the line of the next rejected row, unless that has yet to be read
	err = m.survey(ctx, allLines, func(r *row) (rejected bool, err error) {
		for err == nil && next < r.line {
			next, err = parseRejectedLine(rejects)
		}
		rejected = next == r.line
		if rejected {
			next = 0
		}
		return rejected, err
	})
	return cmp.Or(err, m.summary.findConflicts())
}

// parseRejectedLine consumes one record of the rejected lines, which may exceed maxRecordBytes, and
// returns the number at its start. That is 0 for the header, and math.MaxInt64 after the last record.
func parseRejectedLine(in *bufio.Reader) (int64, error) {
	start, _ := in.Peek(len("9223372036854775807")) // ReadByte reports an error
	line, _ := strconv.ParseInt(leadingDigits(string(start), len(start)), 10, 64)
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
