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

// parts is the state of one pass over a file that may consist of several.
type parts struct {
	top     map[string]bool // the lines above the first row; true if they are ignored
	hasRows bool
	order   []int   // for each field of the header, its place in the current part; nil if they agree
	unknown int64   // the line of a header with other columns; no row may follow it
	headers int     // the further headers so far
	fields  []Field // the memory of arrange

	exact, trailing int64 // the lines with as many fields as the header, and those with further empty ones
}

func topKey(rec record) string { return strings.TrimSpace(strings.TrimPrefix(rec.text, ByteOrderMark)) }

func (p *parts) addTop(rec record, ignored bool) {
	if len(p.top) < maxTopLines && len(rec.text) < 64<<10 {
		p.top[strings.Clone(topKey(rec))] = ignored
	}
}

// arrange returns one field for each of c.header.texts. They are valid until the next call.
func (c *csvCodec) arrange(fields []Field) ([]Field, error) {
	h, p := &c.header, &c.parts

	// An unquoted delimiter in a value also adds a field. So further empty fields are ignored only
	// where they are the rule, and a line that lacks them has lost a field.
	fits := false
	switch n := len(fields); {
	case n > h.width && usedWidth(fields) <= h.width:
		p.trailing++
		fits = c.trailing
	case n == h.width:
		p.exact++
		fits = !c.trailing || !fields[n-1].isBlank()
	case n < h.width:
		fits = n == h.named
	}
	if !fits {
		return nil, fmt.Errorf("found %s, expected %d", screen.Count(len(fields), "field"), h.width+count(c.trailing))
	}
	if len(fields) == len(h.texts) && h.width == len(h.texts) && p.order == nil {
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
	p.fields = append(p.fields, h.added...)
	return p.fields, nil
}

// startsPart examines a line without a valid time. It reports whether the line is a further header, or
// repeats a title. Such a line is ignored.
func (c *csvCodec) startsPart(rec record) bool {
	h, p := &c.header, &c.parts
	if order := h.orderOf(rec.fields, &c.cells); order != nil {
		p.order, p.unknown = order, 0
		p.headers++
		return true
	}

	ignored, isTop := p.top[topKey(rec)]
	switch {
	case isTop:
	case separatorLine.MatchString(rec.text):
		return true
	case c.mayBeHeader(rec.fields):
		p.unknown = rec.line
	case !p.hasRows: // such as a line of units
		p.addTop(rec, false)
	}
	return ignored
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
func (c *csvCodec) mayBeHeader(fields []Field) bool {
	h := &c.header
	if t := h.time[0]; h.texts[t] == "" && t < len(fields) && fields[t].isBlank() && c.parts.hasRows && c.resemblesNames(fields) {
		return true // pandas gives the time no name
	}

	known, numbers := 0, 0
	distinct := map[string]bool{}
	for _, f := range fields {
		switch text := c.cells.headerText(f); {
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
	case numbers > 0 || !c.parts.hasRows:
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
func (c *csvCodec) resemblesNames(fields []Field) bool {
	if slices.ContainsFunc(fields, hasNumber) {
		return slices.ContainsFunc(c.header.texts[:c.header.width], isDecimal)
	}
	return c.header.hasNumbers
}

// checkMisfit is checkHeader for a line that does not fit the first header, but may be a row of another.
func (p *parts) checkMisfit(rec record) error {
	isTime := func(f Field) bool { return wholeTime.MatchString(f.trim().Text) }
	if p.unknown == 0 || p.unknown == rec.line || !slices.ContainsFunc(rec.fields, isTime) {
		return nil
	}
	return p.checkHeader()
}

// checkHeader returns an error if a row follows a header whose columns differ from those of the first.
func (p *parts) checkHeader() error {
	if line := p.unknown; line > 0 {
		return fmt.Errorf("line %d seems to be a header with other columns: "+
			"import each of the joined files alone, or delete the line if it is no header", line)
	}
	return nil
}
