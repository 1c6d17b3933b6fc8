package detect

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file infers the type of a column from all its values, because a type may change in the last line. It chooses only
// types that hold every value.

const minVarcharBytes = 16

// kind classifies a value that is not NULL.
type kind int

const (
	kindInteger      kind = iota
	kindLargeInteger      // a BIGINT that a DOUBLE would round
	kindFraction          // any other number
	kindPadded            // digits with a leading zero, which are a code such as 007 unless they stand among readings
	kindCode              // digits that no numeric type holds
	kindBool
	kindTime
	kindMarker // one of CommonNulls
	kindInfinity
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
func kindOf(c *convert.CellReader, s string, n convert.Notation) kind {
	s = convert.PlainSign(s)
	unsigned := convert.WithoutSign(s)
	switch {
	case c.IsState(s):
		return kindBool
	case n <= convert.NoSeparator && convert.IsDigits(unsigned):
		v, err := strconv.ParseInt(s, 10, 64)
		switch {
		case err != nil:
			return kindCode
		case len(s) > 1 && s[0] == '0':
			return kindPadded
		case v > 1<<53 || v < -1<<53:
			return kindLargeInteger
		}
		return kindInteger
	case n != convert.NotNumber:
		return kindFraction
	case slices.Contains([]string{"true", "false", "True", "False", "TRUE", "FALSE"}, s):
		return kindBool
	case convert.ContainsFold(convert.CommonNulls, s):
		return kindMarker
	case convert.ContainsFold(convert.Infinities, s):
		return kindInfinity
	case !strings.ContainsAny(s, convert.Digits):
		return kindText
	}

	if _, err := c.Times.Convert(s); !errors.Is(err, convert.ErrNotTime) {
		return kindTime
	}
	if len(s) < 40 && quantity.MatchString(s) {
		return kindQuantity
	}
	return kindText
}

// maxWords bounds profile.words.
const maxWords = 8

// Profile describes the values of one field. For a field that has a column already, it holds only
// the first four fields.
type Profile struct {
	values   int64
	MaxBytes int
	numbers  numberEvidence
	Markers  Sample // the values of kindMarker

	counts   [kinds]int64
	bits     int64    // the values 0 and 1
	signed   bool     // a number has a sign
	words    []Sample // the first distinct values that are no number
	quantity Sample
	suffix   string // of the first value of kindText
	suffixed Sample // the values of kindText, up to the first without that suffix

	// In a historian's file, the words of some devices share a column with the numbers of others.
	numericDevices int    // those with only numbers
	text           Sample // the values of kindText

	// The word NULL is no value beside numbers, booleans or times. These fields decide if there are none.
	quotedNull bool   // in quotes, as export writes that text
	bareNull   Sample // without quotes
}

// Content is what one device has had in one field so far.
type Content uint8

const (
	noContent Content = iota
	onlyNumbers
	someText
)

// Add adds a field whose column has the type t. That is col.TypeNull if it is to be inferred. device, unless nil, is
// what the device of the row has had in the field so far.
func (p *Profile) Add(cells *convert.CellReader, f *scan.Field, t col.Type, device *Content, line scan.Line) {
	if len(f.Text) <= convert.MaxVarcharBytes { // a longer text is rejected
		p.MaxBytes = max(p.MaxBytes, len(f.Text))
	}

	switch {
	case t == col.TypeNull:
		if k, hasValue := p.classify(cells, f, line); hasValue && device != nil {
			p.noteDevice(device, k)
		}
	case cells.IsNull(f, t):
	case t.Numeric() || t == col.TypeBool:
		text := strings.TrimSpace(f.Text)
		n := convert.NotationOf(text)
		p.values++
		p.numbers[n].add(text, line)
		if n == convert.NotNumber && cells.IsMarker(text) {
			p.Markers.add(text, line)
		}
	default:
		p.values++
	}
}

// noteDevice updates the content of a device for a value of kind k.
func (p *Profile) noteDevice(c *Content, k kind) {
	switch isNumber := k <= kindFraction; {
	case isNumber && *c == noContent:
		*c = onlyNumbers
		p.numericDevices++
	case !isNumber && k != kindMarker:
		p.numericDevices -= count(*c == onlyNumbers)
		*c = someText
	}
}

// classify adds a field without a column, and returns the kind of its value, if it has one.
func (p *Profile) classify(cells *convert.CellReader, f *scan.Field, line scan.Line) (_ kind, hasValue bool) {
	text := strings.TrimSpace(f.Text)
	if cells.IsNull(f, col.TypeDouble) {
		switch {
		case !scan.IsNullWord(text) || slices.Contains(cells.Nulls, text):
		case f.Quoted:
			p.quotedNull = true
		default:
			p.bareNull.add(text, line)
		}
		return 0, false
	}

	n := convert.NotationOf(text)
	k := kindOf(cells, text, n)
	p.numbers[n].add(text, line)
	p.values++
	p.counts[k]++
	p.bits += int64(count(k == kindInteger && (text == "0" || text == "1")))
	switch k {
	case kindInteger:
		p.signed = p.signed || text[0] < '0' || text[0] > '9'
	case kindMarker:
		p.Markers.add(text, line)
	case kindQuantity:
		p.quantity.add(text, line)
	case kindText:
		p.text.add(text, line)
	}
	if k == kindText && p.suffixed.Count == p.counts[k]-1 {
		if match := suffixed.FindStringSubmatch(text); match != nil && (p.suffix == "" || p.suffix == strings.TrimSpace(match[1])) {
			p.suffix = strings.Clone(strings.TrimSpace(match[1]))
			p.suffixed.add(text, line)
		}
	}

	isNewWord := k > kindCode && len(p.words) < maxWords && !slices.ContainsFunc(p.words, func(s Sample) bool { return s.Text == text })
	if isNewWord {
		p.words = append(p.words, Sample{})
		p.words[len(p.words)-1].add(text, line)
	}
	return k, true
}

func (p *Profile) count(of ...kind) (n int64) {
	for _, k := range of {
		n += p.counts[k]
	}
	return n
}

// IsEmpty reports whether the field has no value in any line.
func (p *Profile) IsEmpty() bool { return p.values == 0 && !p.quotedNull && p.bareNull.Count == 0 }

// hasReadings reports whether a number has a sign or a fraction, which a code or a count would not.
func (p *Profile) hasReadings() bool {
	return p.signed || slices.ContainsFunc(p.numbers[convert.Point:], func(s Sample) bool { return s.Count > 0 })
}

// Column returns a type that holds all values. Integers become a DOUBLE unless that could round them,
// because the next file may have fractions.
func (p *Profile) Column(name string) col.Column {
	values := p.values // without those that any numeric column takes
	if p.count(kindInteger, kindLargeInteger, kindFraction) > 0 {
		values -= p.count(kindMarker)
	}
	integers := p.count(kindInteger)
	if p.hasReadings() {
		integers += p.count(kindPadded)
	}

	t := col.TypeDouble
	switch values {
	case 0: // only the word NULL
		return p.TextColumn(name)
	case integers + p.count(kindFraction):
	case integers + p.count(kindLargeInteger):
		t = col.TypeBigInt
	case p.count(kindBool) + p.bits:
		t = col.TypeBool
	case integers + p.count(kindFraction, kindBool): // doubt refuses it, unless --true and --false name the words
	case p.count(kindTime):
		t = col.TypeTimestamp
	default:
		return p.TextColumn(name)
	}
	return col.Column{Name: name, Type: t, Length: t.Width()}
}

// TextColumn returns a VARCHAR that holds all values.
func (p *Profile) TextColumn(name string) col.Column {
	return col.Column{Name: name, Type: col.TypeVarchar, Length: VarcharLength(p.MaxBytes)}
}

// VarcharLength returns the length to declare for texts of up to MaxBytes.
func VarcharLength(maxBytes int) int {
	length := minVarcharBytes
	for length < maxBytes {
		length *= 2
	}
	return min(length, convert.MaxVarcharBytes)
}

// Doubt returns an error if column could give measurements a type in which they are no numbers, or
// reject some of them.
func (p *Profile) Doubt(cells *convert.CellReader) error {
	numbers := p.count(kindInteger, kindLargeInteger, kindFraction)
	words := slices.DeleteFunc(slices.Clone(p.words), func(s Sample) bool {
		return cells.IsState(s.Text) || numbers > 0 && cells.IsMarker(s.Text)
	})
	quantities, texts := p.quantity, p.count(kindBool, kindTime, kindText)
	if p.suffixed.Count == texts && len(p.words) > 1 {
		quantities.Merge(p.suffixed)
		texts = 0
	}
	isState := func(s Sample) bool { return convert.ContainsFold(convert.CommonStates, s.Text) }
	hasDigits := func(s Sample) bool {
		isKnown := convert.ContainsFold(convert.CommonNulls, s.Text) || convert.ContainsFold(convert.Infinities, s.Text)
		return strings.ContainsFunc(s.Text, unicode.IsDigit) && !isKnown
	}
	// However often a broken sensor writes Bad Input, it has few different words.
	mayBeFaults := len(p.words) < maxWords && (p.hasReadings() || !slices.ContainsFunc(words, hasDigits))
	isText := texts > numbers+quantities.Count && (numbers == 0 || len(p.words) > 1 && !mayBeFaults)
	t, unreadable := p.Column("").Type, p.numbers.unreadable(cells)

	switch {
	case p.values == 0 && p.bareNull.Count > 0:
		return fmt.Errorf("line %v has %q, and no line has another value: if that means no value, use --null '%[2]s'",
			p.bareNull.Line, p.bareNull.Text)
	case t.Numeric() && unreadable.Count > 0:
		return fmt.Errorf("line %v has %q, but other numbers have another decimal separator: correct the file",
			unreadable.Line, unreadable.Text)
	case p.numericDevices > 0 && p.text.Count > 0 && (texts > numbers || len(words) == 0):
		return fmt.Errorf("line %v has %q, which would make text of the numbers of other devices: %s",
			p.text.Line, p.text.Text, convert.StateAdvice+", or give each signal a column with --split")
	case len(words) == 0, t == col.TypeBool, isText && !t.Numeric():
		return nil
	case quantities.Count > 0 && p.count(kindPadded, kindCode) == 0:
		return fmt.Errorf("line %v has %q, which would be stored as text: export the file with plain numbers, without units",
			quantities.Line, quantities.Text)
	case p.count(kindMarker, kindInfinity) == p.values:
		return fmt.Errorf("line %v has %q, and no line has a number: if that means no value, use %s",
			words[0].Line, words[0].Text, nullFlags(words))
	case numbers == 0:
		return nil
	case slices.ContainsFunc(words, isState): // --null would discard values
		word := words[slices.IndexFunc(words, isState)]
		return fmt.Errorf("line %v has %q among numbers: %s", word.Line, word.Text, convert.StateAdvice)
	case slices.ContainsFunc(words, hasDigits):
		word := words[slices.IndexFunc(words, hasDigits)]
		return fmt.Errorf("line %v has %q among numbers: export the file with plain numbers, without units", word.Line, word.Text)
	}
	return fmt.Errorf("line %v has %q among numbers: if that means no value, use %s", words[0].Line, words[0].Text, nullFlags(words))
}

func nullFlags(words []Sample) string {
	flags := make([]string, len(words))
	for i, word := range words {
		flags[i] = "--null '" + strings.ReplaceAll(screen.Printable(word.Text), "'", `'\''`) + "'"
	}
	return strings.Join(flags, " ")
}
