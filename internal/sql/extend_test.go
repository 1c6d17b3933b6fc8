package sql

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func FuzzParseExtendStables(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("CREATE STABLE a (ts TIMESTAMP, v INT) TAGS (k NCHAR(9000))\nALTER STABLE b ADD TAG `K 1` INT")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := ParseExtendStables(text)
		if err != nil {
			return
		}
		for _, step := range s.Steps {
			switch step.(type) {
			case *CreateTable, *AlterTable:
			default:
				return
			}
		}
		if again, err := ParseExtendStables(s.String()); err != nil || again.String() != s.String() {
			t.Errorf("%s parses as %v, %v", s, again, err)
		}
	})
}
