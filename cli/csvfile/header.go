package csvfile

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file describes the fields of a CSV file, and finds those with the time.

// header describes the fields of a file. All its integers are indexes of fields.
type header struct {
	texts []string // as in the file, without outer spaces; then those of added
	names []string // distinct names that SQL can spell
	time  []int    // joined by spaces, these fields are the time of a row
	kept  []int    // all other fields that are not skipped, and no signals

	width      int // the number of fields in the file
	named      int // the same without the empty ones at the end
	isName     map[string]bool
	hasNumbers bool // in the first row

	renameFlags string // those that replace the header, for advice

	added   []Field // those of --set, and then the name and the value of --columns-as
	signals []int   // with --columns-as, the fields that each give a row
}

// newHeader checks the header of l, and applies --skip-columns and --time-column.
func newHeader(l layout, o Options, cells *cellReader) (h header, err error) {
	rec := l.header
	switch {
	case !utf8.ValidString(rec.text) || strings.Contains(rec.text, "\x00"):
		return h, errors.New("the file is not in UTF-8: " + encodingAdvice)
	case rec.fault != nil:
		return h, rec.fault
	}

	h.width, h.named, h.isName = len(rec.fields), usedWidth(rec.fields), map[string]bool{}
	h.hasNumbers = slices.ContainsFunc(l.sample, hasNumber)
	h.renameFlags = fmt.Sprint("--header and --skip-lines ", max(rec.line, int64(o.SkipLines)))
	taken := map[string]bool{}
	for i, f := range rec.fields {
		h.texts = append(h.texts, cells.headerText(f))
		h.names = append(h.names, freeName(spelledName(h.texts[i], i), taken))
		taken[h.names[i]], h.isName[h.texts[i]] = true, true
	}

	skipped, err := h.find("--skip-columns", o.SkipColumns)
	if err != nil {
		return h, err
	}
	if h.time, err = h.find("--time-column", o.TimeColumns); err != nil {
		return h, err
	}
	for i := range h.texts {
		if !slices.Contains(skipped, i) && !slices.Contains(h.time, i) {
			h.kept = append(h.kept, i)
		}
	}
	return h, nil
}

// addColumns applies --set and --columns-as. It must follow selectTime.
func (h *header) addColumns(o Options, s schema) error {
	add := func(name string, f Field) {
		h.kept = append(h.kept, len(h.texts))
		h.texts, h.names, h.added = append(h.texts, name), append(h.names, spelledName(name, len(h.texts))), append(h.added, f)
	}
	for _, assignment := range o.Set {
		name, value, _ := strings.Cut(assignment, "=")
		if slices.ContainsFunc(h.kept, func(i int) bool { return strings.EqualFold(h.texts[i], name) }) {
			return fmt.Errorf("--set: the file has a column %q already: omit it with --skip-columns", name)
		}
		add(name, Field{Text: value, quoted: true})
	}
	if o.ColumnsAs == "" {
		return nil
	}

	// The columns that identify a device apply to all values of their line.
	tagFields, err := h.find("--tags", o.Tags)
	if err != nil {
		return err
	}
	tags := s.columns[len(s.columns)-s.tags:]
	h.kept = slices.DeleteFunc(h.kept, func(i int) bool {
		isTag := slices.Contains(tagFields, i) || findColumn(tags, h.texts[i]) >= 0 || findColumn(tags, h.names[i]) >= 0
		isSignal := i < h.width && !isTag && h.names[i] != tbname
		if isSignal {
			h.signals = append(h.signals, i)
		}
		return isSignal
	})
	if len(h.signals) == 0 {
		return errors.New("--columns-as: the file has no columns besides the time and the tags")
	}

	value := "value"
	if columns := s.columns[s.key+1 : len(s.columns)-s.tags]; len(columns) == 1 {
		value = columns[0].Name
	}
	add(o.ColumnsAs, Field{})
	add(value, Field{})
	return nil
}

// isAddedTag reports whether field is that of a --set, or the name of --columns-as.
func (h *header) isAddedTag(field int) bool {
	return field >= h.width && (h.signals == nil || field < len(h.texts)-1)
}

var superscripts = strings.NewReplacer("²", "2", "³", "3")

// numberBytes is reserved for the suffix that freeName adds.
const numberBytes = len("_99999")

// plainName returns the name for the field with the index i: "Flow (m³/h)" becomes flow_m3_h.
func plainName(text string, i int) string {
	words := strings.FieldsFunc(superscripts.Replace(strings.ToLower(text)), func(r rune) bool {
		return !unicode.In(r, unicode.Letter, unicode.Mark, unicode.Digit)
	})
	if len(words) == 0 {
		return fmt.Sprint("column", i+1)
	}
	return printable.Truncate(strings.Join(words, "_"), sql.MaxName-numberBytes)
}

// sign matches what tells A+ from A-. A hyphen between two words, or between two spaces, is no sign.
var sign = regexp.MustCompile(`[+<>−≤≥↑↓]|[\pL\d][-–]($|[^\pL\d])|(^|[^\pL\d])[-–][\pL\d]|\s[-–]\s*($|[(\[])`)

