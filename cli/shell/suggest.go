package shell

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file finds the completions for the Tab key. It asks the host each time, so names are never
// stale and the rights of the account apply.

const (
	suggestTimeout = 2 * time.Second
	maxNames       = 5000 // read from one result
	namePattern    = "(?:\\w+|`[^`]+`)"
)

var (
	// lastWords matches the previous word, a qualifier and the word being typed.
	lastWords = regexp.MustCompile(`(?:(\w+)\s+)?(?:(` + namePattern + `)\.)?(\w*)$`)
	// tableReference matches a table whose columns a statement may use.
	tableReference = regexp.MustCompile(`(?i)\b(?:from|join|into|using|s?table)\s+((?:` + namePattern + `\.)?` + namePattern + `)`)
	closedQuotes   = regexp.MustCompile(`(?s)'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|` + "`[^`]*`")
	keyword        = regexp.MustCompile(`\b[A-Z][A-Z_]+\b`)
)

// suggest implements edit.Editor.Suggest.
func (s *Shell) suggest(ctx context.Context, before, after string) (word string, matches []string, ok bool) {
	if strings.ContainsAny(closedQuotes.ReplaceAllString(before, ""), "'\"`") {
		return "", nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, suggestTimeout)
	defer cancel()
	m := lastWords.FindStringSubmatch(before)
	previous, qualifier, word := strings.ToUpper(m[1]), m[2], m[3]
	switch previous {
	case "USE", "DATABASE":
		matches = s.names(ctx, "SHOW DATABASES", word)
	case "FROM", "JOIN", "INTO", "USING", "TABLE", "STABLE", "DESCRIBE":
		matches = s.tables(ctx, qualifier, word)
	default:
		for _, table := range tableReference.FindAllStringSubmatch(before+after, -1) {
			matches = append(matches, s.names(ctx, "DESCRIBE "+table[1], word)...)
		}
		if len(matches) == 0 && qualifier == "" {
			matches = keywords(word)
		}
	}
	slices.Sort(matches)
	return word, slices.Compact(matches), true
}

// tables returns the tables of a database that start with prefix. If database is empty, it uses the
// current one and also returns databases.
func (s *Shell) tables(ctx context.Context, database, prefix string) (matches []string) {
	if database == "" {
		for _, name := range s.names(ctx, "SHOW DATABASES", prefix) {
			matches = append(matches, name+".")
		}
	}
	database = cmp.Or(database, sql.TableName{Name: s.config.Database}.String())
	for _, kind := range []string{"STABLES", "TABLES"} {
		pattern := col.Value{Type: col.TypeVarchar, Text: prefix + "%"}.SQL()
		matches = append(matches, s.names(ctx, fmt.Sprintf("SHOW %s.%s LIKE %s", database, kind, pattern), prefix)...)
	}
	return matches
}

// names returns the values in the first column of a result that start with prefix, as identifiers. It
// ignores errors, because the statement being typed may name anything.
func (s *Shell) names(ctx context.Context, statement, prefix string) (matches []string) {
	rows, err := s.client.Stream(ctx, statement)
	if err != nil {
		return nil
	}
	defer rows.Close()
	for n := 0; n < maxNames && rows.Next() && len(rows.Row()) > 0; n++ {
		if name := client.Text(rows.Row()[0]); strings.HasPrefix(strings.ToLower(name), strings.ToLower(prefix)) {
			matches = append(matches, (&sql.Ref{Name: name}).String())
		}
	}
	return matches
}

// keywords returns the keywords of the manual that start with prefix.
func keywords(prefix string) []string {
	return slices.DeleteFunc(keyword.FindAllString(help("all"), -1), func(k string) bool {
		return !strings.HasPrefix(k, strings.ToUpper(prefix))
	})
}
