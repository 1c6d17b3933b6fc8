package workbook

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/xuri/excelize/v2"

	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

const sheet = "Sheet1"

func convert(t testing.TB, book *excelize.File, format csvformat.Format) (string, error) {
	saved, err := book.WriteToBuffer()
	vtest.Must(t, err)
	return convertBytes(t, saved.Bytes(), format)
}

func convertBytes(t testing.TB, saved []byte, format csvformat.Format) (string, error) {
	b, err := Open(bytes.NewReader(saved), int64(len(saved)))
	if err != nil {
		return "", err
	}
	defer b.Close()
	sheets, err := b.Choose(nil)
	if err != nil {
		return "", err
	}
	content, err := b.CSV(t.Context(), sheets[0], format)
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(content)
	return string(text), err
}

func TestCells(t *testing.T) {
	type stored string // a number with all its digits, which SetCellValue would round
	const morning = 46095 + 8.0/24
	for _, c := range []struct {
		value    any
		format   any // built in, or a code
		date1904 bool
		want     string
	}{
		{stored("0.30000000000000004"), 0, false, "0.30000000000000004"},
		{1234.5678, `#,##0.0 "kWh"`, false, "1234.5678"},
		{1.5, `0.0\ "days"`, false, "1.5"},
		{0.45, 9, false, "0.45"},
		{"1.100", 0, false, "1.100"},
		{12.5, "0.0 m/h", false, "12.5"},
		{true, 0, false, "true"},
		{"007", 14, false, "007"},
		{"46095", 14, false, "46095"},
		{"date", 0, false, "date"},
		{" p1", 0, false, " p1"},
		{"'=1", 0, false, "''=1"},
		{"a,\"b", 0, false, `"a,""b"`},
		{46095, 14, false, "2026-03-14"},
		{46095, 22, false, "2026-03-14 00:00:00"},
		{morning, 14, false, "2026-03-14 08:00:00"},
		{morning - 1462, "dd.mm.yy hh:mm", true, "2026-03-14 08:00:00"},
		{morning + 0.25/86400, "[$-407]d/m/yy", false, "2026-03-14 08:00:00.25"},
		{morning - 1e-10, 22, false, "2026-03-14 08:00:00"},
		{8.0 / 24, 20, true, "08:00:00"},
		{1, 20, false, "24:00:00"},
		{416.5, "[h]:mm", false, "9996:00:00"},
		{-1, 14, false, "-1"},
	} {
		book := excelize.NewFile()
		style := &excelize.Style{}
		if code, isCustom := c.format.(string); isCustom {
			style.CustomNumFmt = &code
		} else {
			style.NumFmt = c.format.(int)
		}
		id, err := book.NewStyle(style)
		vtest.Must(t, errors.Join(err, book.SetWorkbookProps(&excelize.WorkbookPropsOptions{Date1904: &c.date1904}),
			book.SetCellValue(sheet, "A1", c.value), book.SetCellStyle(sheet, "A1", "A1", id)))
		if number, ok := c.value.(stored); ok {
			vtest.Must(t, book.SetCellDefault(sheet, "A1", string(number)))
		}
		if got, err := convert(t, book, csvformat.Format{}); got != c.want+"\n" {
			t.Errorf("%+v: got %q and %v", c, got, err)
		}
	}
}

func TestRowsKeepTheirNumbers(t *testing.T) {
	book := excelize.NewFile()
	vtest.Must(t, errors.Join(book.SetCellValue(sheet, "A2", 1.5), book.SetCellValue(sheet, "C4", "x")))
	if got, err := convert(t, book, csvformat.Format{Delimiter: ';', DecimalComma: true}); got != ";;\n1,5;;\n;;\n;;x\n" {
		t.Errorf("got %q and %v", got, err)
	}
}

