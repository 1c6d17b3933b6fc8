package shell

import "strings"

// Split takes a text apart at its semicolons, but not at those in quotes and
// comments, and drops what is empty or only a comment.
func Split(text string) []string {
	var statements []string
	start, said := 0, false
	end := func(at int) {
		if said {
			statements = append(statements, strings.TrimSpace(text[start:at]))
		}
		start, said = at+1, false
	}
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == ';':
			end(i)
		case c == '\'' || c == '"' || c == '`':
			i, said = quoted(text, i), true
		case strings.HasPrefix(text[i:], "--"):
			i = skip(text, i, "\n")
		case strings.HasPrefix(text[i:], "/*"):
			i = skip(text, i+2, "*/")
			said = said || i == len(text) // the host says that it is not closed
		case c > ' ':
			said = true
		}
	}
	end(len(text))
	return statements
}

// quoted is the place of the quote that closes the one at i.
func quoted(text string, i int) int {
	for j := i + 1; j < len(text); j++ {
		switch text[j] {
		case '\\':
			if text[i] != '`' {
				j++
			}
		case text[i]:
			return j
		}
	}
	return len(text)
}

// skip is the last byte of the next end from i on.
func skip(text string, i int, end string) int {
	at := strings.Index(text[i:], end)
	if at < 0 {
		return len(text)
	}
	return i + at + len(end) - 1
}
