package notify

import (
	"path"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// Package delivery and Rule.Covers ignore the errors of these parsers, so check must admit nothing that they refuse.
func FuzzRule(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("cold_*,tank_ful?", "06:15")
	f.Add("[a", "24:00")
	f.Fuzz(func(t *testing.T, patterns, at string) {
		mail := Target{URL: "smtp://mail.example.com?to=shift@example.com"}
		_, isClock := calendar.ParseClock(at)
		if (Rule{Report: Report{At: at, Delimiter: ","}}).check(mail) == nil && !isClock {
			t.Errorf("--at %q is accepted", at)
		}

		if (Rule{Alarms: patterns}).check(mail) != nil {
			return
		}
		for pattern := range strings.SplitSeq(patterns, ",") {
			if _, err := path.Match(pattern, "cold_store"); err != nil {
				t.Errorf("--alarms %q is accepted: %v", patterns, err)
			}
		}
	})
}
