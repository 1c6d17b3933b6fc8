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
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// ErrRejected means that an import has finished, and has stored all lines but the rejected ones.
var ErrRejected = errors.New("rejected")

var errTooManyRejects = fmt.Errorf("the import has stopped, because its rejected lines exceed %d MiB", maxCompressedRejectBytes>>20)

const (
	// A batch ends when it reaches either limit.
	batchRecords = 10_000
	batchBytes   = sql.MaxStatement / 2

	retryTimeout = time.Minute
	retryPause   = 200 * time.Millisecond

	// maxCompressedRejectBytes keeps a small gzip file from filling the disk with rejected lines.
	maxCompressedRejectBytes = 256 << 20

	previewRows = 5
)

// codec converts and sends the records of one Syntax.
type codec interface {
	// skips reports whether a record has no data, like an empty line.
	skips(record) bool
	// convert sets the fields of a row from its record, or returns the reason to reject it.
	convert(*row) error
	// send stores the concatenated values of rows. If the host blames any row, send returns a fault,
	// and the other rows may or may not be stored.
	send(ctx context.Context, values string) (fault, err error)
	// preview formats valid rows as a table with headings.
	preview([]*row) [][]string
	// duplicateAdvice explains what happens to lines with the same table and timestamp.
	duplicateAdvice() string
}

// importer is the state of one call of Import.
type importer struct {
	Job
	Options
	in      *input
	summary summary
	out     *output // the rejected lines; nil in a dry run

	// prepare sets these fields.
	db    database
	times timeReader
	cells cellReader
	codec codec
}

// row is a converted record.
type row struct {
	record
	values  string // in the syntax of the request; empty if the record is invalid
	table   string // its child table, if any
	tags    uint64 // a hash of its tags, unless they determine the table
	time    int64  // in the precision of the database
	hasTime bool
	columns uint64 // a hash of the columns that it writes, if those differ between rows

	truncated, local bool // as in timestamp, for any time in the row
	repeated         bool // the zone repeats its time; see clock.go
	garbled          bool // a text has bytes that the encoding lacks
	nullText         bool // a text is the word NULL without quotes
	omittedNull      bool // values lacks a column that is NULL in the record
}

// setTime sets the timestamp of r.
func (r *row) setTime(ts timestamp) {
	r.time, r.hasTime = ts.ticks, true
	r.noteTime(ts)
}

func (r *row) noteTime(ts timestamp) {
	r.truncated = r.truncated || ts.truncated
	r.local = r.local || ts.local
}

// describeFault returns the fault of r for the terminal.
func (r *row) describeFault() error {
	return fmt.Errorf("line %d: %s", r.line, screen.Printable(r.fault.Error()))
}

// Import stores the lines of j.Path, and prints a summary. It writes the lines that cannot be stored to
// the file o.Rejects, and then returns ErrRejected. It returns another error if most lines have
// overwritten each other. o must pass Check.
func Import(ctx context.Context, j Job, o Options) (err error) {
	m := &importer{Job: j, Options: o}
	m.summary.keys = keySorter{rejects: o.Rejects, runKeys: runKeys}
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
		Arguments: fmt.Sprintf("import %s, %s, %s", m.target(), j.Format, o.describe()),
		Table:     created,
		Input:     fmt.Sprintf("%d %08x", m.in.size, m.in.crc),
	})
	if err != nil {
		return err
	}
	defer m.out.close()

	report, err := m.run(ctx)
	if errors.Is(err, errTooManyRejects) {
		return err
	}
	if err != nil {
		return fmt.Errorf("the import is incomplete; the same command resumes it: %w", err)
	}

	fmt.Fprint(j.Log, report)
	if m.out.Rejected > 0 {
		err = fmt.Errorf("%w %s: see %s", ErrRejected, screen.Count(m.out.Rejected, "line"), o.Rejects)
	}
	return m.verdict(err)
}

// verdict returns the result of a finished import. rejection is nil or wraps ErrRejected, which promises
// that all other lines are stored. It is therefore only printed if most of those were overwritten.
func (m *importer) verdict(rejection error) error {
	collisions := m.summary.checkCollisions()
	if collisions != nil && rejection != nil {
		fmt.Fprintf(m.Log, "Warning: %v\n", rejection)
	}
	return cmp.Or(collisions, rejection)
}

