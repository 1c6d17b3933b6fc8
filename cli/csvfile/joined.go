package csvfile

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/tarbitrator/tarbitrator/cli/screen"
)

// This file puts the fields of each line in the order of the header. Files that were joined with cat have
// further headers, and the lines below one may have another order.

// maxTopLines bounds parts.top.
const maxTopLines = 1000

// parts is the state of one pass over the files of an import, each of which may consist of several.
type parts struct {
	header *header // of the current file
	cells  *cellReader

	top     map[string]bool // the lines above the first row; true if they are ignored
	hasRows bool
	order   []int   // for each field of the header, its place in the current part; nil if they agree
	unknown Line    // the line of a header with other columns; no row may follow it
	headers int     // the further headers so far
	fields  []Field // the memory of arrange

	exact, trailing int64 // the lines with as many fields as the header, and those with further empty ones
}

// begin starts a file. The caller must pass each line above its header to addTop.
func (p *parts) begin(f *fileHeader, cells *cellReader) {
	p.header, p.cells = &f.own, cells
	p.top, p.hasRows, p.order, p.unknown = map[string]bool{}, false, nil, Line{}
	for _, rec := range f.units {
		p.addTop(rec, true)
	}
}

// addRow notes a line with a valid time. It returns an error if that follows a header with other columns.
func (p *parts) addRow() error {
	p.hasRows = true
	return p.checkHeader()
}

func topKey(rec record) string { return strings.TrimSpace(strings.TrimPrefix(rec.text, ByteOrderMark)) }

func (p *parts) addTop(rec record, ignored bool) {
	if len(p.top) < maxTopLines && len(rec.text) < 64<<10 {
		p.top[strings.Clone(topKey(rec))] = ignored
	}
}

// arrange returns one field for each of the header. They are valid until the next call. trailing is as in reading.
func (p *parts) arrange(fields []Field, trailing bool) ([]Field, error) {
	h := p.header

	// An unquoted delimiter in a value also adds a field. So further empty fields are ignored only
	// where they are the rule, and a line that lacks them has lost a field.
	fits := false
	switch n := len(fields); {
	case n > h.width && usedWidth(fields) <= h.width:
		p.trailing++
		fits = trailing
	case n == h.width:
		p.exact++
		fits = !trailing || !fields[n-1].isBlank()
	case n < h.width:
		fits = n == h.named
	}
	if !fits {
		return nil, fmt.Errorf("found %s, expected %d", screen.Count(len(fields), "field"), h.width+count(trailing))
	}
	if len(fields) == h.width && p.order == nil {
		return fields, nil
	}

	p.fields = p.fields[:0]
	for i := range h.width {
		if i < len(p.order) {
			i = p.order[i]
		}
		if i < len(fields) {
			p.fields = append(p.fields, fields[i])
		} else {
			p.fields = append(p.fields, Field{Null: true})
		}
	}
	return p.fields, nil
}

// startsPart examines a line without a valid time. It reports whether the line is a further header, or
// repeats a title. Such a line is ignored.
func (p *parts) startsPart(rec record) bool {
	if p.reorders(rec) {
		return true
	}

	ignored, isTop := p.top[topKey(rec)]
	switch {
	case isTop:
	case separatorLine.MatchString(rec.text):
		return true
	case p.mayBeHeader(rec.fields):
		p.unknown = rec.line
	case !p.hasRows:
		p.addTop(rec, false)
	}
	return ignored
}

// reorders reports whether rec is a further header with the same columns. The next lines are then arranged by it.
func (p *parts) reorders(rec record) bool {
	if len(rec.fields) == 0 || !p.header.isName[p.cells.headerText(rec.fields[0])] {
		return false
	}
	order := p.header.orderOf(rec.fields, p.cells)
	if order != nil {
		p.order, p.unknown = order, Line{}
		p.headers++
	}
	return order != nil
}

// orderOf returns the value of parts.order if fields names exactly the columns of h, and otherwise nil.
func (h *header) orderOf(fields []Field, cells *cellReader) (order []int) {
	if usedWidth(fields) != h.named {
		return nil
	}
	places := map[string][]int{}
	for i, f := range fields[:h.named] {
		text := cells.headerText(f)
		places[text] = append(places[text], i)
	}
	for _, text := range h.texts[:h.named] {
		if len(places[text]) == 0 {
			return nil
		}
		order = append(order, places[text][0])
		places[text] = places[text][1:]
	}
	return order
}

// mayBeHeader reports whether a line without a valid time seems to name columns.
func (p *parts) mayBeHeader(fields []Field) bool {
	h := p.header
	if t := h.time[0]; h.texts[t] == "" && t < len(fields) && fields[t].isBlank() && p.hasRows && p.resemblesNames(fields) {
		return true // pandas gives the time no name
	}

	known, numbers := 0, 0
	distinct := map[string]bool{}
	for _, f := range fields {
		switch text := p.cells.headerText(f); {
		case text == "":
		case strings.EqualFold(text, h.texts[h.time[0]]):
			return usedWidth(fields) > 1
		case isDecimal(text) || unicode.IsDigit(rune(text[0])) && !h.isName[text]:
			numbers++
		default:
			known += count(h.isName[text])
			distinct[text] = true
		}
	}

	switch {
	case len(fields) > h.width: // the part before may lack its last line break
		return known > 0
	case numbers > 0 || !p.hasRows:
		return false
	case known > 0:
		return usedWidth(fields) > 1
	}
	// All names are new. Two words could as well be a logger's error message.
	namesTime := slices.ContainsFunc(fields, func(f Field) bool { return timeWord.MatchString(f.Text) })
	return len(distinct) >= h.named && (namesTime || h.named > 2 && h.hasNumbers)
}

// resemblesNames reports whether fields differ from the rows as the first header does: by a lack of numbers,
// or by numbers such as those of meters.
func (p *parts) resemblesNames(fields []Field) bool {
	if slices.ContainsFunc(fields, hasNumber) {
		return slices.ContainsFunc(p.header.texts[:p.header.width], isDecimal)
	}
	return p.header.hasNumbers
}

// checkMisfit is checkHeader for a line that does not fit the first header, but may be a row of another.
func (p *parts) checkMisfit(rec record) error {
	isTime := func(f Field) bool { return wholeTime.MatchString(f.trim().Text) }
	if p.unknown.Number == 0 || p.unknown == rec.line || !slices.ContainsFunc(rec.fields, isTime) {
		return nil
	}
	return p.checkHeader()
}

// checkHeader returns an error if a row follows a header whose columns differ from those of the first.
func (p *parts) checkHeader() error {
	if line := p.unknown; line.Number > 0 {
		return fmt.Errorf("line %v seems to be a header with other columns: "+
			"import each of the joined files alone, or delete the line if it is no header", line)
	}
	return nil
}
