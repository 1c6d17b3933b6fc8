package senders

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

var feeder = Key{"feeder", "10.0.0.1", "d"}

// newPair returns two tables whose calls take half a second to return.
func newPair() (a, b *Table) {
	view := &meta.View{
		Databases: []meta.Database{{Name: "d"}, {Name: "hidden"}},
		Users:     []meta.User{{Name: "feeder", Grants: []meta.Grant{{Database: "d", Insert: true}}}, {Name: "root", Super: true}},
	}
	var tables [2]*Table
	for i := range tables {
		tables[i] = New(Config{
			View:  func() *meta.View { return view },
			Hosts: func() (id.Host, map[id.Host]id.UUID) { return 1, map[id.Host]id.UUID{2: {}} },
			Call: func(ctx context.Context, to id.UUID, method string, request []byte) ([]byte, error) {
				defer time.Sleep(time.Second / 2)
				name, serve := MethodList.Serve(tables[1-i].ServeList)
				if method != name {
					_, serve = MethodTotals.Serve(tables[1-i].ServeTotals)
				}
				return serve(ctx, to, request)
			},
		})
	}
	return tables[0], tables[1]
}

func TestListIsBoundedAndExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newPair()
		a.Discarded(feeder, 1, strings.Repeat("x", 9999))
		for i := range 2 * maxSenders {
			a.Discarded(Key{"flood", "10.0.0.2", fmt.Sprint("d", i)}, 1, "denied")
		}
		if own := a.localList("feeder"); len(own) != 1 || len(own[0].Reason) > MaxReasonBytes {
			t.Errorf("after another account's flood: %v", own)
		}
		if n := len(a.localList("root")); n != maxSenders || len(a.Arrivals()) != 2 {
			t.Errorf("%d senders and %d databases", n, len(a.Arrivals()))
		}
		time.Sleep(expiry + time.Second)
		if n := testing.AllocsPerRun(100, func() { a.Stored(feeder, 1) }); n > 0 {
			t.Errorf("a write allocates %v times", n)
		}
		a.expire()
		if len(a.mu.senders) != 1 || len(a.mu.accounts) != 1 {
			t.Errorf("%d senders of %d accounts remain, want 1", len(a.mu.senders), len(a.mu.accounts))
		}
	})
}

func TestHostsAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newPair()
		ctx, cancel := context.WithCancel(t.Context())
		defer time.Sleep(time.Second) // for calls in progress
		defer cancel()
		go a.Run(ctx)
		go b.Run(ctx)
		a.Discarded(feeder, 3, "first")
		for range 100 {
			time.Sleep(time.Second)
			a.Stored(feeder, 30)
			b.Stored(feeder, 70)
		}
		b.Deferred(feeder, "second")
		for _, host := range []*Table{a, b} {
			if got := host.Arrivals()["d"]; math.Abs(got.RowsPerSecond-100) > 5 || got.DiscardAge.Truncate(10*time.Second) != 100*time.Second {
				t.Errorf("totals: %+v", got)
			}
			if got := host.List(ctx, "root"); len(got) != 1 || got[0].Rejected != 3 || got[0].Reason != "second" {
				t.Errorf("list: %+v", got)
			}
		}
	})
}

func TestWhichFailuresDiscard(t *testing.T) {
	for name, c := range map[string]struct {
		record func(*Table, Key, string)
		pause  time.Duration
		want   bool
	}{
		"a program":       {(*Table).Refused, 5 * time.Second, true},
		"a pasted script": {(*Table).Refused, time.Millisecond, false},
		"rare mistakes":   {(*Table).Refused, time.Hour, false},
		"retries":         {(*Table).Deferred, 5 * time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, _ := newPair()
			a.expire()
			for range 20 {
				c.record(a, feeder, "reason")
				c.record(a, Key{Account: "feeder", Database: "hidden"}, "reason")
				time.Sleep(c.pause)
			}
			for database, want := range map[string]bool{"d": c.want, "": c.want, "hidden": false} {
				if got := a.Arrivals()[database].DiscardAge != status.Never; got != want {
					t.Errorf("%s, database %q: discarded is %t", name, database, got)
				}
			}
		})
	}
}
