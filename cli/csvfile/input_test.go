package csvfile

import (
	"archive/zip"
	"bytes"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/xuri/excelize/v2"

	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// zipped returns an archive of names and contents.
func zipped(t *testing.T, members ...string) string {
	var b bytes.Buffer
	archive := zip.NewWriter(&b)
	for member := range slices.Chunk(members, 2) {
		w, err := archive.CreateHeader(&zip.FileHeader{Name: member[0]})
		vtest.Must(t, err)
		_, err = io.WriteString(w, member[1])
		vtest.Must(t, err)
	}
	vtest.Must(t, archive.Close())
	return b.String()
}

// saveSheets returns a workbook in which each sheet has one of the values.
func saveSheets(t *testing.T, values ...any) string {
	book := excelize.NewFile()
	for i, value := range values {
		sheet := time.Month(i + 1).String()
		_, err := book.NewSheet(sheet)
		vtest.Must(t, errors.Join(err, book.SetSheetRow(sheet, "B2", &[]any{"Time", "v", "note"}),
			book.SetSheetRow(sheet, "B3", &[]any{time.Date(2026, time.Month(i+1), 3, 8, 0, 0, 0, time.UTC), value})))
	}
	b, err := book.WriteToBuffer()
	vtest.Must(t, err)
	return b.String()
}

func TestArchivesAndWorkbooks(t *testing.T) {
	days := files("ts,v\n@08:00,1\n", "ts,v\n@09:00,2\n")
	archive := zipped(t, "b.CSV", days[1], "dir/", "", "__MACOSX/._a.csv", "\x00", "README.pdf", "%PDF", "a.csv.gz", string(compress(days[0], 1)))
	checkGuesses(t, []guessCase{
		{[]string{archive}, Options{}, "ok: Would import 2 rows"},
		{[]string{zipped(t, "a.txt", days[0], "b.dat", days[1])}, Options{}, "ok: Would import 2 rows"},
		{[]string{zipped(t, "a.csv", days[0], "b.xlsx", saveSheets(t, 1))}, Options{}, "b.xlsx: the other files have their time"},
		{[]string{zipped(t, "b.xlsx", saveSheets(t, 1))}, Options{}, "ok: 2026-01-03T08:00:00Z"},
		{[]string{zipped(t, "a.zip", archive)}, Options{}, "unpack it first"},
		{[]string{zipped(t, "dir/", "")}, Options{}, "has no files"},
		{[]string{archive[:len(archive)-9]}, Options{}, "truncated or damaged"},
		{[]string{strings.Replace(archive, "09:00", "09:01", 1)}, Options{}, "checksum"},
		{[]string{zipped(t, "mimetype", "application/vnd.oasis.opendocument.spreadsheet")}, Options{}, "save it as .xlsx"},
		{[]string{xlsMagic + "\xa1\xb1"}, Options{}, "save it as .xlsx"},

		{[]string{saveSheets(t, 1.315)}, Options{}, "ok: (ts TIMESTAMP, v DOUBLE)"},
		{[]string{saveSheets(t, 1, 2)}, Options{}, `the sheets ["January" "February"]: choose one with --sheet`},
		{[]string{saveSheets(t, 1, 2)}, Options{Sheets: []string{"february"}}, "ok: 2026-02-03T08:00:00Z 2 "},
		{[]string{saveSheets(t, 1, "5 bar")}, Options{Sheets: []string{"January", "February"}}, `f/February has "5 bar"`},
		{[]string{saveSheets(t, 1.315, "1.200,5")}, Options{Sheets: []string{"January", "February"}}, "use --decimal-comma"},
		{[]string{saveSheets(t, 1)}, Options{Sheets: []string{"May"}}, `no sheet "May"`},
		{days, Options{Sheets: []string{"May"}}, "--sheet needs a workbook"},
	})
}

// A logger may append to its file. Any other change stops the import before it reads a line that it has not checked.
func TestFileChangesDuringImport(t *testing.T) {
	const checked = "ts,v\n2026-03-01,1\n2026-03-02,2"
	for _, c := range []struct {
		before, after string
		lines         int64
		fault, err    error
	}{
		{checked + "\n", checked + "\n2026-03-03,3\n", 2, nil, nil},
		{checked, checked + "5\n", 1, errIncomplete, nil},
		{checked, strings.Replace(checked, ",1", ",7", 1), 0, nil, errChanged},
		{checked, checked[:9], 0, nil, errChanged},
	} {
		m, err := newTestImporter(t, []byte(c.before), Options{Create: true, DryRun: true})
		vtest.Must(t, err)
		vtest.Must(t, newCSVCodec(m).createTable(t.Context()))
		vtest.Must(t, os.WriteFile(m.Paths[0], []byte(c.after), 0o600))

		var fault error
		err = m.survey(t.Context(), allLines, func(r *row) (bool, error) {
			fault = r.fault
			return fault != nil, nil
		})
		if !errors.Is(err, c.err) || !errors.Is(fault, c.fault) || m.summary.lines != c.lines {
			t.Errorf("%q: got %d lines, %v and %v", c.after, m.summary.lines, fault, err)
		}
	}
}
