package manual

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// ErrorCodes is the topic of the page that has a section for each error code, with a heading such as 0x060B.
const ErrorCodes = "reference/error-codes"

// ErrorTextLabel begins the line of such a section that quotes the texts of the error as code.
const ErrorTextLabel = "- Text: "

// printedCode matches an error code as the shell and the drivers print it, or as the JSON of a response has it.
// Some drivers set the sign bit of 32, and print 0x8000060B or -2147482101. The groups are hexadecimal, except the last two.
var printedCode = regexp.MustCompile(
	`(?i)\b0x(?:8000([0-9a-f]{4})|([0-9a-f]{1,4}))\b|\b(?:error|code):? (0[0-9a-f]{3})\b|"code": ?([1-9]\d*)|(-21474\d{5})\b`)

// ErrorTopic returns the topic of an error code, such as 0x060B, 0x60b, 060B, 0x8000060B or 1547. The manual need
// not have that topic. The result is empty if code is anything else.
func ErrorTopic(code string) string {
	for _, prefix := range []string{"", `"code":`, "0x"} { // programs see the decimal number
		if topic := firstErrorTopic(prefix + code); topic != "" && printedCode.FindString(prefix+code) == prefix+code {
			return topic
		}
	}
	return ""
}

// firstErrorTopic is like ErrorTopic for the first code within a text.
func firstErrorTopic(text string) string {
	parts := printedCode.FindStringSubmatch(text)
	if parts == nil {
		return ""
	}

	number := cmp.Or(parts[4], parts[5], "0x"+parts[1]+parts[2]+parts[3])
	code, err := strconv.ParseInt(number, 0, 32)
	if code < 0 {
		code -= math.MinInt32
	}
	if err != nil || code > math.MaxUint16 {
		return ""
	}
	return fmt.Sprintf("%s#0x%04x", ErrorCodes, code)
}

// errorTexts returns the texts that the sections of the error codes quote. The longest come first, because
// "super table does not exist" explains an error better than "table does not exist".
func (m Manual) errorTexts() (texts []symptom) {
	for _, s := range m[ErrorCodes].sections {
		_, rest, _ := strings.Cut(s.Text, "\n"+ErrorTextLabel)
		line, _, _ := strings.Cut(rest, "\n")
		for _, span := range codeSpan.FindAllString(line, -1) {
			texts = append(texts, symptom{span, ErrorCodes + "#" + s.Anchor})
		}
	}
	slices.SortStableFunc(texts, func(a, b symptom) int { return cmp.Compare(len(b.text), len(a.text)) })
	return texts
}
