package sql

import (
	"regexp"
	"strings"
	"testing"
)

// The test compares all patterns and names of up to five characters with a regular expression.
func TestMatchDatabase(t *testing.T) {
	texts := []string{""}
	for i := 0; len(texts[i]) < 5; i++ {
		texts = append(texts, texts[i]+"a", texts[i]+"b", texts[i]+"*")
	}
	for _, pattern := range texts {
		want := regexp.MustCompile("^" + strings.ReplaceAll(pattern, "*", ".*") + "$")
		for _, name := range texts {
			if got := MatchDatabase(pattern, name); got != want.MatchString(name) {
				t.Fatalf("MatchDatabase(%q, %q) = %t", pattern, name, got)
			}
		}
	}
}

func TestUnquotedPattern(t *testing.T) {
	_, err := Parse("SELECT * FROM plant_*.pumps")
	if err == nil || !strings.Contains(err.Error(), "`plant_*`.table") {
		t.Errorf("got %v, want the pattern in backquotes", err)
	}
}
