package detect

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/screen"
)

// This file puts the fields of each line in the order of the header. Files that were joined with cat have
// further headers, and the lines below one may have another order.

// maxTopLines bounds parts.top.
const maxTopLines = 1000

// Parts is the state of one pass over the files of an import, each of which may consist of several.
type Parts struct {
	header *Header // of the current file
	cells  *convert.CellReader

	top     map[string]bool // the lines above the first row; true if they are ignored
	hasRows bool
	order   []int        // for each field of the header, its place in the current part; nil if they agree
	unknown scan.Line    // the line of a header with other columns; no row may follow it
	Headers int          // the further headers so far
	fields  []scan.Field // the memory of arrange

	exact, trailing int64 // the lines with as many fields as the header, and those with further empty ones
}

// Begin starts a file. The caller must pass each line above its header to AddTop.
func (p *Parts) Begin(f *FileHeader, cells *convert.CellReader) {
	p.header, p.cells = &f.Own, cells
	p.top, p.hasRows, p.order, p.unknown = map[string]bool{}, false, nil, scan.Line{}
	for _, rec := range f.units {
		p.AddTop(rec, true)
	}
}

// AddRow notes a line with a valid time. It returns an error if that follows a header with other columns.
func (p *Parts) AddRow() error {
	p.hasRows = true
	return p.checkHeader()
}

func topKey(rec scan.Record) string {
	return strings.TrimSpace(strings.TrimPrefix(rec.Text, scan.ByteOrderMark))
}

// AddTop notes a line above the first row. If ignored is set, a later part may repeat it without being rejected.
func (p *Parts) AddTop(rec scan.Record, ignored bool) {
	if len(p.top) < maxTopLines && len(rec.Text) < 64<<10 {
		p.top[strings.Clone(topKey(rec))] = ignored
	}
}

// Arrange returns one field for each of the header. They are valid until the next call. trailing is as in reading.
func (p *Parts) Arrange(fields []scan.Field, trailing bool) ([]scan.Field, error) {
	h := p.header

	// An unquoted delimiter in a value also adds a field. So further empty fields are ignored only
	// where they are the rule, and a line that lacks them has lost a field.
	fits := false
	switch n := len(fields); {
	case n > h.Width && scan.UsedWidth(fields) <= h.Width:
		p.trailing++
		fits = trailing
	case n == h.Width:
		p.exact++
		fits = !trailing || !fields[n-1].IsBlank()
	case n < h.Width:
		fits = n == h.named
	}
	if !fits {
		return nil, fmt.Errorf("found %s, expected %d", screen.Count(len(fields), "field"), h.Width+count(trailing))
	}
	if len(fields) == h.Width && p.order == nil {
		return fields, nil
	}

	p.fields = p.fields[:0]
	for i := range h.Width {
		if i < len(p.order) {
			i = p.order[i]
		}
		if i < len(fields) {
			p.fields = append(p.fields, fields[i])
		} else {
			p.fields = append(p.fields, scan.Field{Null: true})
		}
	}
	return p.fields, nil
}

// StartsPart examines a line without a valid time. It reports whether the line is a further header, or
// repeats a title. Such a line is ignored.
func (p *Parts) StartsPart(rec scan.Record) bool {
	if p.Reorders(rec) {
		return true
	}

	ignored, isTop := p.top[topKey(rec)]
	switch {
	case isTop:
	case separatorLine.MatchString(rec.Text):
		return true
	case p.mayBeHeader(rec.Fields):
		p.unknown = rec.Line
	case !p.hasRows:
		p.AddTop(rec, false)
	}
	return ignored
}

// Reorders reports whether rec is a further header with the same columns. The next lines are then arranged by it.
func (p *Parts) Reorders(rec scan.Record) bool {
	if len(rec.Fields) == 0 || !p.header.isName[p.cells.HeaderText(rec.Fields[0])] {
		return false
	}
	order := p.header.orderOf(rec.Fields, p.cells)
	if order != nil {
		p.order, p.unknown = order, scan.Line{}
		p.Headers++
	}
	return order != nil
}

// orderOf returns the value of parts.order if fields names exactly the columns of h, and otherwise nil.
func (h *Header) orderOf(fields []scan.Field, cells *convert.CellReader) (order []int) {
	if scan.UsedWidth(fields) != h.named {
		return nil
	}
	places := map[string][]int{}
	for i, f := range fields[:h.named] {
		text := cells.HeaderText(f)
		places[text] = append(places[text], i)
	}
	for _, text := range h.Texts[:h.named] {
		if len(places[text]) == 0 {
			return nil
		}
		order = append(order, places[text][0])
		places[text] = places[text][1:]
	}
	return order
}

// mayBeHeader reports whether a line without a valid time seems to name columns.
func (p *Parts) mayBeHeader(fields []scan.Field) bool {
	h := p.header
	if t := h.Time[0]; h.Texts[t] == "" && t < len(fields) && fields[t].IsBlank() && p.hasRows && p.resemblesNames(fields) {
		return true // pandas gives the time no name
	}

	known, numbers := 0, 0
	distinct := map[string]bool{}
	for _, f := range fields {
		switch text := p.cells.HeaderText(f); {
		case text == "":
		case strings.EqualFold(text, h.Texts[h.Time[0]]):
			return scan.UsedWidth(fields) > 1
		case convert.IsDecimal(text) || unicode.IsDigit(rune(text[0])) && !h.isName[text]:
			numbers++
		default:
			known += count(h.isName[text])
			distinct[text] = true
		}
	}

	switch {
	case len(fields) > h.Width: // the part before may lack its last line break
		return known > 0
	case numbers > 0 || !p.hasRows:
		return false
	case known > 0:
		return scan.UsedWidth(fields) > 1
	}
	// All names are new. Two words could as well be a logger's error message.
	namesTime := slices.ContainsFunc(fields, func(f scan.Field) bool { return timeWord.MatchString(f.Text) })
	return len(distinct) >= h.named && (namesTime || h.named > 2 && h.hasNumbers)
}

// resemblesNames reports whether fields differ from the rows as the first header does: by a lack of numbers,
// or by numbers such as those of meters.
func (p *Parts) resemblesNames(fields []scan.Field) bool {
	if slices.ContainsFunc(fields, hasNumber) {
		return slices.ContainsFunc(p.header.Texts[:p.header.Width], convert.IsDecimal)
	}
	return p.header.hasNumbers
}

// CheckMisfit is checkHeader for a line that does not fit the first header, but may be a row of another.
func (p *Parts) CheckMisfit(rec scan.Record) error {
	isTime := func(f scan.Field) bool { return wholeTime.MatchString(f.Trim().Text) }
	if p.unknown.Number == 0 || p.unknown == rec.Line || !slices.ContainsFunc(rec.Fields, isTime) {
		return nil
	}
	return p.checkHeader()
}

// checkHeader returns an error if a row follows a header whose columns differ from those of the first.
func (p *Parts) checkHeader() error {
	if line := p.unknown; line.Number > 0 {
		return fmt.Errorf("line %v seems to be a header with other columns: "+
			"import each of the joined files alone, or delete the line if it is no header", line)
	}
	return nil
}
