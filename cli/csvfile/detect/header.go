package detect

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file describes the fields of the files of an import.

// Header describes the fields of a file. All its integers are indexes of fields.
type Header struct {
	Texts []string // as in the file, without outer spaces
	Names []string // distinct names that SQL can spell
	Time  []int    // joined by spaces, these fields are the time of a row
	Kept  []int    // all other fields that are not skipped

	Width      int // the number of fields in the file
	named      int // the same without the empty ones at the end
	isName     map[string]bool
	hasNumbers bool // in the first row

	RenameFlags string     // those that replace the header, for advice
	Zone        StatedZone // of the time
}

// NewHeader checks the header of l. It keeps all fields.
func NewHeader(l Layout, o Flags, cells *convert.CellReader) (h Header, err error) {
	rec := l.Header
	switch {
	case !utf8.ValidString(rec.Text) || strings.Contains(rec.Text, "\x00"):
		return h, errors.New("the file is not in UTF-8: " + scan.EncodingAdvice)
	case rec.Fault != nil:
		return h, rec.Fault
	}

	h.Width, h.named, h.isName = len(rec.Fields), scan.UsedWidth(rec.Fields), map[string]bool{}
	h.hasNumbers = slices.ContainsFunc(l.sample, hasNumber)
	h.RenameFlags = fmt.Sprint("--header and --skip-lines ", max(rec.Line.Number, int64(o.SkipLines)))
	taken := map[string]bool{}
	for i, f := range rec.Fields {
		h.Texts = append(h.Texts, cells.HeaderText(f))
		h.Names = append(h.Names, FreeName(SpelledName(h.Texts[i], i), taken))
		taken[h.Names[i]], h.isName[h.Texts[i]] = true, true
	}
	for i := range h.Texts {
		h.Kept = append(h.Kept, i)
	}
	return h, nil
}

// applyFlags applies --skip-columns and --time-column.
func (h *Header) applyFlags(o Flags) error {
	skipped, err := h.Find("--skip-columns", o.SkipColumns)
	if err != nil {
		return err
	}
	h.Time, err = h.Find("--time-column", o.TimeColumns)
	h.Kept = slices.DeleteFunc(h.Kept, func(i int) bool { return slices.Contains(skipped, i) || slices.Contains(h.Time, i) })
	return err
}

// A FileHeader describes one file of an import.
type FileHeader struct {
	Layout
	Own    Header // of that file alone
	Places []int  // for each field of own, its index in the header of all files
}

// JoinHeaders returns a header with the fields of all files, each of which has one of the layouts. Fields of two files are
// the same if they would get the same column. columns are those of the table, from its timestamp on.
func JoinHeaders(layouts []Layout, o Flags, cells *convert.CellReader, columns []col.Column) (all Header, files []FileHeader, err error) {
	// The first file with a row shows which fields hold the time.
	joined := layouts[max(0, slices.IndexFunc(layouts, func(l Layout) bool { return l.sample != nil }))]
	joined.Header.Fields = slices.Clone(joined.Header.Fields)
	places, keyOf := map[string][]int{}, fieldKeys(layouts, cells)
	for i, f := range joined.Header.Fields {
		key := keyOf(cells.HeaderText(f))
		places[key] = append(places[key], i)
	}

	for _, l := range layouts {
		f := FileHeader{Layout: l}
		if f.Own, err = NewHeader(l, o, cells); err != nil {
			return all, nil, f.name(err)
		}
		seen := map[string]int{}
		for i, text := range f.Own.Texts {
			text = keyOf(text)
			if seen[text] == len(places[text]) {
				places[text] = append(places[text], len(joined.Header.Fields))
				joined.Header.Fields = append(joined.Header.Fields, l.Header.Fields[i])
			}
			f.Places = append(f.Places, places[text][seen[text]])
			seen[text]++
		}
		files = append(files, f)
	}

	if all, err = NewHeader(joined, o, cells); err != nil {
		return all, nil, err
	}
	if err := all.applyFlags(o); err != nil {
		return all, nil, err
	}
	if err := all.selectTime(columns, joined.sample); err != nil {
		return all, nil, err
	}
	all.Zone = joined.zoneOf(all.Time)
	units := map[int]string{}
	for i := range files {
		if err := cmp.Or(files[i].adopt(&all, joined.Delimiter), files[i].checkUnits(units)); err != nil {
			return all, nil, files[i].name(fmt.Errorf("%w: import this file alone, or into another table", err))
		}
	}
	return all, files, all.checkNames()
}

