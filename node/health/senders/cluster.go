package senders

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file combines the records of all hosts. They send each other ages instead of times, so
// their clocks need not agree.

// The calls between hosts.
const (
	MethodTotals rpc.Direct[rpc.None, map[string]status.Arrival] = "senders.totals"
	MethodList   rpc.Direct[rpc.Raw, []Sender]                   = "senders.list" // the request is the name of an account
)

const (
	// exchangeInterval and fetchTimeout must add up to less than status.ArrivalDelay.
	exchangeInterval = 2 * time.Second
	fetchTimeout     = 2 * time.Second
	// startupWait is how long a restarted host waits for the totals of all others, before it trusts its own.
	startupWait = 30 * time.Second
)

// Run exchanges totals with the other hosts, saves them and removes expired records, until ctx ends. It returns nil.
func (t *Table) Run(ctx context.Context) error {
	if err := t.load(); err != nil {
		t.config.Log.Warn("saved sender totals ignored", "err", err)
	}
	defer t.startSaving(ctx)()
	started := time.Now()
	for range loop.NowAndEvery(ctx, exchangeInterval) {
		t.expire()
		asked := time.Now()
		responses := fetch(ctx, t.config, MethodTotals, rpc.None{})
		_, others := t.config.Hosts()
		complete := len(responses) == len(others) || asked.Sub(started) >= startupWait
		t.merge(asked, responses, complete)
	}
	return nil
}

// expire removes idle senders, and keeps totals for exactly the databases that exist.
func (t *Table) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for _, l := range t.mu.accounts {
		for l.Len() > 0 && now.Sub(leastRecent(l).seen) > expiry {
			t.removeLocked(leastRecent(l))
		}
	}
	for account, recent := range t.mu.unknown {
		t.mu.unknown[account] = slices.DeleteFunc(recent, func(e *entry) bool { return now.Sub(e.failed) > unknownExpiry })
	}
	maps.DeleteFunc(t.mu.unknown, func(_ string, recent []*entry) bool { return len(recent) == 0 })

	current := map[string]*totals{"": t.totalsLocked("", now)}
	maps.DeleteFunc(current[""].accounts, func(_ string, a *accountTotals) bool { return ageOf(a.discarded, now) > expiry })
	view := t.config.View()
	for _, db := range view.Databases {
		current[db.Name] = t.totalsLocked(db.Name, now)
		if current[db.Name].updateAccounts(view, db, now) {
			t.unsaved.Store(true)
		}
	}
	t.mu.databases = current
}

// merge adopts the totals of other hosts. Their ages count from before the call, so an event
// never becomes more recent by being passed back and forth.
func (t *Table) merge(asked time.Time, hosts []map[string]status.Arrival, complete bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, d := range t.mu.databases {
		d.remoteRate = 0
		for _, arrivals := range hosts {
			if a, ok := arrivals[name]; ok {
				if !a.Outdated {
					t.mu.reconnectBy = time.Time{} // the collectors have had time to reach that host
				}
				d.remoteRate += a.RowsPerSecond
				if d.merge(asked, a) {
					t.unsaved.Store(true)
				}
			}
		}
	}
	if complete && !asked.Before(t.mu.reconnectBy) {
		t.mu.outdated = false
	}
}

// merge adopts the events of other, whose ages count from asOf. It reports whether an account has changed.
func (d *totals) merge(asOf time.Time, other status.Arrival) (changed bool) {
	advance(&d.written, asOf, other.WriteAge)
	advance(&d.discarded, asOf, other.DiscardAge)
	for name, a := range other.Accounts {
		expired := a.Expected == 0 && min(a.WriteAge, a.DiscardAge) > expiry // the hosts would pass it back and forth
		if !expired && d.account(name).merge(asOf, a) {
			changed = true
		}
	}
	return changed
}

// advance moves last to an event of the given age if that is more recent, and reports whether it is.
func advance(last *time.Time, asOf time.Time, age time.Duration) bool {
	if age >= ageOf(*last, asOf) {
		return false
	}
	*last = asOf.Add(-age)
	return true
}

func ageOf(event, now time.Time) time.Duration {
	if event.IsZero() {
		return status.Never
	}
	return now.Sub(event)
}

// Arrivals returns the value of status.Overview.Arrivals, without blocking.
func (t *Table) Arrivals() map[string]status.Arrival { return t.arrivals(true) }

// ServeTotals implements MethodTotals.
func (t *Table) ServeTotals(context.Context, rpc.None) (map[string]status.Arrival, error) {
	active := t.arrivals(false)
	maps.DeleteFunc(active, func(_ string, a status.Arrival) bool { return !hasEvents(a) })
	return active, nil
}

// hasEvents reports whether another host could learn anything from a.
func hasEvents(a status.Arrival) bool {
	for _, account := range a.Accounts {
		if account.FullBuffer != nil {
			return true
		}
	}
	return min(a.WriteAge, a.DiscardAge) != status.Never
}

func (t *Table) arrivals(withRemoteRate bool) map[string]status.Arrival {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	all := make(map[string]status.Arrival, len(t.mu.databases))
	for name, d := range t.mu.databases {
		a := status.Arrival{
			RowsPerSecond: d.stored.perSecond(now), Watched: now.Sub(d.since),
			WriteAge: ageOf(d.written, now), DiscardAge: ageOf(d.discarded, now),
			Outdated: t.mu.outdated, Accounts: map[string]status.AccountArrival{},
		}
		for account, x := range d.accounts {
			a.Accounts[account] = x.arrival(now)
		}
		if withRemoteRate {
			a.RowsPerSecond += d.remoteRate
		}
		all[name] = a
	}
	return all
}

// fetch calls all other hosts in parallel, and decodes their responses. It omits a host whose call
// fails: that host is offline, which has its own alarm.
func fetch[Request, Response any](
	ctx context.Context, c Config, method rpc.Direct[Request, Response], request Request,
) (responses []Response) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	var calls sync.WaitGroup
	var mu sync.Mutex // guards responses
	_, others := c.Hosts()
	for _, uuid := range others {
		calls.Go(func() {
			if response, err := method.Call(ctx, c.Call, uuid, request); err == nil {
				mu.Lock()
				defer mu.Unlock()
				responses = append(responses, response)
			}
		})
	}
	calls.Wait()
	return responses
}
