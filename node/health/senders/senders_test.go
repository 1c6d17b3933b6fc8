package senders

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

var feeder = Key{"feeder", "10.0.0.1", "d"}

// newPair returns two tables whose calls take half a second to return.
func newPair(t *testing.T) (a, b *Table) {
	view := &meta.View{
		Databases: []meta.Database{{Name: "d"}, {Name: "hidden"}},
		Users:     []meta.User{{Name: "feeder", Grants: []meta.Grant{{Database: "d", Insert: true}}}, {Name: "root", Super: true}},
	}
	var tables [2]*Table
	for i := range tables {
		tables[i] = New(Config{
			DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler),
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
		a, _ := newPair(t)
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
		a, b := newPair(t)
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

func TestRateForgetsABurst(t *testing.T) {
	var m meter
	now := time.Now()
	write := func(seconds int, rows int64) {
		for range seconds {
			m.add(now, rows)
			now = now.Add(time.Second)
		}
	}
	expect := func(when string, want float64) {
		if got := m.perSecond(now); math.Abs(got-want) > 0.01 {
			t.Errorf("%s: got %.2f rows per second, want %v", when, got, want)
		}
	}

	expect("before any row", 0)
	write(20, 1000)
	expect("during the burst", 1000)
	write(62, 10)
	expect("a minute after the burst", 10)
	now = now.Add(time.Hour)
	expect("after a silence", 0)
	write(30, 10)
	expect("half a minute after the silence", 5)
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
			a, _ := newPair(t)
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

func start(t *testing.T, table *Table) (stop func()) {
	return loop.Go(t.Context(), func(ctx context.Context) { table.Run(ctx) })
}

func TestCollectorsGetTimeToReconnectOnlyIfAllHostsWereDown(t *testing.T) {
	for _, bothDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			a, b := newPair(t)
			stopA, stopB := start(t, a), start(t, b)
			a.Stored(feeder, 1)
			time.Sleep(time.Minute)
			stopB()
			if bothDown {
				stopA()
			}
			time.Sleep(time.Hour)
			if bothDown {
				if err := b.load(); err != nil { // a stopped table still answers calls
					t.Fatal(err)
				}
				stopA = start(t, a)
				synctest.Wait()
			}
			defer stopA()
			defer start(t, b)()
			time.Sleep(status.ArrivalDelay)
			if got := b.Arrivals()["d"].Outdated; got != bothDown {
				t.Errorf("both hosts were down: %t, but Outdated is %t", bothDown, got)
			}
		})
	}
}

func TestAccountsSurviveFailoverAndRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newPair(t)
		stop := start(t, b)
		a.Stored(feeder, 1)
		time.Sleep(time.Minute)
		stop()
		time.Sleep(time.Hour)

		config := b.config
		config.Call = func(context.Context, id.UUID, string, []byte) ([]byte, error) { return nil, os.ErrDeadlineExceeded }
		b = New(config)
		defer start(t, b)()
		synctest.Wait()
		if !b.Knows(feeder) || b.Knows(Key{"feeder", "10.6.6.6", "d"}) || !b.Arrivals()["d"].Outdated {
			t.Errorf("at the start: %+v", b.Arrivals())
		}
		time.Sleep(time.Minute)
		if !b.Arrivals()["d"].Outdated {
			t.Error("the collectors have had no time to reconnect")
		}
		time.Sleep(2 * time.Minute)
		d := b.Arrivals()["d"]
		if got := d.Accounts["feeder"]; d.Outdated || min(got.WriteAge, got.Expected).Round(time.Minute) != 64*time.Minute {
			t.Errorf("three minutes later: %+v", d)
		}
		if list := b.List(t.Context(), "root"); len(list) != 1 || list[0].Key != feeder || list[0].WriteAge.Round(time.Minute) != 64*time.Minute {
			t.Errorf("the silent collector is listed as %+v", list)
		}
		if list := b.List(t.Context(), "other"); len(list) > 0 {
			t.Errorf("another account sees %+v", list)
		}
	})
}

