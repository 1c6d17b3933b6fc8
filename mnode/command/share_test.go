package command

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestEachAccountLeavesAShare(t *testing.T) {
	for pool, take := range map[string]func(account, name string) Command{
		"leases": func(account, name string) Command {
			return SwapLease{Name: "d." + name, Term: 1, Holder: lease.Holder{Session: 1, User: account}}
		},
		"definitions": func(account, name string) Command { return Define{Database: "d", Table: name, Account: account} },
		"bytes of definitions": func(account, name string) Command {
			return Define{Database: "d", Table: name, Account: account, Text: meta.SQL(strings.Repeat(" ", 64<<10))}
		},
	} {
		_, run := newCluster()
		for _, account := range []string{"a", "b", "c", "d"} {
			run(CreateUser{Name: account, Hash: testHash})
			taken := 0
			for run(take(account, fmt.Sprint(account, taken))).Err == nil {
				taken++
			}
			if taken == 0 {
				t.Errorf("the other accounts have left no %s to %s", pool, account)
			}
		}
	}
}