var (
	signWords = strings.NewReplacer("+", " plus ", "-", " minus ", "−", " minus ", "–", " minus ",
		"<", " lt ", ">", " gt ", "≤", " le ", "≥", " ge ", "↑", " up ", "↓", " down ")
	signWord = regexp.MustCompile(`^` + anySignWord + `_|_` + anySignWord + `\b|_` + anySignWord + `(_)`)
)

const anySignWord = `(plus|minus|lt|gt|le|ge|up|down)`

// spelledName is plainName with words for signs: "A- (kWh)" becomes a_minus_kwh.
func spelledName(text string, i int) string {
	return plainName(sign.ReplaceAllStringFunc(text, signWords.Replace), i)
}

// sensorPath matches a name such as Line2.Zone3.Temp.
var sensorPath = regexp.MustCompile(`^\pL[\pL\d_-]*(\.[\pL\d_-]+)+$`)

// ownName returns the name of a new column for the field with the index i. It depends on no other field.
// The path of a sensor stays as it is, because a collector would keep it too.
func ownName(text string, i int) string {
	if sensorPath.MatchString(text) && len(text) <= sql.MaxName {
		return text
	}
	return spelledName(text, i)
}

// freeName returns the first of name, name_2, name_3 and so on that is not taken.
func freeName(name string, taken map[string]bool) string {
	free := name
	for n := 2; taken[free]; n++ {
		free = fmt.Sprint(name, "_", n)
	}
	return free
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

var (
	timeNames = []string{"ts", "time", "timestamp", "date", "datetime", "date_time"}
	timeOfDay = regexp.MustCompile(`^\d\d?:\d\d`)
	dateStart = regexp.MustCompile(`^(\d{4}[-/.]\d\d?[-/.]\d\d?|\d\d?[-/.]\d\d?[-/.]\d{4})`)
)

// selectTime sets h.time unless --time-column has. It takes the field that is named like the timestamp
// of the table. Otherwise it takes the only field that looks like a time by its name or by its value in
// sample, or the only date and time of day. columns starts with the timestamp.
func (h *header) selectTime(columns []col.Column, sample []Field) error {
	if len(h.time) > 0 {
		return nil
	}
	value := func(i int) string {
		if i >= len(sample) {
			return ""
		}
		return sample[i].trim().Text
	}
	isClock := func(i int) bool { return timeOfDay.MatchString(value(i)) }
	isDate := func(i int) bool { return wholeTime.MatchString(value(i)) && !strings.Contains(value(i), ":") }

	var candidates, written []int
	for _, i := range h.kept {
		column := findColumn(columns, h.texts[i])
		if column < 0 {
			column = findColumn(columns, h.names[i])
		}
		if column == 0 && !isClock(i) {
			candidates = []int{i}
			break
		}

		_, isWritten := scanDate(value(i))
		switch {
		case column > 0:
		case slices.Contains(timeNames, h.names[i]) || isClock(i) || dateStart.MatchString(value(i)):
			candidates = append(candidates, i)
		case isWritten || timeWord.MatchString(h.texts[i]) && wholeTime.MatchString(value(i)):
			written = append(written, i)
		}
	}
	if !slices.ContainsFunc(candidates, func(i int) bool { return !isClock(i) }) {
		candidates = append(written, candidates...)
	}

	date, clock := slices.IndexFunc(candidates, isDate), slices.IndexFunc(candidates, isClock)
	isSplit := date >= 0 && clock >= 0
	dated := slices.DeleteFunc(slices.Clone(candidates), isClock)
	switch {
	case len(candidates) == 0:
		return fmt.Errorf("column %q is missing: name the column with the time in --time-column; "+
			"if no line names the columns, use --header", columns[0].Name)
	case len(candidates) == 1:
		h.time = candidates
	case len(candidates) == 2 && isSplit:
		h.time = []int{candidates[date], candidates[clock]}
	case isSplit:
		return fmt.Errorf("several columns may hold the time: name a date and a time of day, as in --time-column %s,%s",
			h.names[candidates[date]], h.names[candidates[clock]])
	case len(dated) == 0:
		return fmt.Errorf("%s and %s have only a time of day: name the column with the date too, as in --time-column DATE,%[1]s",
			h.names[candidates[0]], h.names[candidates[1]])
	case len(dated) == 1:
		return fmt.Errorf("several columns may hold the time: "+
			"use --time-column %s if it has the whole time, or else --time-column %[1]s,%s",
			h.names[dated[0]], h.names[candidates[clock]])
	default:
		return fmt.Errorf("several columns may hold the time: use --time-column %s or --time-column %s",
			h.names[dated[0]], h.names[dated[1]])
	}
	h.kept = slices.DeleteFunc(h.kept, func(i int) bool { return slices.Contains(h.time, i) })
	return nil
}

// checkNames returns an error if the header is a row of data, which would otherwise be lost.
func (h *header) checkNames() error {
	if text := h.texts[h.time[0]]; wholeTime.MatchString(text) || dateStart.MatchString(text) {
		return fmt.Errorf("%.40q is not the name of a column: if the file has no header, supply one with --header", text)
	}
	return nil
}

// findColumn returns the index of a column, or -1. It ignores case if no name matches exactly.
func findColumn(columns []col.Column, name string) int {
	if i := slices.IndexFunc(columns, func(c col.Column) bool { return c.Name == name }); i >= 0 {
		return i
	}
	return slices.IndexFunc(columns, func(c col.Column) bool { return strings.EqualFold(c.Name, name) })
}
