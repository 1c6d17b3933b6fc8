package csvfile

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file infers the table for --create. It reads the whole file, because a type may change in the
// last line, and it chooses only types that hold every value.
// A field without values gets no column, because any type could be wrong for the next file.

const (
	createdKey      = "ts" // the name of the timestamp
	minVarcharBytes = 16
)

// kind classifies a value that is not NULL.
type kind int

const (
	kindInteger      kind = iota
	kindLargeInteger      // a BIGINT that a DOUBLE would round
	kindFraction
	kindCode        // digits that no numeric type preserves, such as 007
	kindOtherNumber // a number with the other decimal separator
	kindBool
	kindTime
	kindText
	kinds
)

func (c cellReader) kindOf(s string) kind {
	if unsigned := withoutSign(s); isDigits(unsigned) {
		n, err := strconv.ParseInt(s, 10, 64)
		hasLeadingZero := len(unsigned) > 1 && unsigned[0] == '0'
		switch {
		case err != nil || hasLeadingZero:
			return kindCode
		case n > 1<<53 || n < -1<<53:
			return kindLargeInteger
		}
		return kindInteger
	}

	isNumber := func(f Format) bool {
		v, err := f.parseNumber(s, sql.TypeDouble)
		return err == nil && math.Abs(v.Float) <= math.MaxFloat64
	}
	switch {
	case isNumber(c.format):
		return kindFraction
	case isNumber(Format{DecimalComma: !c.format.DecimalComma}):
		return kindOtherNumber
	case slices.Contains([]string{"true", "false", "True", "False", "TRUE", "FALSE"}, s):
		return kindBool
	}
	if _, err := c.times.convert(s); !errors.Is(err, errNotTime) {
		return kindTime
	}
	return kindText
}

// sample is a value and its line.
type sample struct {
	text string
	line int64
}

// newSample keeps only the start of a long text in memory.
func newSample(text string, line int64) sample {
	return sample{strings.Clone(sql.Truncate(text, 40)), line}
}

// profile describes the values of one field.
type profile struct {
	values       int64
	counts       [kinds]int64
	maxBytes     int
	word         sample // the first value that is no kind of number
	severalWords bool
	otherNumber  sample // the first of kindOtherNumber

	// The word NULL is no value beside numbers, booleans or times. These fields decide if there are none.
	quotedNull bool   // in quotes, as export writes that text
	bareNull   sample // the first without quotes
}

func (p *profile) add(c *csvCodec, f Field, line int64) {
	p.maxBytes = max(p.maxBytes, len(f.Text))
	text := strings.TrimSpace(f.Text)
	if c.cells.isNull(f, sql.TypeDouble) {
		switch {
		case !isNullWord(text) || slices.Contains(c.Nulls, text):
		case f.quoted:
			p.quotedNull = true
		case p.bareNull.line == 0 && !c.cells.isNull(f, sql.TypeVarchar):
			p.bareNull = newSample(text, line)
		}
		return
	}
	k := c.cells.kindOf(text)
	p.values++
	p.counts[k]++
	isWord := k > kindOtherNumber
	switch {
	case k == kindOtherNumber && p.otherNumber.line == 0:
		p.otherNumber = newSample(text, line)
	case isWord && p.word.line == 0:
		p.word = newSample(text, line)
	case isWord && text != p.word.text:
		p.severalWords = true
	}
}

func (p *profile) count(of ...kind) (n int64) {
	for _, k := range of {
		n += p.counts[k]
	}
	return n
}

func (p *profile) isEmpty() bool { return p.values == 0 && !p.quotedNull && p.bareNull.line == 0 }

// column returns a type that holds all values. Integers become a DOUBLE unless that could round them,
// because the next file may have fractions.
func (p *profile) column(name string) sql.Column {
	t := sql.TypeDouble
	switch p.values {
	case 0: // only the word NULL
		return p.textColumn(name)
	case p.count(kindInteger, kindFraction):
	case p.count(kindInteger, kindLargeInteger):
		t = sql.TypeBigInt
	case p.count(kindBool):
		t = sql.TypeBool
	case p.count(kindTime):
		t = sql.TypeTimestamp
	default:
		return p.textColumn(name)
	}
	return sql.Column{Name: name, Type: t, Length: t.Width()}
}

func (p *profile) textColumn(name string) sql.Column {
	return sql.Column{Name: name, Type: sql.TypeVarchar, Length: varcharLength(p.maxBytes)}
}

// varcharLength returns the length to declare for texts of up to maxBytes.
func varcharLength(maxBytes int) int {
	length := minVarcharBytes
	for length < maxBytes {
		length *= 2
	}
	return min(length, maxVarcharBytes)
}

// doubt returns an error if the field would become text, although it may hold measurements.
func (p *profile) doubt() error {
	numbers := p.count(kindInteger, kindLargeInteger, kindFraction, kindOtherNumber)
	words := p.count(kindBool, kindTime, kindText)
	mostlyWords := words > numbers && p.severalWords
	switch {
	case p.values == 0 && p.bareNull.line > 0:
		return fmt.Errorf("line %d has %q, and no line has another value: if that means no value, use --null '%[2]s'",
			p.bareNull.line, p.bareNull.text)
	case numbers == 0 || mostlyWords:
		return nil
	case p.otherNumber.line > 0 && strings.Contains(p.otherNumber.text, ","):
		return fmt.Errorf("line %d has %q: if that is a decimal comma, use --decimal-comma", p.otherNumber.line, p.otherNumber.text)
	case p.otherNumber.line > 0:
		return fmt.Errorf("line %d has %q: if that is a decimal point, omit --decimal-comma", p.otherNumber.line, p.otherNumber.text)
	case strings.ContainsAny(p.word.text, digits): // --null would discard a measurement
		return fmt.Errorf("line %d has %q among numbers: export the file without units and thousands separators", p.word.line, p.word.text)
	case words > 0:
		return fmt.Errorf("line %d has %q among numbers: if that means no value, use --null '%[2]s'",
			p.word.line, screen.Printable(p.word.text))
	}
	return nil
}

