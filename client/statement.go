package client

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// This file classifies statements for the retry policy. It searches for keywords, and does not parse SQL.

// Repeatable reports whether a statement is idempotent and therefore safe to retry. Read-only
// statements are. An INSERT is too, because it overwrites its rows with the same values, unless it
// contains the word NOW or TODAY. INSERT ... SELECT is not, because it may read the rows that it wrote.
func Repeatable(statement string) bool {
	first := firstWord(statement)
	if first == "INSERT" && !isInsertSelect(statement) {
		return !slices.ContainsFunc(timeFunctions, func(word string) bool { return countWord(statement, word) > 0 })
	}
	return slices.Contains(readOnlyKeywords, first)
}

// firstWord returns the leading keyword of a statement, in upper case.
func firstWord(statement string) string {
	rest := strings.TrimSpace(statement)
	if end := strings.IndexFunc(rest, func(r rune) bool { return !unicode.IsLetter(r) }); end >= 0 {
		rest = rest[:end]
	}
	return strings.ToUpper(rest[:min(len(rest), 16)])
}

var (
	readOnlyKeywords = []string{"SELECT", "SHOW", "DESCRIBE", "DESC", "USE", "EXPLAIN"}
	timeFunctions    = []string{"now", "today"}
)

// countWord returns the number of occurrences of word, which must be in lower case, as a whole word in
// text. It ignores case and includes occurrences inside quotes.
func countWord(text, word string) (n int) {
	for at := 0; at+len(word) <= len(text); at++ {
		end := at + len(word)
		if text[at]|0x20 == word[0] && strings.EqualFold(text[at:end], word) &&
			(at == 0 || !isIdentByte(text[at-1])) && (end == len(text) || !isIdentByte(text[end])) {
			n++
		}
	}
	return n
}

func isIdentByte(b byte) bool {
	return b == '_' || '0' <= b && b <= '9' || 'a' <= b|0x20 && b|0x20 <= 'z'
}

// hasMultipleTables reports whether a statement may contain rows for several vgroups. If one vgroup
// rejects its rows, the others may still have stored theirs.
func hasMultipleTables(statement string) bool {
	return countWord(statement, "values") > 1 || countWord(insertHeader(statement), "tbname") > 0
}

// isInsertSelect reports whether a statement is INSERT ... SELECT.
func isInsertSelect(statement string) bool { return countWord(insertHeader(statement), "select") > 0 }

// valuesKeyword matches the start of the rows of an INSERT.
var valuesKeyword = regexp.MustCompile(`(?i)\bvalues\s*\(`)

// insertHeader returns the text of an INSERT before its first row, and "" for other statements.
func insertHeader(statement string) string {
	if firstWord(statement) != "INSERT" {
		return ""
	}
	if at := valuesKeyword.FindStringIndex(statement); at != nil {
		return statement[:at[0]]
	}
	return statement
}
