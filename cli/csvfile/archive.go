package csvfile

import (
	"archive/zip"
	"context"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/workbook"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
)

// This file finds the texts in a ZIP archive. A workbook is such an archive too. No member is written to a file with a name.

// tableName matches the members that are read, if the archive has any such.
var tableName = regexp.MustCompile(`(?i)\.(xlsx|(csv|tsv|lp)(\.gz)?)$`)

// addArchive adds the members of an archive in the order of their names, or the sheets of a workbook.
func (in *input) addArchive(ctx context.Context, name string, s *snapshot, sheets sheetOptions) error {
	archive, err := zip.NewReader(s.file, s.size)
	if err != nil {
		return fmt.Errorf("read %s: the archive is truncated or damaged (%w): copy the file again", name, err)
	}
	marksDocument := func(f *zip.File) bool { return f.Name == "[Content_Types].xml" || f.Name == "mimetype" }
	if slices.ContainsFunc(archive.File, marksDocument) {
		return in.addWorkbook(ctx, name, s, sheets)
	}

	members := slices.DeleteFunc(slices.Clone(archive.File), func(f *zip.File) bool {
		return !f.Mode().IsRegular() || strings.HasPrefix(path.Base(f.Name), ".") // macOS adds ._NAME for each file
	})
	if len(members) == 0 {
		return fmt.Errorf("read %s: the archive has no files", name)
	}
	slices.SortStableFunc(members, func(a, b *zip.File) int { return strings.Compare(a.Name, b.Name) })
	hasTables := slices.ContainsFunc(members, func(f *zip.File) bool { return tableName.MatchString(f.Name) })

	in.compressed = true
	for _, member := range members {
		if hasTables && !tableName.MatchString(member.Name) {
			in.skipped = append(in.skipped, screen.Printable(member.Name))
		} else if err := in.addMember(ctx, name+"/"+screen.Printable(member.Name), member, sheets); err != nil {
			return err
		}
	}
	return nil
}

func (in *input) addMember(ctx context.Context, name string, member *zip.File, sheets sheetOptions) error {
	const encrypted = 1
	if member.Flags&encrypted != 0 {
		return fmt.Errorf("read %s: the archive has a password: unpack it first", name)
	}
	open := func() (io.Reader, error) { return member.Open() } // the reader holds nothing but memory
	if !strings.EqualFold(path.Ext(member.Name), ".xlsx") {
		return in.add(ctx, &inputFile{Name: name, raw: open, encoding: in.encoding})
	}

	if member.UncompressedSize64 > workbook.MaxBytes {
		return fmt.Errorf("read %s: %w", name, workbook.ErrTooLarge)
	}
	content, err := open()
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	s, err := in.spoolSnapshot(cancellable{ctx, content})
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	return in.addWorkbook(ctx, name, s, sheets)
}

func (in *input) spoolSnapshot(r io.Reader) (*snapshot, error) {
	f, err := in.spool(r)
	if err != nil {
		return nil, err
	}
	return newSnapshot(f)
}

// sheetOptions says how workbooks are read.
type sheetOptions struct {
	names  []string       // the values of --sheet
	format convert.Format // as the flags give it
}

// addWorkbook adds the chosen sheets of a workbook as CSV.
func (in *input) addWorkbook(ctx context.Context, name string, s *snapshot, o sheetOptions) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("read %s: %w", name, err)
		}
	}()
	book, err := workbook.Open(s.file, s.size)
	if err != nil {
		return err
	}
	defer book.Close()
	sheets, err := book.Choose(o.names)
	if err != nil {
		return err
	}

	in.hasWorkbook = true
	for _, sheet := range sheets {
		content, err := book.CSV(ctx, sheet, csvformat.Format(o.format))
		if err != nil {
			return err
		}
		text, err := in.spoolSnapshot(content)
		if err != nil {
			return err
		}
		f := &inputFile{Name: name, raw: text.reader}
		if len(sheets) > 1 {
			f.Name += "/" + sheet
		}
		if err := in.add(ctx, f); err != nil {
			return err
		}
	}
	return nil
}