// target names the table, or the database of line protocol.
func (m *importer) target() string {
	if m.Syntax == LineProtocol {
		return quoteName(m.Table.Database)
	}
	return m.Table.String()
}

// openReader returns a reader at the start of the input, after --skip-lines.
func (m *importer) openReader(ctx context.Context) (*reader, error) {
	content, err := m.in.open(ctx)
	if err != nil {
		return nil, err
	}
	r := newReader(content, m.Format, m.Syntax)
	for r.lines < int64(m.SkipLines) && r.offset < m.in.size {
		if rec, err := r.skipLine(nil); err != nil || rec.text == "" {
			return nil, cmp.Or(err, io.ErrUnexpectedEOF)
		}
	}
	return r, nil
}

// openRows returns a reader after the header.
func (m *importer) openRows(ctx context.Context) (*reader, error) {
	r, err := m.openReader(ctx)
	if err == nil && m.Syntax != LineProtocol && m.Header == "" {
		_, err = r.next()
	}
	return r, err
}

// eachRecord calls visit for the records that have data, until it returns false or an error.
func (m *importer) eachRecord(ctx context.Context, visit func(record) (more bool, err error)) error {
	r, err := m.openRows(ctx)
	if err != nil {
		return err
	}
	return r.each(func(rec record) (bool, error) {
		if m.skips(rec) {
			return true, nil
		}
		return visit(rec)
	})
}

func (m *importer) skips(rec record) bool { return rec.fault == nil && m.codec.skips(rec) }

// newRow converts rec. It rejects an expired row itself, because the host would need two requests for each.
func (m *importer) newRow(rec record) *row {
	r := &row{record: rec}
	if r.fault == nil {
		r.fault = m.codec.convert(r)
	}
	if r.fault != nil || m.db.keep == 0 {
		return r
	}
	if oldest := m.db.now.Add(-m.db.keep); m.db.precision.Time(r.time).Before(oldest) {
		r.values = ""
		r.fault = fmt.Errorf("%s is older than KEEP, which starts at %s: raise it with ALTER DATABASE",
			m.formatTime(r.time), oldest.In(m.times.zone).Format(time.DateTime))
	}
	return r
}

// dryRun prints the first rows and the summary. It cannot predict the lines that only the host rejects.
func (m *importer) dryRun(ctx context.Context) error {
	var first []*row
	var firstFault error
	var rejected int64
	err := m.eachRecord(ctx, func(rec record) (bool, error) {
		r := m.newRow(rec)
		if r.fault != nil {
			rejected++
			if rejected == 1 {
				firstFault = r.describeFault()
			}
			return true, nil
		}
		if len(first) < previewRows {
			first = append(first, r)
		}
		return true, m.summary.add(r)
	})
	if err != nil {
		return err
	}

	report, err := m.report("Would import")
	if err != nil {
		return err
	}
	var page screen.Page
	page.Table(m.codec.preview(first))
	fmt.Fprintf(m.Log, "%s\n%s", page.String(), report)
	if rejected > 0 {
		err = fmt.Errorf("%s would be %w, such as %w", screen.Count(rejected, "line"), ErrRejected, firstFault)
	}
	return m.verdict(err)
}

// run stores the batches after the checkpoint, and returns the summary. It sends one batch at a time, so
// that the later of two lines with the same timestamp wins.
func (m *importer) run(ctx context.Context) (report string, err error) {
	r, err := m.openRows(ctx)
	if err != nil {
		return "", err
	}
	if err := m.replay(r); err != nil {
		return "", err
	}

	for r.offset < m.in.size {
		if m.in.compressed && m.out.OutputBytes > maxCompressedRejectBytes {
			return "", fmt.Errorf("%w: see %s; to import the file anyway, decompress it first", errTooManyRejects, m.out.file.Name())
		}
		batch, err := m.readBatch(r)
		if err != nil {
			return "", err
		}
		if err := m.store(ctx, m.sendOrder(batch)); err != nil {
			return "", err
		}
		if m.out.Table == "" { // line protocol has found an empty database
			if m.out.Table, err = m.fetchFirstCreated(ctx); err != nil {
				return "", err
			}
		}
		if err := m.commit(batch, r); err != nil {
			return "", err
		}
	}

	if report, err = m.report("Imported"); err != nil {
		return "", err
	}
	return report, m.out.finish()
}

