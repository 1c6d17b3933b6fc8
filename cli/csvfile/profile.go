package csvfile

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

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
	kindMarker // one of commonNulls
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
func kindOf(c *cellReader, s string, n notation) kind {
	s = plainSign(s)
	unsigned := withoutSign(s)
	switch {
	case c.isState(s):
		return kindBool
	case n <= noSeparator && isDigits(unsigned):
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
	case n != notNumber:
		return kindFraction
	case slices.Contains([]string{"true", "false", "True", "False", "TRUE", "FALSE"}, s):
		return kindBool
	case containsFold(commonNulls, s):
		return kindMarker
	case containsFold(infinities, s):
		return kindInfinity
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
const maxWords = 8

// profile describes the values of one field. For a field that has a column already, it holds only
// the first four fields.
type profile struct {
	values   int64
	maxBytes int
	numbers  numberEvidence
	markers  sample // the values of kindMarker

	counts   [kinds]int64
	bits     int64    // the values 0 and 1
	signed   bool     // a number has a sign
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

// add adds a field whose column has the type t. That is col.TypeNull if it is to be inferred. device, unless nil, is
// what the device of the row has had in the field so far.
func (p *profile) add(cells *cellReader, f *Field, t col.Type, device *content, line Line) {
	if len(f.Text) <= maxVarcharBytes { // a longer text is rejected
		p.maxBytes = max(p.maxBytes, len(f.Text))
	}

	switch {
	case t == col.TypeNull:
		if k, hasValue := p.classify(cells, f, line); hasValue && device != nil {
			p.noteDevice(device, k)
		}
	case cells.isNull(f, t):
	case t.Numeric() || t == col.TypeBool:
		text := strings.TrimSpace(f.Text)
		n := notationOf(text)
		p.values++
		p.numbers[n].add(text, line)
		if n == notNumber && cells.isMarker(text) {
			p.markers.add(text, line)
		}
	default:
		p.values++
	}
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

// classify adds a field without a column, and returns the kind of its value, if it has one.
func (p *profile) classify(cells *cellReader, f *Field, line Line) (_ kind, hasValue bool) {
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
	k := kindOf(cells, text, n)
	p.numbers[n].add(text, line)
	p.values++
	p.counts[k]++
	p.bits += int64(count(k == kindInteger && (text == "0" || text == "1")))
	switch k {
	case kindInteger:
		p.signed = p.signed || text[0] < '0' || text[0] > '9'
	case kindMarker:
		p.markers.add(text, line)
	case kindQuantity:
		p.quantity.add(text, line)
	case kindText:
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

func (p *profile) isEmpty() bool { return p.values == 0 && !p.quotedNull && p.bareNull.count == 0 }

// hasReadings reports whether a number has a sign or a fraction, which a code or a count would not.
func (p *profile) hasReadings() bool {
	return p.signed || p.numbers.of(point, comma, groupedPoint, groupedComma, unclearPoint, unclearComma).count > 0
}

// column returns a type that holds all values. Integers become a DOUBLE unless that could round them,
// because the next file may have fractions.
func (p *profile) column(name string) col.Column {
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
		return p.textColumn(name)
	case integers + p.count(kindFraction):
	case integers + p.count(kindLargeInteger):
		t = col.TypeBigInt
	case p.count(kindBool) + p.bits:
		t = col.TypeBool
	case integers + p.count(kindFraction, kindBool): // doubt refuses it, unless --true and --false name the words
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
	words := slices.DeleteFunc(slices.Clone(p.words), func(s sample) bool {
		return cells.isState(s.text) || numbers > 0 && cells.isMarker(s.text)
	})
	quantities, texts := p.quantity, p.count(kindBool, kindTime, kindText)
	if p.suffixed.count == texts && len(p.words) > 1 {
		quantities.merge(p.suffixed)
		texts = 0
	}
	isState := func(s sample) bool { return containsFold(commonStates, s.text) }
	hasDigits := func(s sample) bool {
		return strings.ContainsFunc(s.text, unicode.IsDigit) && !containsFold(commonNulls, s.text) && !containsFold(infinities, s.text)
	}
	// However often a broken sensor writes Bad Input, it has few different words.
	mayBeFaults := len(p.words) < maxWords && (p.hasReadings() || !slices.ContainsFunc(words, hasDigits))
	isText := texts > numbers+quantities.count && (numbers == 0 || len(p.words) > 1 && !mayBeFaults)
	t, unreadable := p.column("").Type, p.numbers.unreadable(cells)

	switch {
	case p.values == 0 && p.bareNull.count > 0:
		return fmt.Errorf("line %v has %q, and no line has another value: if that means no value, use --null '%[2]s'",
			p.bareNull.line, p.bareNull.text)
	case t.Numeric() && unreadable.count > 0:
		return fmt.Errorf("line %v has %q, but other numbers have another decimal separator: correct the file",
			unreadable.line, unreadable.text)
	case p.numericDevices > 0 && p.text.count > 0 && (texts > numbers || len(words) == 0):
		return fmt.Errorf("line %v has %q, which would make text of the numbers of other devices: %s",
			p.text.line, p.text.text, stateAdvice+", or give each signal a column with --split")
	case len(words) == 0, t == col.TypeBool, isText && !t.Numeric():
		return nil
	case quantities.count > 0 && p.count(kindPadded, kindCode) == 0:
		return fmt.Errorf("line %v has %q, which would be stored as text: export the file with plain numbers, without units",
			quantities.line, quantities.text)
	case p.count(kindMarker, kindInfinity) == p.values:
		return fmt.Errorf("line %v has %q, and no line has a number: if that means no value, use %s",
			words[0].line, words[0].text, nullFlags(words))
	case numbers == 0:
		return nil
	case slices.ContainsFunc(words, isState): // --null would discard values
		word := words[slices.IndexFunc(words, isState)]
		return fmt.Errorf("line %v has %q among numbers: %s", word.line, word.text, stateAdvice)
	case slices.ContainsFunc(words, hasDigits):
		word := words[slices.IndexFunc(words, hasDigits)]
		return fmt.Errorf("line %v has %q among numbers: export the file with plain numbers, without units", word.line, word.text)
	}
	return fmt.Errorf("line %v has %q among numbers: if that means no value, use %s", words[0].line, words[0].text, nullFlags(words))
}

func nullFlags(words []sample) string {
	flags := make([]string, len(words))
	for i, word := range words {
		flags[i] = "--null '" + strings.ReplaceAll(screen.Printable(word.text), "'", `'\''`) + "'"
	}
	return strings.Join(flags, " ")
}