// A steady sender causes few saves. The write of a rare one is saved soon, or a crash would make it seem silent.
func TestWhenTotalsAreSaved(t *testing.T) {
	for _, c := range []struct {
		period     time.Duration
		maxSaves   int
		maxUnsaved time.Duration
	}{
		{period: time.Second, maxSaves: 31, maxUnsaved: 130 * time.Second},
		{period: 10 * time.Minute, maxSaves: 12, maxUnsaved: 10 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, _ := newPair(t)
			defer start(t, a)()

			var file []byte
			var unsavedSince time.Time
			saves := 0
			for elapsed := time.Duration(0); elapsed < time.Hour; elapsed += time.Second {
				if elapsed%c.period == 0 {
					a.Stored(feeder, 1)
					unsavedSince = cmp.Or(unsavedSince, time.Now())
				}
				time.Sleep(time.Second)
				synctest.Wait()

				if now, _ := os.ReadFile(a.path()); !slices.Equal(now, file) {
					file, unsavedSince = now, time.Time{}
					saves++
				}
				if !unsavedSince.IsZero() && time.Since(unsavedSince) > c.maxUnsaved {
					t.Fatalf("a write every %v is not saved within %v", c.period, c.maxUnsaved)
				}
			}
			if saves > c.maxSaves {
				t.Errorf("a write every %v causes %d saves in an hour, want at most %d", c.period, saves, c.maxSaves)
			}
		})
	}
}

func TestWhichAccountsAreExpected(t *testing.T) {
	plain, insert := meta.Database{Name: "d"}, meta.Grant{Database: "d", Insert: true}
	for _, c := range []struct {
		grant            meta.Grant
		db               meta.Database
		atOnce, afterRow bool
	}{
		{insert, plain, true, true},
		{meta.Grant{Database: "d", Table: "t", Insert: true}, plain, true, true},
		{meta.Grant{Insert: true}, plain, false, true},
		{meta.Grant{Database: "d", Write: true}, plain, false, false},
		{insert, meta.Database{Name: "other"}, false, false},
		{insert, meta.Database{Name: "d", Sources: []id.Cluster{7}}, false, true},
		{insert, meta.Database{Name: "d", ReadOnly: true}, false, false},
	} {
		u := meta.User{Grants: []meta.Grant{c.grant}}
		if isExpected(u, c.db, false) != c.atOnce || isExpected(u, c.db, true) != c.afterRow {
			t.Errorf("wrong result for %+v", c)
		}
	}
}

func TestWhichLockoutsRaiseAlarm(t *testing.T) {
	for name, c := range map[string]struct {
		account, address string
		rows             int64
		want             bool
		listed           int
	}{
		"no account":        {"", feeder.Address, 0, false, 1},
		"logins":            {"feeder", feeder.Address, 0, true, 1},
		"a port scanner":    {"", "10.6.6.6", 0, false, 1},
		"a guessed account": {"feeder", "10.6.6.6", 0, false, 2},
		"a person":          {"root", "10.6.6.6", 0, false, 1},
		"another account":   {"grafana", feeder.Address, 0, false, 1},
		"another program":   {"feeder", feeder.Address, 1, false, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, _ := newPair(t)
			a.Stored(feeder, 1)
			for range 20 {
				a.LockedOut(c.account, c.address, "reason")
				time.Sleep(5 * time.Second)
				a.Stored(feeder, c.rows)
			}
			if got := a.Arrivals()["d"].DiscardAge != status.Never; got != c.want || len(a.localList("root")) != c.listed {
				t.Errorf("%s: alarm %t, senders %v", name, got, a.localList("root"))
			}
		})
	}
}

