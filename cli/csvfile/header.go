package csvfile

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file describes the fields of the files of an import.

// header describes the fields of a file. All its integers are indexes of fields.
type header struct {
	texts []string // as in the file, without outer spaces
	names []string // distinct names that SQL can spell
	time  []int    // joined by spaces, these fields are the time of a row
	kept  []int    // all other fields that are not skipped

	width      int // the number of fields in the file
	named      int // the same without the empty ones at the end
	isName     map[string]bool
	hasNumbers bool // in the first row

	renameFlags string     // those that replace the header, for advice
	zone        statedZone // of the time
}

// newHeader checks the header of l. It keeps all fields.
func newHeader(l layout, o Flags, cells *cellReader) (h header, err error) {
	rec := l.header
	switch {
	case !utf8.ValidString(rec.text) || strings.Contains(rec.text, "\x00"):
		return h, errors.New("the file is not in UTF-8: " + encodingAdvice)
	case rec.fault != nil:
		return h, rec.fault
	}

	h.width, h.named, h.isName = len(rec.fields), usedWidth(rec.fields), map[string]bool{}
	h.hasNumbers = slices.ContainsFunc(l.sample, hasNumber)
	h.renameFlags = fmt.Sprint("--header and --skip-lines ", max(rec.line.Number, int64(o.SkipLines)))
	taken := map[string]bool{}
	for i, f := range rec.fields {
		h.texts = append(h.texts, cells.headerText(f))
		h.names = append(h.names, freeName(spelledName(h.texts[i], i), taken))
		taken[h.names[i]], h.isName[h.texts[i]] = true, true
	}
	for i := range h.texts {
		h.kept = append(h.kept, i)
	}
	return h, nil
}

// applyFlags applies --skip-columns and --time-column.
func (h *header) applyFlags(o Flags) error {
	skipped, err := h.find("--skip-columns", o.SkipColumns)
	if err != nil {
		return err
	}
	h.time, err = h.find("--time-column", o.TimeColumns)
	h.kept = slices.DeleteFunc(h.kept, func(i int) bool { return slices.Contains(skipped, i) || slices.Contains(h.time, i) })
	return err
}

// A fileHeader describes one file of an import.
type fileHeader struct {
	layout
	own    header // of that file alone
	places []int  // for each field of own, its index in the header of all files
}

// joinHeaders returns a header with the fields of all files, each of which has one of the layouts. Fields of two files are
// the same if their texts are equal. columns are those of the table, from its timestamp on.
func joinHeaders(layouts []layout, o Flags, cells *cellReader, columns []col.Column) (all header, files []fileHeader, err error) {
	// The first file with a row shows which fields hold the time.
	joined := layouts[max(0, slices.IndexFunc(layouts, func(l layout) bool { return l.sample != nil }))]
	joined.header.fields = slices.Clone(joined.header.fields)
	places := map[string][]int{}
	for i, f := range joined.header.fields {
		places[cells.headerText(f)] = append(places[cells.headerText(f)], i)
	}

	for _, l := range layouts {
		f := fileHeader{layout: l}
		if f.own, err = newHeader(l, o, cells); err != nil {
			return all, nil, f.name(err)
		}
		seen := map[string]int{}
		for i, text := range f.own.texts {
			if seen[text] == len(places[text]) {
				places[text] = append(places[text], len(joined.header.fields))
				joined.header.fields = append(joined.header.fields, l.header.fields[i])
			}
			f.places = append(f.places, places[text][seen[text]])
			seen[text]++
		}
		files = append(files, f)
	}

	if all, err = newHeader(joined, o, cells); err != nil {
		return all, nil, err
	}
	if err := all.applyFlags(o); err != nil {
		return all, nil, err
	}
	if err := all.selectTime(columns, joined.sample); err != nil {
		return all, nil, err
	}
	all.zone = joined.zoneOf(all.time)
	for i := range files {
		if err := files[i].adopt(&all, joined.delimiter); err != nil {
			return all, nil, files[i].name(fmt.Errorf("%w: import this file alone", err))
		}
	}
	return all, files, all.checkNames()
}

// name adds the name of the file to err, if the import has several.
func (f *fileHeader) name(err error) error {
	if f.file != nil {
		return fmt.Errorf("%s: %w", f.file.Name, err)
	}
	return err
}

// adopt sets f.own.time. It returns an error unless the file can be read like the others.
func (f *fileHeader) adopt(all *header, delimiter byte) error {
	if f.delimiter != delimiter {
		return fmt.Errorf("the other files have the delimiter %s", delimiterFlag(delimiter))
	}
	for _, field := range all.time {
		own := slices.Index(f.places, field)
		if own < 0 {
			return fmt.Errorf("the other files have their time in the column %q", all.texts[field])
		}
		f.own.time = append(f.own.time, own)
	}
	if f.zoneOf(f.own.time).name != all.zone.name {
		return errors.New("the other files name another time zone")
	}
	return nil
}

// zoneOf returns what the names or the units of some fields say about a zone.
func (l *layout) zoneOf(fields []int) statedZone {
	for _, rec := range append([]record{l.header}, l.units...) {
		for _, i := range fields {
			if i >= len(rec.fields) {
				continue
			}
			if stated := zoneIn(strings.TrimSpace(rec.fields[i].Text)); stated.name != "" {
				return stated
			}
		}
	}
	return statedZone{}
}

// find returns the fields that the values of a flag name.
func (h *header) find(flag string, values []string) (fields []int, _ error) {
	for _, value := range values {
		i := slices.Index(h.texts, strings.TrimSpace(value))
		if i < 0 {
			i = slices.Index(h.names, spelledName(value, -1))
		}
		if i < 0 {
			i = h.findPlain(value)
		}
		if i < 0 {
			return nil, fmt.Errorf("%s: the file has no column %q, only %.300s", flag, value, strings.Join(h.names, ", "))
		}
		fields = append(fields, i)
	}
	return fields, nil
}

// findPlain returns the only field with the given plainName, or -1. A table may have that name for its column.
func (h *header) findPlain(name string) int {
	hasName := func(text string) bool { return plainName(text, -1) == name }
	i := slices.IndexFunc(h.texts, hasName)
	if slices.ContainsFunc(h.texts[i+1:], hasName) {
		return -1
	}
	return i
}

// findColumn returns the index of a column, or -1. It ignores case if no name matches exactly.
func findColumn(columns []col.Column, name string) int {
	if i := slices.IndexFunc(columns, func(c col.Column) bool { return c.Name == name }); i >= 0 {
		return i
	}
	return slices.IndexFunc(columns, func(c col.Column) bool { return strings.EqualFold(c.Name, name) })
}
