package csvfile

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file infers the table for --create from the survey of the whole file, because a type may change in the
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
	kindFraction          // any other number
	kindCode              // digits that no numeric type preserves, such as 007
	kindBool
	kindTime
	kindMarker   // one of commonNulls
	kindQuantity // a number with a unit, or in a notation that import does not read
	kindText
	kinds
)

// quantity matches 5 bar, 1.5kW, 45%, $5, (5), 5- and 1,23,456.5. It does not match a code such as 12A.
var quantity = regexp.MustCompile(`^(?:` + strings.Join([]string{
	amount + `\p{Zs}?[%‰°℃℉\p{Sc}] ?\pL{0,2}(?:/\pL+)?`,
	amount + `\p{Zs}\pL[\pL²³23/·]{0,7}`,
	amount + `(?i:[kmµ]?(?:wh?|va?|var|hz|pa|bar)|[km][vag]|[mck]m|m[s3³]|rpm|ppm)(?:/\pL+)?`,
	amount + `-`,
	`[-+−]?\d+[.,]\d+\pL[\pL²³23/]{0,7}`,
	`(?:-?[A-Z]{0,2}\p{Sc}|[<>≤≥]) ?-?[\d.,]+`,
	`[A-Z]{3} -?[\d.,']+[.,]\d\d`, // EUR 12.50
	`\([\d.,]+\)`,
	`-?\d\d?(?:,\d\d)+,\d{3}(?:\.\d+)?`,
}, "|") + `)$`)

// amount is the number in a quantity.
const amount = `[-+−<>]? ?\.?\d+(?:[.,'\p{Zs}]\d+)*`

// suffixed matches a number and a word. That is a code such as 12A, unless all values of a column have the same word.
var suffixed = regexp.MustCompile(`^[-+−]?(?:0|[1-9]\d*)(?:[.,]\d+)*(\p{Zs}?[\pL\pS%‰*(][\pL\pS%‰²³23/·.() ]{0,15}|\p{Zs}1/\pL+)$`)

// kindOf classifies s, which has the notation n.
func (c *cellReader) kindOf(s string, n notation) kind {
	s = plainMinus(s)
	unsigned := withoutSign(s)
	switch {
	case c.isState(s):
		return kindBool
	case n <= noSeparator && isDigits(unsigned):
		v, err := strconv.ParseInt(s, 10, 64)
		hasLeadingZero := len(unsigned) > 1 && unsigned[0] == '0'
		switch {
		case err != nil || hasLeadingZero:
			return kindCode
		case v > 1<<53 || v < -1<<53:
			return kindLargeInteger
		}
		return kindInteger
	case n != notNumber:
		return kindFraction
	case slices.Contains([]string{"true", "false", "True", "False", "TRUE", "FALSE"}, s):
		return kindBool
	case containsFold(commonNulls, s):
		return kindMarker
	case !strings.ContainsAny(s, digits):
		return kindText
	}

	if _, err := c.times.convert(s); !errors.Is(err, errNotTime) {
		return kindTime
	}
	if len(s) < 40 && quantity.MatchString(s) {
		return kindQuantity
	}
	return kindText
}

// maxWords bounds profile.words.
const maxWords = 4

// profile describes the values of one field. For a field that has a column already, it holds only
// maxBytes and numbers.
type profile struct {
	maxBytes int
	numbers  numberEvidence

	values   int64
	counts   [kinds]int64
	bits     int64    // the values 0 and 1
	words    []sample // the first distinct values that are no number
	quantity sample
	suffix   string // of the first value of kindText
	suffixed sample // the values of kindText, up to the first without that suffix

	// In a historian's file, the words of some devices share a column with the numbers of others.
	numericDevices int    // those with only numbers
	text           sample // the values of kindText

	// The word NULL is no value beside numbers, booleans or times. These fields decide if there are none.
	quotedNull bool   // in quotes, as export writes that text
	bareNull   sample // without quotes
}

// content is what one device has had in one field so far.
type content uint8

const (
	noContent content = iota
	onlyNumbers
	someText
)

// profile adds the fields of a row to c.profiles. d is its device, or nil if that is invalid.
func (c *csvCodec) profile(fields []Field, d *device, line int64) error {
	for i := range c.bindings {
		b := &c.bindings[i]
		f, p := &fields[b.field], &c.profiles[b.field]
		if len(f.Text) <= maxVarcharBytes { // a longer text is rejected
			p.maxBytes = max(p.maxBytes, len(f.Text))
		}
		switch {
		case b.isNew && !utf8.ValidString(f.Text):
			return fmt.Errorf("line %d is not in UTF-8: %s", line, encodingAdvice)
		case b.Type == col.TypeNull:
			k, hasValue := p.add(&c.cells, f, line)
			if hasValue && d != nil && len(c.identifying) > 0 {
				p.noteDevice(&d.contents[i], k)
			}
		case b.Type.Numeric() && !c.cells.isNull(f, b.Type):
			text := strings.TrimSpace(f.Text)
			p.numbers[notationOf(text)].add(text, line)
		}
	}
	return nil
}

