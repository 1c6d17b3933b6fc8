package csvfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// ErrRejected means that an import has finished, and has stored all lines but the rejected ones.
var ErrRejected = errors.New("rejected")

const (
	// A batch ends when it reaches either limit.
	batchRecords = 10_000
	batchBytes   = sql.MaxStatement / 2

	retryTimeout = time.Minute
	retryPause   = 200 * time.Millisecond
)

// lineFaults lists the error codes that blame a row. Any other error stops the import.
var lineFaults = []sql.Code{
	errcode.Value, errcode.ValueTooLong, errcode.TooLong,
	errcode.Timestamp,    // the timestamp is older than KEEP, or too far in the future
	errcode.OtherStable,  // tbname is a table that does not belong to the super table
	errcode.StableExists, // tbname is a super table
}

// importer is the state of one call of Import.
type importer struct {
	Job
	zone    *time.Location
	file    *os.File
	opened  os.FileInfo // of file, at the start
	reader  *reader
	columns []sql.Column // in the order of the header
	key     string       // the name of the timestamp column
	prefix  string       // an INSERT up to its rows
	out     *output      // the rejected lines
}

// row is a record with its values in SQL syntax. They are empty if the record is invalid.
type row struct {
	record
	values string
	table  string // its tbname, if any
}

// Import inserts the lines of j.Path into an existing table. Times without an offset are in zone. It
// writes the lines that cannot be stored to the file rejects, and then returns ErrRejected.
func Import(ctx context.Context, j Job, zone *time.Location, rejects string) (err error) {
	m := &importer{Job: j, zone: zone}
	if err := m.openInput(rejects); err != nil {
		return err
	}
	defer m.file.Close()
	s, err := j.fetchSchema(ctx)
	if err != nil {
		return err
	}
	if err := m.readHeader(s); err != nil {
		return fmt.Errorf("read the header of %s: %w", j.Path, err)
	}
	sum, err := checksum(j.Path, m.opened.Size())
	if err != nil {
		return err
	}
	m.out, err = j.openOutput(rejects, identity{
		Arguments: fmt.Sprintf("import %s, %s, time zone %s", j.Table, j.Format, zone),
		Table:     s.created,
		Input:     fmt.Sprintf("%d %08x", m.opened.Size(), sum),
	})
	if err != nil {
		return err
	}
	defer m.out.close()
	if err := m.run(ctx); err != nil {
		return fmt.Errorf("the import is incomplete; the same command resumes it: %w", err)
	}
	fmt.Fprintf(j.Log, "Imported %s into %s.\n", screen.Count(m.out.Rows, "row"), j.Table)
	if m.out.Rejected > 0 {
		return fmt.Errorf("%w %s: see %s", ErrRejected, screen.Count(m.out.Rejected, "line"), rejects)
	}
	return nil
}

func (m *importer) openInput(rejects string) (err error) {
	if m.opened, err = os.Stat(m.Path); err != nil {
		return err
	}
	switch other, _ := os.Stat(rejects); { // openOutput reports an error
	case !m.opened.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file", m.Path)
	case strings.HasSuffix(m.Path, partialSuffix):
		return fmt.Errorf("%s is an incomplete export: run tnode export again to finish it", m.Path)
	case os.SameFile(m.opened, other):
		return errors.New("--rejects names the file to import")
	}
	m.file, err = os.Open(m.Path)
	return err
}

// readHeader matches the first record with the columns of s.
func (m *importer) readHeader(s schema) error {
	m.reader = newReader(m.file, m.Format)
	header, err := m.reader.next()
	switch {
	case errors.Is(err, io.EOF):
		return errors.New("the file is empty")
	case !utf8.ValidString(header.text):
		return errors.New("the file is not in UTF-8: save it as CSV UTF-8, or convert it with iconv")
	case err != nil || header.fault != nil:
		return errors.Join(err, header.fault)
	}
	var names []string
	for _, f := range header.fields {
		i := findColumn(s.columns, f.Text)
		if i < 0 {
			return fmt.Errorf("%s has no column %.80q: check --delimiter, and that the first line names the columns", m.Table, f.Text)
		}
		if slices.Contains(m.columns, s.columns[i]) {
			return fmt.Errorf("column %q appears twice", f.Text)
		}
		m.columns, names = append(m.columns, s.columns[i]), append(names, quoteName(s.columns[i].Name))
	}
	for _, required := range s.columns[:s.key+1] {
		if !slices.Contains(m.columns, required) {
			return fmt.Errorf("column %q is missing", required.Name)
		}
	}
	m.key = s.columns[s.key].Name
	m.prefix = fmt.Sprintf("INSERT INTO %s (%s) VALUES ", m.Table, strings.Join(names, ","))
	return nil
}