func TestWhichAnonymousClientsAreBlamedOnSender(t *testing.T) {
	handshake := func(a *Table) { a.HandshakeFailed(feeder.Address, "reason") }
	token := func(a *Table) { a.TokenRefused(feeder.Account, feeder.Address, "reason") }
	for name, c := range map[string]struct {
		fail  func(*Table)
		times int
		rows  int64
		want  bool
	}{
		"an ended login":            {func(a *Table) { a.LockedOut("", feeder.Address, "reason") }, 20, 0, false},
		"a few handshakes":          {handshake, minRefusals - 1, 0, false},
		"handshakes, and no rows":   {handshake, minRefusals, 0, true},
		"an ended token, no rows":   {token, minRefusals, 0, true},
		"a token while it works":    {token, 20, 1, false},
		"handshakes while it works": {handshake, 20, 1, false},
		"a port scanner":            {func(a *Table) { a.HandshakeFailed("10.6.6.6", "reason") }, 20, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, _ := newPair(t)
			a.Stored(feeder, 1)
			for range c.times {
				c.fail(a)
				time.Sleep(5 * time.Second)
				a.Stored(feeder, c.rows)
			}
			list, hasAlarm := a.localList("root"), a.Arrivals()["d"].DiscardAge != status.Never
			if hasAlarm != c.want || len(list) != 1 || (list[0].Reason != "") != c.want {
				t.Errorf("%s: alarm %t, senders %+v", name, hasAlarm, list)
			}
		})
	}
}

// A new collector is awaited, tries a wrong password on one host, and then writes through the other.
func TestCollectorHasOneRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newPair(t)
		a.config.View().Databases[0].MaxSilence = time.Minute
		a.expire()
		time.Sleep(time.Hour)
		check := func(host *Table, state string) {
			t.Helper()
			time.Sleep(time.Second)
			list := host.List(t.Context(), "root")
			if len(list) != 1 || list[0].Key != feeder || list[0].State != state || list[0].Reason != "wrong password" {
				t.Errorf("got %+v, want one row that is %s", list, state)
			}
		}

		a.LockedOut(feeder.Account, feeder.Address, "wrong password")
		check(a, StateSilent)
		b.Stored(feeder, 1)
		check(b, StateActive)
	})
}

func TestFailedLoginsOfUnknownSenders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newPair(t)
		a.Stored(feeder, 1)
		for i := range 2 * maxSenders {
			a.UnknownFailed(Key{"feeder", fmt.Sprint("address ", i), "d"}, "wrong password")
			a.UnknownFailed(Key{"root", "10.6.6.6", fmt.Sprint("d", i)}, "wrong password")
			a.UnknownFailed(Key{fmt.Sprint("guess", i), "10.6.6.6", "d"}, "wrong password")
		}
		typo := Key{"feeder", "new", "d"}
		for range 20 {
			time.Sleep(5 * time.Second)
			a.UnknownFailed(typo, "wrong password")
		}

		list := b.List(t.Context(), "root")
		if len(list) != 2+maxUnknown || list[0].Key != feeder {
			t.Fatalf("got %+v, want the real sender, %d others of its account, and root", list, maxUnknown)
		}
		if got := list[maxUnknown]; got.Key != typo || got.Rejected != 20 || got.Reason != "wrong password" || got.State != StateFailing {
			t.Errorf("the new collector is listed as %+v", got)
		}
		if a.Knows(typo) || a.Arrivals()["d"].DiscardAge != status.Never {
			t.Error("a stranger can raise an alarm")
		}

		time.Sleep(unknownExpiry)
		a.expire()
		if len(a.mu.unknown) > 0 {
			t.Errorf("%d accounts have not expired", len(a.mu.unknown))
		}
	})
}