// noteDevice updates the content of a device for a value of kind k.
func (p *profile) noteDevice(c *content, k kind) {
	switch isNumber := k <= kindFraction; {
	case isNumber && *c == noContent:
		*c = onlyNumbers
		p.numericDevices++
	case !isNumber && k != kindMarker:
		p.numericDevices -= count(*c == onlyNumbers)
		*c = someText
	}
}

// add adds one field, and returns the kind of its value, if it has one.
func (p *profile) add(cells *cellReader, f *Field, line int64) (_ kind, hasValue bool) {
	text := strings.TrimSpace(f.Text)
	if cells.isNull(f, col.TypeDouble) {
		switch {
		case !isNullWord(text) || slices.Contains(cells.nulls, text):
		case f.quoted:
			p.quotedNull = true
		default:
			p.bareNull.add(text, line)
		}
		return 0, false
	}

	n := notationOf(text)
	k := cells.kindOf(text, n)
	p.numbers[n].add(text, line)
	p.values++
	p.counts[k]++
	p.bits += int64(count(k == kindInteger && (text == "0" || text == "1")))
	if k == kindQuantity {
		p.quantity.add(text, line)
	}
	if k == kindText {
		p.text.add(text, line)
	}
	if k == kindText && p.suffixed.count == p.counts[k]-1 {
		if match := suffixed.FindStringSubmatch(text); match != nil && (p.suffix == "" || p.suffix == strings.TrimSpace(match[1])) {
			p.suffix = strings.Clone(strings.TrimSpace(match[1]))
			p.suffixed.add(text, line)
		}
	}

	isNewWord := k > kindCode && len(p.words) < maxWords && !slices.ContainsFunc(p.words, func(s sample) bool { return s.text == text })
	if isNewWord {
		p.words = append(p.words, sample{})
		p.words[len(p.words)-1].add(text, line)
	}
	return k, true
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
func (p *profile) column(name string) col.Column {
	t := col.TypeDouble
	switch p.values {
	case 0: // only the word NULL
		return p.textColumn(name)
	case p.count(kindInteger, kindFraction):
	case p.count(kindInteger, kindLargeInteger):
		t = col.TypeBigInt
	case p.count(kindBool) + p.bits:
		t = col.TypeBool
	case p.count(kindInteger, kindFraction, kindBool): // doubt refuses it, unless --true and --false name the words
	case p.count(kindTime):
		t = col.TypeTimestamp
	default:
		return p.textColumn(name)
	}
	return col.Column{Name: name, Type: t, Length: t.Width()}
}

func (p *profile) textColumn(name string) col.Column {
	return col.Column{Name: name, Type: col.TypeVarchar, Length: varcharLength(p.maxBytes)}
}

// varcharLength returns the length to declare for texts of up to maxBytes.
func varcharLength(maxBytes int) int {
	length := minVarcharBytes
	for length < maxBytes {
		length *= 2
	}
	return min(length, maxVarcharBytes)
}

// doubt returns an error if column could give measurements a type in which they are no numbers, or
// reject some of them.
func (p *profile) doubt(cells *cellReader) error {
	numbers := p.count(kindInteger, kindLargeInteger, kindFraction)
	words := slices.DeleteFunc(slices.Clone(p.words), func(s sample) bool { return cells.isState(s.text) })
	quantities, texts := p.quantity, p.count(kindBool, kindTime, kindText)
	if p.suffixed.count == texts && len(p.words) > 1 {
		quantities.merge(p.suffixed)
		texts = 0
	}
	isText := texts > numbers+quantities.count && (numbers == 0 || len(p.words) > 1)
	isState := func(s sample) bool { return containsFold(commonStates, s.text) }
	hasDigits := func(s sample) bool {
		return strings.ContainsFunc(s.text, unicode.IsDigit) && !containsFold(commonNulls, s.text)
	}
	t, unreadable := p.column("").Type, p.numbers.unreadable(cells)

	switch {
	case p.values == 0 && p.bareNull.count > 0:
		return fmt.Errorf("line %d has %q, and no line has another value: if that means no value, use --null '%[2]s'",
			p.bareNull.line, p.bareNull.text)
	case t.Numeric() && unreadable.count > 0:
		return fmt.Errorf("line %d has %q, but other numbers have another decimal separator: correct the file",
			unreadable.line, unreadable.text)
	case p.numericDevices > 0 && p.text.count > 0 && (isText || len(words) == 0):
		return fmt.Errorf("line %d has %q, which would make text of the numbers of other devices: %s",
			p.text.line, p.text.text, stateAdvice)
	case len(words) == 0, t == col.TypeBool, isText && !t.Numeric():
		return nil
	case quantities.count > 0 && p.count(kindCode) == 0:
		return fmt.Errorf("line %d has %q, which would be stored as text: export the file with plain numbers, without units",
			quantities.line, quantities.text)
	case p.count(kindMarker) == p.values:
		return fmt.Errorf("line %d has %q, and no line has a number: if that means no value, use %s",
			words[0].line, words[0].text, nullFlags(words))
	case numbers == 0:
		return nil
	case slices.ContainsFunc(words, isState): // --null would discard values
		word := words[slices.IndexFunc(words, isState)]
		return fmt.Errorf("line %d has %q among numbers: %s", word.line, word.text, stateAdvice)
	case slices.ContainsFunc(words, hasDigits):
		word := words[slices.IndexFunc(words, hasDigits)]
		return fmt.Errorf("line %d has %q among numbers: export the file with plain numbers, without units", word.line, word.text)
	}
	return fmt.Errorf("line %d has %q among numbers: if that means no value, use %s", words[0].line, words[0].text, nullFlags(words))
}

func nullFlags(words []sample) string {
	flags := make([]string, len(words))
	for i, word := range words {
		flags[i] = "--null '" + strings.ReplaceAll(screen.Printable(word.text), "'", `'\''`) + "'"
	}
	return strings.Join(flags, " ")
}

// inferTypes sets the types of the new columns in c.bindings, and removes those without values. It does
// not alter the table. If doubt is not nil, the types should not be used without the user's decision.
func (c *csvCodec) inferTypes() (doubt, err error) {
	c.bindings = slices.DeleteFunc(c.bindings, func(b binding) bool { return b.Type == col.TypeNull && c.profiles[b.field].isEmpty() })
	for i, b := range c.bindings {
		switch p := &c.profiles[b.field]; {
		case !b.isNew:
		case !c.Create || b.Name == tbname:
			return nil, fmt.Errorf("match the header of %s with %s: %w", c.in.name, c.Table, c.header.noColumn(c.schema, b.field))
		case b.isTag:
			c.bindings[i].Column = p.textColumn(b.Name)
		default:
			c.bindings[i].Column = p.column(b.Name)
			if err := p.doubt(&c.cells); err != nil && doubt == nil {
				doubt = fmt.Errorf("cannot infer the type of column %s: %w; "+
					"otherwise create the column in SQL, starting from the output of --dry-run", b.Name, err)
			}
		}
	}
	return doubt, nil
}

// placeholderTag is the tag of a table without devices. InfluxQL, PromQL and streams read only super tables.
var placeholderTag = col.Column{Name: fit.PlaceholderTag, Type: col.TypeNChar, Length: 1}

// emptySchema is the schema of a table before --create adds the columns of the file.
func emptySchema() schema {
	key := col.Column{Name: createdKey, Type: col.TypeTimestamp, Length: col.TypeTimestamp.Width()}
	return newSchema([]col.Column{key}, []col.Column{placeholderTag})
}

// markNewTags turns the bindings that --tags, --set and --columns-as name into tags of a new table.
func (c *csvCodec) markNewTags() error {
	fields, err := c.header.find("--tags", c.Tags)
	if err != nil {
		return err
	}
	found := 0
	for i, b := range c.bindings {
		isNamed := slices.Contains(fields, b.field)
		if b.isNew && (isNamed || c.header.isAddedTag(b.field)) {
			c.bindings[i].isTag, c.bindings[i].Type, c.bindings[i].Length = true, col.TypeVarchar, maxVarcharBytes
			found += count(isNamed)
		}
	}
	if found < len(fields) {
		return errors.New("--tags must not name tbname, the time, a skipped column, or one column twice")
	}
	return nil
}

// inferredSchema returns the schema that has the new columns in c.bindings.
func (c *csvCodec) inferredSchema() (schema, error) {
	columns := []col.Column{c.schema.columns[c.schema.key]}
	var tags []col.Column
	for _, b := range c.bindings {
		switch {
		case !b.isNew:
		case b.isTag:
			tags = append(tags, b.Column)
		default:
			columns = append(columns, b.Column)
		}
	}
	if len(columns) == 1 {
		return c.schema, fmt.Errorf("cannot create %s: the file has no values besides the time and the tags", c.Table)
	}
	if len(tags) == 0 {
		tags = []col.Column{placeholderTag}
	}
	return newSchema(columns, tags), nil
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
	list := func(columns []col.Column) string {
		texts := make([]string, len(columns))
		for i, c := range columns {
			texts[i] = sql.Declare(c)
		}
		return strings.Join(texts, ", ")
	}
	firstTag := len(s.columns) - s.tags
	return fmt.Sprintf("CREATE STABLE IF NOT EXISTS %s (%s) TAGS (%s)", table, list(s.columns[s.key:firstTag]), list(s.columns[firstTag:]))
}
