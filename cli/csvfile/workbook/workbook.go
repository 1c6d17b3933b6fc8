// Package workbook converts a sheet of an Excel workbook (.xlsx) to CSV, so that import checks it like any other file.
//
// A cell gives its value, not the text that its format shows: a number has all its digits and no unit, and a date is in
// ISO 8601. A formula gives its last saved result.
package workbook

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/xuri/excelize/v2"

	"github.com/tarbitrator/tarbitrator/internal/csvformat"
)

// MaxBytes limits an unpacked workbook, and the CSV of a sheet. Both are held in memory.
const MaxBytes = 256 << 20

// ErrTooLarge means that a workbook exceeds MaxBytes.
var ErrTooLarge = fmt.Errorf("the workbook has over %d MiB when it is unpacked: save the sheet as CSV UTF-8", MaxBytes>>20)

var errFormat = errors.New("the file is no workbook in the format .xlsx: save it as .xlsx, or as CSV UTF-8")

// A Book is an open workbook. It is not safe for concurrent use, and must be closed.
type Book struct {
	file     *excelize.File
	date1904 bool
	kinds    map[int]kind // of the numbers with each style
}

// Open reads a workbook of the given size.
func Open(r io.ReaderAt, size int64) (*Book, error) {
	if err := verify(r, size); err != nil {
		return nil, err
	}
	limits := excelize.Options{UnzipSizeLimit: MaxBytes, UnzipXMLSizeLimit: MaxBytes}
	file, err := excelize.OpenReader(io.NewSectionReader(r, 0, size), limits)
	if err != nil {
		return nil, fmt.Errorf("%w (%w)", errFormat, err)
	}

	b := &Book{file: file, kinds: map[int]kind{}}
	properties, err := file.GetWorkbookProps()
	if err != nil {
		b.Close()
		return nil, fmt.Errorf("%w (%w)", errFormat, err)
	}
	b.date1904 = properties.Date1904 != nil && *properties.Date1904
	return b, nil
}

// verify checks the size, the checksums and the kind of a workbook.
func verify(r io.ReaderAt, size int64) error {
	archive, err := zip.NewReader(r, size)
	if err != nil {
		return fmt.Errorf("%w (%w)", errFormat, err)
	}
	var unpacked uint64
	for _, f := range archive.File {
		unpacked += min(f.UncompressedSize64, MaxBytes+1)
	}
	if unpacked > MaxBytes || size > MaxBytes {
		return ErrTooLarge
	}
	if !slices.ContainsFunc(archive.File, func(f *zip.File) bool { return strings.HasSuffix(f.Name, "workbook.xml") }) {
		return errFormat
	}

	for _, f := range archive.File {
		content, err := f.Open()
		if err == nil {
			_, err = io.Copy(io.Discard, content)
			err = cmp.Or(err, content.Close())
		}
		if err != nil {
			return fmt.Errorf("the workbook is damaged (%w): copy the file again", err)
		}
	}
	return nil
}

// Close releases the memory of b.
func (b *Book) Close() {
	_ = b.file.Close() // it only removes temporary files, and the limits of Open allow none
}

// Choose returns the names of the wanted sheets, in the case that they have in the workbook. Without a wish, it returns
// the only visible sheet that has a cell.
func (b *Book) Choose(wanted []string) (sheets []string, _ error) {
	all := b.file.GetSheetList()
	for _, name := range wanted {
		i := slices.IndexFunc(all, func(sheet string) bool { return strings.EqualFold(sheet, name) })
		if i < 0 {
			return nil, fmt.Errorf("--sheet: the workbook has no sheet %q, only %.64q", name, all)
		}
		sheets = append(sheets, all[i])
	}
	if len(wanted) > 0 {
		return sheets, nil
	}

	for _, sheet := range all {
		isVisible, err := b.file.GetSheetVisible(sheet)
		hasCell := false
		if err == nil && isVisible {
			err = b.eachRow(sheet, func(values []string) bool {
				hasCell = len(values) > 0
				return !hasCell
			})
		}
		if err != nil {
			return nil, err
		}
		if hasCell {
			sheets = append(sheets, sheet)
		}
	}
	switch len(sheets) {
	case 0:
		return nil, errors.New("the workbook has no visible sheet with a cell")
	case 1:
		return sheets, nil
	}
	return nil, fmt.Errorf("the workbook has the sheets %.64q: choose one with --sheet NAME, or repeat that flag for several", sheets)
}

// eachRow calls visit with the stored values of each row of a sheet, until it returns false.
func (b *Book) eachRow(sheet string, visit func(values []string) bool) (err error) {
	rows, err := b.file.Rows(sheet)
	if err != nil {
		return fmt.Errorf("sheet %q: %w", sheet, err)
	}
	defer func() { err = cmp.Or(err, rows.Close()) }()

	for rows.Next() {
		values, err := rows.Columns(excelize.Options{RawCellValue: true})
		if err != nil {
			return fmt.Errorf("sheet %q: %w", sheet, err)
		}
		if !visit(values) {
			break
		}
	}
	return nil
}

// CSV returns a sheet as CSV, with one record for each row. A zero format.Delimiter means a comma.
func (b *Book) CSV(ctx context.Context, sheet string, format csvformat.Format) (io.Reader, error) {
	// This loads the shared texts, which readShape checks.
	if err := b.eachRow(sheet, func(values []string) bool { return len(values) == 0 }); err != nil {
		return nil, err
	}
	shape, err := b.readShape(ctx, sheet)
	if err != nil {
		return nil, fmt.Errorf("sheet %q: %w", sheet, err)
	}

	type row struct{ end, cells int }
	var rows []row
	format.Delimiter = cmp.Or(format.Delimiter, ',')
	w := &csvformat.Writer{Format: format}
	width := 1
	err = b.eachRow(sheet, func(values []string) bool {
		cells := shape.cellsOf(len(rows)+1, values)
		b.writeRow(w, cells)
		rows = append(rows, row{len(w.Bytes), max(len(cells), 1)})
		width = max(width, len(cells))
		return len(w.Bytes) <= MaxBytes && ctx.Err() == nil
	})
	if err == nil && len(w.Bytes) > MaxBytes {
		err = ErrTooLarge
	}
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return nil, err
	}

	// A row ends with its last value, but all records of CSV have the same width.
	var text bytes.Buffer
	padding, start := strings.Repeat(string(format.Delimiter), width)+"\n", 0
	for _, r := range rows {
		text.Write(w.Bytes[start : r.end-1])
		text.WriteString(padding[r.cells:])
		start = r.end
	}
	return &text, nil
}