// findColumn returns the index of a column, or -1. It ignores case and outer spaces if no name
// matches exactly.
func findColumn(columns []sql.Column, name string) int {
	if i := slices.IndexFunc(columns, func(c sql.Column) bool { return c.Name == name }); i >= 0 {
		return i
	}
	return slices.IndexFunc(columns, func(c sql.Column) bool { return strings.EqualFold(c.Name, strings.TrimSpace(name)) })
}

// run stores the batches after the checkpoint. It sends one at a time, so that the later of two
// lines with the same timestamp wins.
func (m *importer) run(ctx context.Context) error {
	if o := m.out; o.Offset > 0 {
		m.reader = newReader(io.NewSectionReader(m.file, o.Offset, m.opened.Size()-o.Offset), m.Format)
		m.reader.offset, m.reader.lines = o.Offset, o.Lines
	}
	for m.reader.offset < m.opened.Size() {
		batch, err := m.readBatch()
		if err != nil {
			return err
		}
		// The host looks up a table once for each run of its rows.
		byTable := slices.SortedFunc(slices.Values(batch), func(a, b *row) int {
			return cmp.Or(strings.Compare(a.table, b.table), cmp.Compare(a.line, b.line))
		})
		if err := m.store(ctx, byTable); err != nil {
			return err
		}
		if err := m.commit(batch); err != nil {
			return err
		}
	}
	return m.out.finish()
}

// readBatch reads and converts the next records. It skips those without any value.
func (m *importer) readBatch() (batch []*row, _ error) {
	for size := 0; size < batchBytes && len(batch) < batchRecords && m.reader.offset < m.opened.Size(); {
		rec, err := m.reader.next()
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", m.Path, err)
		}
		r := &row{record: rec}
		if r.fault == nil {
			if !slices.ContainsFunc(r.fields, func(f Field) bool { return !f.Null }) {
				continue
			}
			r.fault = m.convert(r)
		}
		batch, size = append(batch, r), size+max(len(r.text), len(r.values))
	}
	now, err := m.file.Stat()
	if err == nil && (now.Size() != m.opened.Size() || !now.ModTime().Equal(m.opened.ModTime())) {
		err = fmt.Errorf("%s was modified while it was being read", m.Path)
	}
	return batch, err
}

// convert sets the values and the table of r from its fields.
func (m *importer) convert(r *row) (err error) {
	if len(r.fields) != len(m.columns) {
		return fmt.Errorf("found %s, expected %d", screen.Count(len(r.fields), "field"), len(m.columns))
	}
	literals := make([]string, len(r.fields))
	for i, c := range m.columns {
		switch literals[i], err = m.Format.literal(r.fields[i], c, m.zone); {
		case err != nil:
			return fmt.Errorf("%s: %w", c.Name, err)
		case c.Name == m.key && literals[i] == null:
			return fmt.Errorf("%s: the timestamp is missing", c.Name)
		case c.Name == tbname:
			r.table = r.fields[i].Text
		}
	}
	r.values = "(" + strings.Join(literals, ",") + ")"
	return nil
}

// store inserts the valid rows. If the host blames a row, store finds it by bisection and sets its fault.
func (m *importer) store(ctx context.Context, rows []*row) error {
	var values strings.Builder
	for _, r := range rows {
		values.WriteString(r.values)
	}
	if values.Len() == 0 {
		return nil
	}
	err := m.insert(ctx, m.prefix+values.String())
	refused, ok := errors.AsType[*client.Error](err)
	if !ok || !slices.Contains(lineFaults, sql.Code(refused.Code)) {
		return err
	}
	if len(rows) == 1 {
		rows[0].fault = refused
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
func (m *importer) commit(batch []*row) error {
	o := m.out
	for _, r := range batch {
		if r.fault == nil {
			o.Rows++
			continue
		}
		if o.Rejected++; o.Rejected == 1 {
			o.pending = m.Format.AppendRecord(o.pending, []Field{{Text: "line"}, {Text: "reason"}, {Text: "text"}})
		}
		o.pending = m.Format.AppendRecord(o.pending, []Field{
			{Text: strconv.FormatInt(r.line, 10)}, {Text: r.fault.Error()}, {Text: strings.TrimRight(r.text, "\r\n")},
		})
	}
	o.Offset, o.Lines = m.reader.offset, m.reader.lines
	o.progress("%d%%: %d rows, %d rejected", 100*o.Offset/m.opened.Size(), o.Rows, o.Rejected)
	return o.commit()
}