func TestStates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newPair(t)
		db := &a.config.View().Databases[0]
		expect := func(when, want string) {
			t.Helper()
			a.expire()
			var got string
			for _, s := range a.List(t.Context(), "feeder") {
				got += s.State
			}
			if got != want {
				t.Errorf("%s: got %q, want %q", when, got, want)
			}
		}

		db.MaxSilence = time.Hour
		expect("after the grant", "")
		time.Sleep(2 * time.Hour)
		expect("it has never written", StateSilent)
		a.Deferred(feeder, "no master")
		time.Sleep(time.Second)
		a.Stored(feeder, 1)
		expect("a write after an error", StateActive)
		time.Sleep(30 * time.Minute)
		expect("within MAX_SILENCE", StateActive)
		a.Refused(feeder, "no such table")
		expect("an error after a write", StateFailing)
		time.Sleep(2 * expiry)
		expect("beyond MAX_SILENCE", StateSilent)
		db.MaxSilence = 0
		expect("without MAX_SILENCE", StateIdle)
	})
}

// NO_DATA advises to retire a collector by dropping its account or revoking its grant. That must end its mark too.
func TestRetiredSenderIsNotSilent(t *testing.T) {
	for name, c := range map[string]struct {
		user meta.User
		want string
	}{
		"INSERT on a table": {meta.User{Name: "feeder", Grants: []meta.Grant{{Database: "d", Table: "t", Insert: true}}}, StateSilent},
		"WRITE on all":      {meta.User{Name: "feeder", Grants: []meta.Grant{{Write: true}}}, StateSilent},
		"a pipe":            {meta.User{Name: "feeder", Grants: []meta.Grant{{Database: "d", Upload: true}}}, StateSilent},
		"an administrator":  {meta.User{Name: "feeder", Super: true}, StateSilent},
		"only READ":         {meta.User{Name: "feeder", Grants: []meta.Grant{{Database: "d", Read: true}}}, StateIdle},
		"another database":  {meta.User{Name: "feeder", Grants: []meta.Grant{{Database: "hidden", Insert: true}}}, StateIdle},
		"dropped":           {meta.User{Name: "other"}, StateIdle},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, _ := newPair(t)
			view := a.config.View()
			view.Databases[0].MaxSilence = time.Minute
			a.Stored(feeder, 1)
			time.Sleep(2 * time.Minute)

			view.Users[0] = c.user
			if list := a.List(t.Context(), "root"); len(list) != 1 || list[0].State != c.want {
				t.Errorf("%s: got %+v, want one sender that is %s", name, list, c.want)
			}
		})
	}
}

func TestLockedOutPipeDiscardsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newPair(t)
		pipe := Key{"pipe_3f9c01d27ab4_85e0", "10.0.0.9", "d"}
		view := a.config.View()
		view.Users = slices.Insert(view.Users, 1, meta.User{Name: pipe.Account, Grants: []meta.Grant{{Database: "d", Replicate: true}}})
		a.Stored(pipe, 1)
		for range 20 {
			a.HandshakeFailed(pipe.Address, "bad certificate")
			time.Sleep(5 * time.Second)
		}

		if a.Arrivals()["d"].DiscardAge != status.Never {
			t.Error("the rows of a pipe count as discarded")
		}
		if list := a.localList("root"); len(list) != 1 || list[0].Reason != "bad certificate" {
			t.Errorf("got %v, want the pipe with its error", list)
		}
	})
}

func TestFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newPair(t)
		a.expire()
		a.Stored(feeder, 1)
		a.Discarded(feeder, 1, "reason")
		time.Sleep(24 * time.Hour) // the rate becomes exactly zero
		if err := a.save(); err != nil {
			t.Fatal(err)
		}
		b, err := os.ReadFile(a.path())
		if err != nil {
			t.Fatal(err)
		}
		golden.CheckFormat(t, "senders", b)
	})
}

func FuzzRestore(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Saved":"2000-01-01T00:00:00Z","Databases":{"d":{"Accounts":{"feeder":{"WriteAge":-1,"Expected":5,"Addresses":{"a":1}}}}}}`))
	f.Fuzz(func(t *testing.T, content []byte) {
		a := New(Config{})
		if a.restore(content) != nil && len(a.Arrivals()) > 0 {
			t.Error("a damaged file has changed the totals")
		}
		a.Stored(feeder, 1)
	})
}