func TestLargeWorkbookIsRefused(t *testing.T) {
	var saved bytes.Buffer
	archive := zip.NewWriter(&saved)
	_, err := archive.CreateRaw(&zip.FileHeader{Name: "xl/workbook.xml", UncompressedSize64: MaxBytes + 1})
	vtest.Must(t, errors.Join(err, archive.Close()))
	if _, err := convertBytes(t, saved.Bytes(), csvformat.Format{}); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v", err)
	}

	sparse := excelize.NewFile()
	vtest.Must(t, errors.Join(sparse.SetCellValue(sheet, "XFD1", 1), sparse.SetCellValue(sheet, "A20000", 1)))
	if _, err := convert(t, sparse, csvformat.Format{}); !strings.Contains(fmt.Sprint(err), "20000 rows and 16384 columns") {
		t.Errorf("two distant cells: got %v", err)
	}
}

// No sheet and no number format makes the conversion panic.
func FuzzSheet(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 200
	f.Add(`<row r="1"><c r="A1" s="1"><v>46095.5</v></c><c t="s"><v>0</v></c><c t="d" s="1"><v>2026-03-14T08:00:00Z</v></c></row>`, "[h]:mm")
	f.Fuzz(func(t *testing.T, rows, code string) {
		if text, err := convertXML(t, "<sheetData>"+rows+"</sheetData>", code); err == nil && !strings.HasSuffix(text, "\n") {
			t.Errorf("got %q", text)
		}
	})
}

// convertXML converts a sheet with the given content. Style 1 has the number format code, and there is one shared text.
func convertXML(t *testing.T, content, code string) (string, error) {
	book := excelize.NewFile()
	if _, err := book.NewStyle(&excelize.Style{CustomNumFmt: &code}); err != nil {
		return "", err
	}
	vtest.Must(t, book.SetCellValue(sheet, "A1", "text"))
	saved, err := book.WriteToBuffer()
	vtest.Must(t, err)
	original, err := zip.NewReader(bytes.NewReader(saved.Bytes()), int64(saved.Len()))
	vtest.Must(t, err)

	var changed bytes.Buffer
	archive := zip.NewWriter(&changed)
	for _, member := range original.File {
		if !strings.HasSuffix(member.Name, "sheet1.xml") {
			vtest.Must(t, archive.Copy(member))
			continue
		}
		w, err := archive.Create(member.Name)
		vtest.Must(t, err)
		_, err = io.WriteString(w, "<worksheet>"+content+"</worksheet>")
		vtest.Must(t, err)
	}
	vtest.Must(t, archive.Close())
	return convertBytes(t, changed.Bytes(), csvformat.Format{})
}

func TestShapeOfSheet(t *testing.T) {
	const name, one = `<c t="s"><v>0</v></c>`, `<c><v>1</v></c>`
	data := func(rows ...string) string {
		return "<sheetData><row>" + strings.Join(rows, "</row><row>") + "</row></sheetData>"
	}
	for content, want := range map[string]string{
		data(name+one+one, `<c r="C2"><v>2</v></c>`) + `<mergeCell ref="A1:A2"/><mergeCell ref="B1:B2"/>`: "text,1,1\ntext,,2\n",
		data(`<c s="1"><v>46095</v></c><c s="1"><v>0.5</v></c>`):                                          "2026-03-14,12:00:00\n",
		data(one + `<c><f>A1*2</f><v>2</v></c><c t="str"><f>""</f><v></v></c>`):                           "1,2,\n",
		data(one + `<c r="B1"><f>A1*2</f><v/></c>`):                                                       "B1 has no saved result",
		data(one, `<c t="s"><v>7</v></c>`):                                                                "is damaged",
		data(one, one)[:50]:                                                                               "is damaged",
		`<sheetData><row r="2">` + one + `</row><row r="1">` + one + `</row></sheetData>`:                 "is damaged",
	} {
		if got, err := convertXML(t, content, "yyyy-mm-dd hh:mm"); !strings.Contains(fmt.Sprint(got, err), want) {
			t.Errorf("%s: got %q and %v, want %q", content, got, err, want)
		}
	}
}
