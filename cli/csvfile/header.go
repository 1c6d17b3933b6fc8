package csvfile

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file decides, without I/O, which column of a table each field of a CSV file belongs to.

// header describes the fields of a file. All its integers are indexes of fields.
type header struct {
	texts []string // as in the file
	names []string // distinct names that SQL can spell
	time  []int    // joined by spaces, these fields are the time of a row
	kept  []int    // all other fields that are not skipped
}

// newHeader checks the first record, and applies --skip-columns and --time-column.
func newHeader(rec record, o Options) (h header, err error) {
	switch {
	case !utf8.ValidString(rec.text) || strings.Contains(rec.text, "\x00"):
		return h, errors.New("the file is not in UTF-8: " + encodingAdvice)
	case len(rec.fields) == 1 && isPreamble(rec.fields[0].Text):
		return h, fmt.Errorf("%.40q does not name columns: use --skip-lines", rec.fields[0].Text)
	case rec.fault != nil:
		return h, rec.fault
	case strings.Contains(strings.ReplaceAll(rec.text, "\r\n", ""), "\r"):
		return h, errors.New(`lines end in CR alone: convert them with tr '\r' '\n'`)
	}

	taken := map[string]bool{}
	for i, f := range rec.fields {
		h.texts = append(h.texts, f.Text)
		h.names = append(h.names, freeName(plainName(f.Text, i), taken))
		taken[h.names[i]] = true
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

func isPreamble(text string) bool {
	return strings.HasPrefix(text, "sep=") || strings.HasPrefix(text, "#")
}

// checkDelimiter returns an error if another delimiter fits the header and the first row better. Names
// and values may contain any delimiter, so it compares the numbers of fields.
func checkDelimiter(names, first record, used byte, syntax Syntax) error {
	score := func(delimiter byte) int {
		columns, _, _ := parseRecord([]byte(names.text), delimiter, syntax) // a malformed record has no fields
		values, _, _ := parseRecord([]byte(first.text), delimiter, syntax)
		if len(columns) > 1 && len(columns) == len(values) {
			return maxFields + len(columns)
		}
		return max(len(columns), 1)
	}
	if score(used) > maxFields || isPreamble(names.text) {
		return nil
	}
	best := slices.MaxFunc([]byte{used, ';', '\t', '|', ','}, func(a, b byte) int { return score(a) - score(b) })
	onlyRowIsFaulty := len(names.fields) > 1 && score(best) <= maxFields
	if best == used || onlyRowIsFaulty {
		return nil
	}
	return fmt.Errorf("the columns are not separated by %q: use --delimiter '%s'", used, strings.ReplaceAll(string(best), "\t", "tab"))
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
	return sql.Truncate(strings.Join(words, "_"), sql.MaxName-numberBytes)
}

// sensorPath matches a name such as Line2.Zone3.Temp.
var sensorPath = regexp.MustCompile(`^\pL[\pL\d_-]*(\.[\pL\d_-]+)+$`)

// createdName returns the name of a new column for the field with the index i. The path of a sensor
// stays as it is, because a collector would keep it too.
func createdName(text string, i int, taken map[string]bool) string {
	if sensorPath.MatchString(text) && len(text) <= sql.MaxName && !taken[text] {
		return text
	}
	return freeName(plainName(text, i), taken)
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
		i := slices.Index(h.texts, value)
		if i < 0 {
			i = slices.Index(h.names, plainName(value, -1))
		}
		if i < 0 {
			return nil, fmt.Errorf("%s: the file has no column %q, only %.300s", flag, value, strings.Join(h.names, ", "))
		}
		fields = append(fields, i)
	}
	return fields, nil
}

var (
	timeNames = []string{"ts", "time", "timestamp", "date", "datetime", "date_time"}
	timeOfDay = regexp.MustCompile(`^\d\d?:\d\d`)
	dateStart = regexp.MustCompile(`^(\d{4}[-/.]\d\d?[-/.]\d\d?|\d\d?[-/.]\d\d?[-/.]\d{4})`)
)

// selectTime sets h.time unless --time-column has. It takes the field that is named like the timestamp
// of the table, or else the only one that looks like a time by its name or by its value in sample.
// columns starts with the timestamp.
func (h *header) selectTime(columns []sql.Column, sample []Field) error {
	if len(h.time) > 0 {
		return nil
	}

	var candidates []int
	for _, i := range h.kept {
		column := findColumn(columns, h.texts[i], nil)
		if column < 0 {
			column = findColumn(columns, h.names[i], nil)
		}
		if column == 0 {
			candidates = []int{i}
			break
		}

		value := ""
		if i < len(sample) {
			value = strings.TrimSpace(sample[i].Text)
		}
		looksLikeTime := slices.Contains(timeNames, h.names[i]) || timeOfDay.MatchString(value) || dateStart.MatchString(value)
		if column < 0 && looksLikeTime {
			candidates = append(candidates, i)
		}
	}

	switch len(candidates) {
	case 0:
		return fmt.Errorf("column %q is missing: name the column with the time in --time-column; "+
			"if the first line does not name the columns, use --header or --skip-lines", columns[0].Name)
	case 1:
		h.time = candidates
		h.kept = slices.DeleteFunc(h.kept, func(i int) bool { return i == candidates[0] })
		return nil
	}
	return fmt.Errorf("several columns may hold the time: name one, or a date and a time of day, as in --time-column %s,%s",
		h.names[candidates[0]], h.names[candidates[1]])
}

// checkNames returns an error if the header is a row of data, which would otherwise be lost.
func (h *header) checkNames() error {
	text := strings.TrimSpace(h.texts[h.time[0]])
	isNumericTime := isDecimal(text) && len(text) >= len("20260301")
	if isNumericTime || dateStart.MatchString(text) {
		return fmt.Errorf("%.40q is not the name of a column: if the file has no header, supply one with --header", text)
	}
	return nil
}

// findColumn returns the index of a column that is not taken, or -1. It ignores case and outer spaces if
// no name matches exactly.
func findColumn(columns []sql.Column, name string, taken map[string]bool) int {
	if i := slices.IndexFunc(columns, func(c sql.Column) bool { return c.Name == name && !taken[c.Name] }); i >= 0 {
		return i
	}
	name = strings.TrimSpace(name)
	return slices.IndexFunc(columns, func(c sql.Column) bool { return strings.EqualFold(c.Name, name) && !taken[c.Name] })
}

// binding assigns a field to a column.
type binding struct {
	sql.Column
	field int
	isTag bool
	isNew bool // the table lacks the column
}

// noColumn returns the error for a field that has values, but no column in s.
func (h *header) noColumn(s schema, field int) error {
	text, name := h.texts[field], h.names[field]
	switch {
	case name == tbname:
		return errors.New("the column tbname needs a super table: omit it with --skip-columns tbname")
	case findColumn(s.columns, text, nil) >= 0:
		return fmt.Errorf("column %q appears twice: add the second with --create, or omit it with --skip-columns %s", text, name)
	}
	return fmt.Errorf("the table has no column %.80q: add it with --create, omit it with --skip-columns %s, "+
		"or rename all columns with --header and --skip-lines 1", text, name)
}

// hasDeviceTags reports whether s is a super table with another tag than the placeholder.
func (s schema) hasDeviceTags() bool {
	return slices.ContainsFunc(s.columns[len(s.columns)-s.tags:], func(tag sql.Column) bool {
		return s.super && tag.Name != fit.PlaceholderTag
	})
}

// bind finds the column of each kept field: by its text, or else by the name that --create gives it.
// A field without a column gets a new one, which has no type yet.
func (h *header) bind(s schema) (bindings []binding, _ error) {
	taken := map[string]bool{s.columns[s.key].Name: true}
	for _, field := range h.kept {
		text := h.texts[field]
		i := findColumn(s.columns, text, taken)
		if i < 0 {
			i = findColumn(s.columns, freeName(plainName(text, field), taken), taken)
		}
		if i < 0 {
			name := createdName(text, field, taken)
			taken[name] = true
			bindings = append(bindings, binding{Column: sql.Column{Name: name}, field: field, isNew: true})
			continue
		}
		taken[s.columns[i].Name] = true
		bindings = append(bindings, binding{Column: s.columns[i], field: field, isTag: i >= len(s.columns)-s.tags})
	}
	hasTag := slices.ContainsFunc(bindings, func(b binding) bool { return b.isTag })
	if s.hasDeviceTags() && !taken[tbname] && !hasTag {
		return nil, errors.New(`column "tbname" is missing: a super table needs it, or a tag, to select the child table`)
	}
	return bindings, nil
}
