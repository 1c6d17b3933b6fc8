package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func FuzzParseClusterID(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("18446744073709551615")
	f.Add("0x10")
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := parseClusterID(text); err == nil && !strings.HasSuffix(text, fmt.Sprintf("%d", c)) {
			t.Errorf("%q selects cluster %d", text, c)
		}
	})
}