// profileFields reads the whole file. It ignores lines without a valid time, such as a line of units.
func (c *csvCodec) profileFields(ctx context.Context, fields []int) ([]profile, error) {
	profiles := make([]profile, len(c.header.texts))
	var firstFault error
	valid := false
	err := c.eachRecord(ctx, func(rec record) (bool, error) {
		r := &row{record: rec}
		if r.fault == nil {
			r.fault = c.readTime(r)
		}
		if r.fault != nil {
			if firstFault == nil {
				firstFault = r.describeFault()
			}
			return true, nil
		}

		valid = true
		for _, i := range fields {
			if !utf8.ValidString(r.fields[i].Text) {
				return false, fmt.Errorf("line %d of %s is not in UTF-8: %s", r.line, c.in.name, encodingAdvice)
			}
			profiles[i].add(c, r.fields[i], r.line)
		}
		return true, nil
	})

	if err == nil && !valid && firstFault != nil {
		return nil, c.nothingValid(firstFault)
	}
	return profiles, err
}

// inferSchema returns the table for the file. If doubt is not nil, that table should not be created
// without the user's decision.
func (c *csvCodec) inferSchema(ctx context.Context) (s schema, doubt, err error) {
	tagFields, err := c.header.find("--tags", c.Tags)
	if err != nil {
		return s, nil, err
	}
	profiles, err := c.profileFields(ctx, c.header.kept)
	if err != nil {
		return s, nil, err
	}

	columns := []sql.Column{{Name: createdKey, Type: sql.TypeTimestamp, Length: sql.TypeTimestamp.Width()}}
	var tags []sql.Column
	taken := map[string]bool{createdKey: true}
	for _, i := range c.header.kept {
		name := createdName(c.header.texts[i], i, taken)
		taken[name] = true
		switch p := &profiles[i]; {
		case name == tbname:
		case slices.Contains(tagFields, i):
			tags = append(tags, p.textColumn(name))
		case !p.isEmpty():
			columns = append(columns, p.column(name))
			if err := p.doubt(); err != nil && doubt == nil {
				doubt = fmt.Errorf("cannot infer the type of column %s: %w; "+
					"otherwise create the table in SQL, starting from the output of --dry-run", name, err)
			}
		}
	}

	switch {
	case len(tags) < len(tagFields):
		return s, nil, errors.New("--tags must not name tbname, the time, a skipped column, or one column twice")
	case len(columns) == 1:
		return s, nil, fmt.Errorf("cannot create %s: the file has no values besides the time and the tags", c.Table)
	}
	if len(tags) == 0 { // InfluxQL, PromQL and streams read only super tables
		tags = []sql.Column{{Name: fit.PlaceholderTag, Type: sql.TypeNChar, Length: 1}}
	}
	return newSchema(columns, tags), doubt, nil
}

// inferNewColumns sets the types of the new columns in c.bindings, and removes those without values.
// It does not alter the table.
func (c *csvCodec) inferNewColumns(ctx context.Context) error {
	var fields []int
	for _, b := range c.bindings {
		if b.isNew {
			fields = append(fields, b.field)
		}
	}
	if len(fields) == 0 {
		return nil
	}

	profiles, err := c.profileFields(ctx, fields)
	if err != nil {
		return err
	}

	c.bindings = slices.DeleteFunc(c.bindings, func(b binding) bool { return b.isNew && profiles[b.field].isEmpty() })
	for i, b := range c.bindings {
		if !b.isNew {
			continue
		}
		if !c.Create || b.Name == tbname {
			return c.header.noColumn(c.schema, b.field)
		}
		if err := profiles[b.field].doubt(); err != nil {
			return fmt.Errorf("cannot infer the type of column %s: %w; otherwise add it with ALTER TABLE", b.Name, err)
		}
		c.bindings[i].Column = profiles[b.field].column(b.Name)
	}
	return nil
}

// checkTags returns an error if --tags names a field that is not a tag of the existing table.
func (c *csvCodec) checkTags() error {
	fields, err := c.header.find("--tags", c.Tags)
	for _, b := range c.bindings {
		if slices.Contains(fields, b.field) && !b.isTag {
			return fmt.Errorf("%s exists, and %s is not one of its tags: drop the table, or choose another name", c.Table, b.Name)
		}
	}
	return err
}

// createStatement returns the statement that creates a super table with the schema s.
func createStatement(table sql.TableName, s schema) string {
	list := func(columns []sql.Column) string {
		texts := make([]string, len(columns))
		for i, c := range columns {
			texts[i] = c.String()
		}
		return strings.Join(texts, ", ")
	}
	firstTag := len(s.columns) - s.tags
	return fmt.Sprintf("CREATE STABLE IF NOT EXISTS %s (%s) TAGS (%s)", table, list(s.columns[s.key:firstTag]), list(s.columns[firstTag:]))
}
