package detect

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file derives the name of a column from the text in a header.

var superscripts = strings.NewReplacer("²", "2", "³", "3")

// numberBytes is reserved for the suffix that FreeName adds.
const numberBytes = len("_99999")

// PlainName returns the name for the field with the index i: "Flow (m³/h)" becomes flow_m3_h.
func PlainName(text string, i int) string {
	words := strings.FieldsFunc(superscripts.Replace(strings.ToLower(text)), func(r rune) bool {
		return !unicode.In(r, unicode.Letter, unicode.Mark, unicode.Digit)
	})
	if len(words) == 0 {
		return fmt.Sprint("column", i+1)
	}
	return printable.Truncate(strings.Join(words, "_"), sql.MaxName-numberBytes)
}

// Sign matches the signs that distinguish A+ from A-, or two units. A hyphen between two words or two spaces is no sign.
var Sign = regexp.MustCompile(`[+<>−≤≥↑↓‰℃℉\p{Sc}]|[\pL\d][-–]($|[^\pL\d])|(^|[^\pL\d])[-–][\pL\d]|\s[-–]\s*($|[(\[])`)

var (
	signWords = strings.NewReplacer("+", " plus ", "-", " minus ", "−", " minus ", "–", " minus ",
		"<", " lt ", ">", " gt ", "≤", " le ", "≥", " ge ", "↑", " up ", "↓", " down ",
		"‰", " permille ", "℃", " c ", "℉", " f ", "$", " dollar ", "€", " euro ", "£", " pound ", "¥", " yen ")
	SignWord = regexp.MustCompile(`^` + anySignWord + `_|_` + anySignWord + `\b|_` + anySignWord + `(_)`)
)

const anySignWord = `(plus|minus|lt|gt|le|ge|up|down|permille|c|f|dollar|euro|pound|yen|u[0-9a-f]{4})`

var (
	currency = regexp.MustCompile(`\p{Sc}`)

	// milli matches the prefix of a unit that is common with mega too. In small letters, mW and MW would be equal.
	Milli = regexp.MustCompile(`(^|\PL)m(Wh?|Pa|Hz|J|[ΩΩ]|[Oo]hm|VAh?|(?i:var)h?)($|\PL)`)
)

// SpelledName is PlainName with words for what that drops: "A- (kWh)" becomes a_minus_kwh, and "P (mW)" p_milli_w.
func SpelledName(text string, i int) string {
	text = Sign.ReplaceAllStringFunc(text, signWords.Replace)
	text = currency.ReplaceAllStringFunc(text, func(s string) string { return fmt.Sprintf(" u%04x ", []rune(s)[0]) })
	return PlainName(Milli.ReplaceAllString(text, "$1 milli $2$3"), i)
}

// sensorPath matches a name such as Line2.Zone3.Temp.
var sensorPath = regexp.MustCompile(`^\pL[\pL\d_-]*(\.[\pL\d_-]+)+$`)

// OwnName returns the name of a new column for the field with the index i. It depends on no other field.
// The path of a sensor stays as it is, because a collector would keep it too.
func OwnName(text string, i int) string {
	if sensorPath.MatchString(text) && len(text) <= sql.MaxName {
		return text
	}
	return SpelledName(text, i)
}

// FreeName returns the first of name, name_2, name_3 and so on that is not taken.
func FreeName(name string, taken map[string]bool) string {
	free := name
	for n := 2; taken[free]; n++ {
		free = fmt.Sprint(name, "_", n)
	}
	return free
}
