package csvfile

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

// sign matches what tells A+ from A-, and one unit from another. A hyphen between two words, or between two spaces, is no sign.
var sign = regexp.MustCompile(`[+<>−≤≥↑↓‰℃℉\p{Sc}]|[\pL\d][-–]($|[^\pL\d])|(^|[^\pL\d])[-–][\pL\d]|\s[-–]\s*($|[(\[])`)

var (
	signWords = strings.NewReplacer("+", " plus ", "-", " minus ", "−", " minus ", "–", " minus ",
		"<", " lt ", ">", " gt ", "≤", " le ", "≥", " ge ", "↑", " up ", "↓", " down ",
		"‰", " permille ", "℃", " c ", "℉", " f ", "$", " dollar ", "€", " euro ", "£", " pound ", "¥", " yen ")
	signWord = regexp.MustCompile(`^` + anySignWord + `_|_` + anySignWord + `\b|_` + anySignWord + `(_)`)
)

const anySignWord = `(plus|minus|lt|gt|le|ge|up|down|permille|c|f|dollar|euro|pound|yen|u[0-9a-f]{4})`

var (
	currency = regexp.MustCompile(`\p{Sc}`)

	// milli matches the prefix of a unit that is common with mega too. In small letters, mW and MW would be equal.
	milli = regexp.MustCompile(`(^|\PL)m(Wh?|Pa|Hz|J|[ΩΩ]|[Oo]hm|VA[Rr]?h?)($|\PL)`)
)

// spelledName is plainName with words for what that drops: "A- (kWh)" becomes a_minus_kwh, and "P (mW)" p_milli_w.
func spelledName(text string, i int) string {
	text = sign.ReplaceAllStringFunc(text, signWords.Replace)
	text = currency.ReplaceAllStringFunc(text, func(s string) string { return fmt.Sprintf(" u%04x ", []rune(s)[0]) })
	return plainName(milli.ReplaceAllString(text, "$1 milli $2$3"), i)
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