// replay advances r to the checkpoint, and adds the lines that earlier runs have stored to the summary.
func (m *importer) replay(r *reader) error {
	if m.out.Offset == 0 {
		return nil
	}

	f, err := os.Open(m.out.currentName())
	if err != nil {
		return err
	}
	defer f.Close()

	rejects := bufio.NewReader(f)
	var rejected int64 // the next rejected line
	for r.offset < m.out.Offset {
		rec, err := r.next()
		for err == nil && rejected < rec.line {
			rejected, err = parseRejectedLine(rejects)
		}
		if err != nil {
			return err
		}
		if rec.line == rejected || m.skips(rec) {
			continue
		}
		if row := m.newRow(rec); row.fault == nil {
			if err := m.summary.add(row); err != nil {
				return err
			}
		}
	}
	return nil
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

// readBatch reads and converts the next records.
func (m *importer) readBatch(r *reader) (batch []*row, _ error) {
	for size := 0; size < batchBytes && len(batch) < batchRecords && r.offset < m.in.size; {
		rec, err := r.next()
		if err != nil {
			return nil, cmp.Or(m.in.checkUnchanged(), fmt.Errorf("read %s: %w", m.in.name, err))
		}
		if m.skips(rec) {
			continue
		}
		row := m.newRow(rec)
		batch = append(batch, row)
		size += max(len(row.text), len(row.values))
	}
	return batch, m.in.checkUnchanged()
}

// sendOrder groups the rows of an INSERT by table, because the host looks up a table once for each run
// of its rows. Line protocol keeps its order, in which the first value of a field decides its type.
func (m *importer) sendOrder(batch []*row) []*row {
	if m.Syntax == LineProtocol {
		return batch
	}
	return slices.SortedFunc(slices.Values(batch), func(a, b *row) int {
		return cmp.Or(strings.Compare(a.table, b.table), cmp.Compare(a.line, b.line))
	})
}

// store sends the valid rows. If the host blames a row, store finds it by bisection and sets its fault.
func (m *importer) store(ctx context.Context, rows []*row) error {
	var values strings.Builder
	for _, r := range rows {
		values.WriteString(r.values)
	}
	if values.Len() == 0 {
		return nil
	}
	fault, err := m.codec.send(ctx, values.String())
	if fault == nil {
		return err
	}
	if len(rows) == 1 {
		rows[0].fault = fault
		return nil
	}
	if err := m.store(ctx, rows[:len(rows)/2]); err != nil {
		return err
	}
	return m.store(ctx, rows[len(rows)/2:])
}

// insert runs an idempotent INSERT. The client retries it too, but not if any text in it contains
// the word NOW or TODAY.
func (m *importer) insert(ctx context.Context, statement string) error {
	for start := time.Now(); ; {
		_, err := m.Client.Exec(ctx, statement)
		if !errors.Is(err, client.ErrUnknownOutcome) || time.Since(start) > retryTimeout || loop.Pause(ctx, retryPause) != nil {
			return err
		}
	}
}

// commit records the rejected lines of a stored batch, and moves the checkpoint past it.
func (m *importer) commit(batch []*row, read *reader) error {
	o := m.out
	for _, r := range batch {
		if r.fault == nil {
			o.Rows++
			if err := m.summary.add(r); err != nil {
				return err
			}
			continue
		}
		o.Rejected++
		if o.Rejected == 1 {
			o.pending = m.Format.AppendRecord(o.pending, []Field{{Text: "line"}, {Text: "reason"}, {Text: "text"}})
		}
		o.pending = m.Format.AppendRecord(o.pending, []Field{
			{Text: strconv.FormatInt(r.line, 10)}, {Text: r.fault.Error()}, {Text: strings.TrimRight(r.text, "\r\n")},
		})
	}
	o.Offset, o.Lines = read.offset, read.lines
	o.progress("%d%%: %d lines, %d rejected", 100*o.Offset/m.in.size, o.Rows, o.Rejected)
	return o.commit()
}