// fieldKeys returns a function that gives equal keys to the texts of one column. That is their OwnName, unless a file has two
// texts with that name.
func fieldKeys(layouts []Layout, cells *convert.CellReader) func(text string) string {
	isShared := map[string]bool{}
	for _, l := range layouts {
		texts := map[string]string{}
		for _, f := range l.Header.Fields {
			text := cells.HeaderText(f)
			name := OwnName(text, -1)
			if first, found := texts[name]; found && first != text {
				isShared[name] = true
			}
			texts[name] = text
		}
	}
	return func(text string) string {
		if name := OwnName(text, -1); !isShared[name] && strings.ContainsFunc(text, unicode.IsLetter) {
			return "\x00" + name
		}
		return text
	}
}

// checkUnits returns an error if the first line of units contradicts those of earlier files. It adds that line to units.
func (f *FileHeader) checkUnits(units map[int]string) error {
	if len(f.units) == 0 {
		return nil
	}
	for i, field := range f.units[0].Fields[:min(len(f.units[0].Fields), len(f.Places))] {
		unit, earlier := field.Trim().Text, units[f.Places[i]]
		if unit != "" && earlier != "" && unit != earlier {
			return fmt.Errorf("the other files have %.80q in %.40q, and not in %.40q", f.Own.Texts[i], earlier, unit)
		}
		units[f.Places[i]] = cmp.Or(unit, earlier)
	}
	return nil
}

// name adds the name of the file to err, if the import has several.
func (f *FileHeader) name(err error) error {
	if f.file != nil {
		return fmt.Errorf("%s: %w", f.file.Name, err)
	}
	return err
}

// adopt sets f.own.time. It returns an error unless the file can be read like the others.
func (f *FileHeader) adopt(all *Header, delimiter byte) error {
	if f.Delimiter != delimiter {
		return fmt.Errorf("the other files have the delimiter %s", DelimiterFlag(delimiter))
	}
	for _, field := range all.Time {
		own := slices.Index(f.Places, field)
		if own < 0 {
			return fmt.Errorf("the other files have their time in the column %q", all.Texts[field])
		}
		f.Own.Time = append(f.Own.Time, own)
	}
	if f.zoneOf(f.Own.Time).Name != all.Zone.Name {
		return errors.New("the other files name another time zone")
	}
	return nil
}

// zoneOf returns the first time zone in the names or the units of some fields.
func (l *Layout) zoneOf(fields []int) StatedZone {
	for _, rec := range append([]scan.Record{l.Header}, l.units...) {
		for _, i := range fields {
			if i >= len(rec.Fields) {
				continue
			}
			if stated := zoneIn(strings.TrimSpace(rec.Fields[i].Text)); stated.Name != "" {
				return stated
			}
		}
	}
	return StatedZone{}
}

// Find returns the fields that the values of a flag name.
func (h *Header) Find(flag string, values []string) (fields []int, _ error) {
	for _, value := range values {
		i := slices.Index(h.Texts, strings.TrimSpace(value))
		if i < 0 {
			i = slices.Index(h.Names, SpelledName(value, -1))
		}
		if i < 0 {
			i = h.findPlain(value)
		}
		if i < 0 {
			return nil, fmt.Errorf("%s: the file has no column %q, only %.300s", flag, value, strings.Join(h.Names, ", "))
		}
		fields = append(fields, i)
	}
	return fields, nil
}

// findPlain returns the only field with the given PlainName, or -1. A table may have that name for its column.
func (h *Header) findPlain(name string) int {
	hasName := func(text string) bool { return PlainName(text, -1) == name }
	i := slices.IndexFunc(h.Texts, hasName)
	if slices.ContainsFunc(h.Texts[i+1:], hasName) {
		return -1
	}
	return i
}

// FindColumn returns the index of a column, or -1. It ignores case if no name matches exactly.
func FindColumn(columns []col.Column, name string) int {
	if i := slices.IndexFunc(columns, func(c col.Column) bool { return c.Name == name }); i >= 0 {
		return i
	}
	return slices.IndexFunc(columns, func(c col.Column) bool { return strings.EqualFold(c.Name, name) })
}
