package manual

import (
	"cmp"
	"fmt"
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
var printedCode = regexp.MustCompile(`(?i)\b(0x[0-9a-f]{1,4})\b|"code": ?([1-9]\d*)`)

// ErrorTopic returns the topic of an error code, such as 0x060B, 0x60b or 1547. The manual need not have that topic.
// The result is empty if code is anything else.
func ErrorTopic(code string) string {
	if _, err := strconv.Atoi(code); err == nil { // programs see the decimal number
		code = `"code":` + code
	}
	if printedCode.FindString(code) != code {
		return ""
	}
	return firstErrorTopic(code)
}

// firstErrorTopic is like ErrorTopic for the first code within a text.
func firstErrorTopic(text string) string {
	parts := printedCode.FindStringSubmatch(text)
	if parts == nil {
		return ""
	}
	code, err := strconv.ParseUint(parts[1]+parts[2], 0, 16)
	if err != nil {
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
