package csvfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
)

// This file reads all files of an import, one after the other.

var errIncomplete = errors.New("another program was still writing this line: import the file again")

// A pass returns the records after the header of each file.
type pass struct {
	*importer
	begun  int          // the number of files
	base   int64        // the size of the files before the current one
	reader *scan.Reader // of the current file; nil before the first
}

// offset returns the number of bytes consumed, in all files.
func (p *pass) offset() int64 {
	if p.reader == nil {
		return 0
	}
	return p.base + p.reader.Offset
}

// next returns the next record, or io.EOF.
func (p *pass) next(ctx context.Context) (rec scan.Record, err error) {
	for p.reader == nil || p.reader.Offset >= p.in.files[p.begun-1].size {
		if p.begun == len(p.in.files) {
			return rec, io.EOF
		}
		p.base = p.offset()
		if p.reader, err = p.codec.open(ctx, p.begun); err != nil {
			return rec, fmt.Errorf("read %s: %w", p.in.files[p.begun].Name, err)
		}
		p.begun++
	}

	f := p.in.files[p.begun-1]
	if rec, err = p.reader.Next(); errors.Is(err, io.EOF) {
		err = errChanged
	}
	if err != nil {
		return rec, fmt.Errorf("read %s: %w", f.Name, err)
	}
	if p.reader.Offset == f.size && f.endsMidLine && f.hasGrown != nil && f.hasGrown() {
		rec.Fault = errIncomplete
	}
	return rec, nil
}

// readLine appends the rows of the next record, if there is one.
func (p *pass) readLine(ctx context.Context, rows []row) ([]row, error) {
	rec, err := p.next(ctx)
	if errors.Is(err, io.EOF) { // the last file has only a header
		return rows, nil
	}
	if err != nil {
		return rows, err
	}
	if rows, err = p.codec.convert(rec, rows); err != nil {
		return rows, p.refuse(err)
	}
	return rows, nil
}

// eachRecord calls visit for each record, until that returns false.
func (m *importer) eachRecord(ctx context.Context, visit func(scan.Record) bool) error {
	for p := (pass{importer: m}); ; {
		rec, err := p.next(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil || !visit(rec) {
			return err
		}
	}
}

// eachRow calls visit for the rows of up to limit records.
func (m *importer) eachRow(ctx context.Context, limit int64, visit func(*row) error) (err error) {
	var rows []row
	for p := (pass{importer: m}); limit > 0 && p.offset() < m.in.size; limit-- {
		if rows, err = p.readLine(ctx, rows[:0]); err != nil {
			return err
		}
		for i := range rows {
			if err := visit(&rows[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// openReader returns a reader after the first lines of a file. It passes them to skipped, unless that is nil.
func (m *importer) openReader(ctx context.Context, file int, lines int64, skipped func(scan.Record)) (*scan.Reader, error) {
	f := m.in.files[file]
	content, err := f.open(ctx)
	if err != nil {
		return nil, err
	}
	r := scan.NewReader(content, m.Format.Delimiter, m.Syntax)
	if len(m.in.files) > 1 {
		r.File = &f.File
	}
	for r.Lines < lines && r.Offset < f.size {
		rec, err := r.SkipLine(nil)
		if err != nil || rec.Text == "" {
			return nil, cmp.Or(err, io.ErrUnexpectedEOF)
		}
		if skipped != nil {
			skipped(rec)
		}
	}
	return r, nil
}
