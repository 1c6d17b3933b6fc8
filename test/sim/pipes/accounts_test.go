package main

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

func TestAccounts(t *testing.T) {
	for n := range uint64(400) {
		if err := runAccounts(seeds.Base() + n); err != nil {
			t.Fatal(err)
		}
	}
}
