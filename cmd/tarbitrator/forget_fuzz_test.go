package main

import (
	"fmt"
	"strings"
	"testing"
)

func FuzzParseClusterID(f *testing.F) {
	f.Add("18446744073709551615")
	f.Add("0x10")
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := parseClusterID(text); err == nil && !strings.HasSuffix(text, fmt.Sprintf("%d", c)) {
			t.Errorf("%q selects cluster %d", text, c)
		}
	})
}
