package consensus

import (
	"cmp"
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

func TestRateLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := rateLimiter{bytesPerSecond: 1000}
		start := time.Now()
		for range 5 {
			if err := loop.Pause(t.Context(), p.take(500, urgentProfile)); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took != 2*time.Second {
			t.Errorf("the fifth 500 bytes went after %s, want 2s", took)
		}
		time.Sleep(time.Minute) // idle time does not allow a later burst
		start = time.Now()
		for range 3 {
			_ = loop.Pause(t.Context(), p.take(500, urgentProfile)) // t's context does not end here
		}
		if took := time.Since(start); took != time.Second {
			t.Errorf("the third 500 bytes went after %s, want 1s", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := loop.Pause(ctx, p.take(1, urgentProfile)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the end of the context", err)
		}
	})
}

// The configured limit applies to the bytes that a backup sends, and not to its other work.
func TestLimitAppliesToSentBytes(t *testing.T) {
	const n, workPerByte = 32 << 10, 4
	for _, limit := range []uint64{1e6, 2 * ordinaryRate / workPerByte} {
		synctest.Test(t, func(t *testing.T) {
			h := &Host{limiter: rateLimiter{bytesPerSecond: limit}}
			sent := 0
			for start := time.Now(); time.Since(start) < 2*time.Minute; sent += n {
				if err := h.ThrottleWork(t.Context(), workPerByte*n, n); err != nil {
					t.Fatal(err)
				}
			}
			(&limiterTest{t: t}).want("a backup", float64(sent)/120, float64(limit))
		})
	}
}

// A short round trip does not lower a receiver's rate. A receiver with a long round trip gets at
// most one response per round trip, which has the chunks that rateCredit allows.
func TestRateWithDistantReceiver(t *testing.T) {
	const n = 64 << 10
	for _, test := range []struct {
		rtt  time.Duration
		want float64 // bytes per second
	}{
		{0, urgentProfile.initialRate},
		{10 * time.Millisecond, urgentProfile.initialRate},
		{time.Second, 4 * n},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &limiterTest{t: t, rateLimiter: rateLimiter{bytesPerSecond: testMaxRate}}
			sent, start := 0, time.Now()
			for time.Since(start) < time.Minute {
				wait := time.Duration(0)
				for resp := 0; resp < maxResponseBytes && wait <= 0; resp += n {
					sent, wait = sent+n, p.take(n, urgentProfile)
				}
				if err := loop.Pause(t.Context(), wait); err != nil {
					t.Fatal(err)
				}
				p.observeWrite(slowWrite) // without a baseline, the rate stays at its initial value
				time.Sleep(test.rtt)
			}
			p.want(test.rtt.String()+" away", float64(sent)/time.Since(start).Seconds(), test.want)
		})
	}
}

// limiterTest drives a rateLimiter with simulated transfers and write latencies.
type limiterTest struct {
	t       *testing.T
	profile rateProfile
	rateLimiter
}

const (
	testMaxRate = 30_000_000
	// slowWrite is the latency of a site with slow disks. It is above urgentProfile.harmless.
	slowWrite = 60 * time.Millisecond
)

// writes records 100 writes per second for the given length of time, each with latency took.
func (p *limiterTest) writes(length, took time.Duration) {
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		p.observeWrite(took)
	}
}

// transfers sends chunks for the given length of time and returns the mean rate over the second
// half. write returns the latency of concurrent writes at a rate, or zero for no writes.
func (p *limiterTest) transfers(length time.Duration, write func(rate float64) time.Duration) (bytesPerSecond float64) {
	p.t.Helper()
	const n = 256 << 10
	half, sent := length/2, 0
	start := time.Now()
	var wrote time.Time
	for time.Since(start) < length {
		if err := loop.Pause(p.t.Context(), p.take(n, cmp.Or(p.profile, urgentProfile))); err != nil {
			p.t.Fatal(err)
		}
		if time.Since(start) > half {
			sent += n
		}
		if took := write(p.mu.rate); took > 0 {
			for ; time.Since(wrote) > 10*time.Millisecond; wrote = wrote.Add(10 * time.Millisecond) {
				if wrote.IsZero() {
					wrote = time.Now()
				}
				p.observeWrite(took)
			}
		}
	}
	return float64(sent) / (length - half).Seconds()
}

func always(took time.Duration) func(float64) time.Duration {
	return func(float64) time.Duration { return took }
}

func (p *limiterTest) want(what string, got, want float64) {
	p.t.Helper()
	if math.Abs(got-want) > want/10 {
		p.t.Errorf("%s: %.1f MB/s, want %.1f", what, got/1e6, want/1e6)
	}
}

// A replacement host is filled at the speed of the link, although writes take twenty times as long as
// before. The rate gets there within seconds, and needs no baseline.
func TestUrgentTransferAcceptsHarmlessLatency(t *testing.T) {
	const link = 100e6
	for _, baseline := range []time.Duration{0, 30 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			p := &limiterTest{t: t, rateLimiter: rateLimiter{bytesPerSecond: link}}
			p.writes(baseline, 2*time.Millisecond)
			p.want("after 8 s", p.transfers(16*time.Second, always(40*time.Millisecond)), link)
		})
	}
}

// If write latency grows with the rate, an urgent transfer takes most of the harmless latency, and no
// write takes 100 ms.
func TestUrgentTransferBoundsLatency(t *testing.T) {
	for _, harmlessRate := range []float64{5e6, 60e6, 300e6} {
		synctest.Test(t, func(t *testing.T) {
			p := &limiterTest{t: t, rateLimiter: rateLimiter{bytesPerSecond: 1 << 30}}
			p.writes(30*time.Second, 2*time.Millisecond)
			var slowest time.Duration
			got := p.transfers(time.Minute, func(rate float64) time.Duration {
				took := time.Duration(rate / harmlessRate * float64(50*time.Millisecond))
				slowest = max(slowest, took)
				return took
			})
			if got < 0.75*harmlessRate || slowest >= 100*time.Millisecond {
				t.Errorf("writes take 50 ms at %.0f MB/s: got %.1f MB/s and a write of %s", harmlessRate/1e6, got/1e6, slowest)
			}
		})
	}
}

// Where writes are slow anyway, a transfer runs at the maximum rate while their latency stays near the
// baseline, and slows down while it is higher. It never stops.
func TestRateYieldsToWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &limiterTest{t: t, rateLimiter: rateLimiter{bytesPerSecond: testMaxRate}}
		p.writes(30*time.Second, slowWrite)
		p.want("writes as before", p.transfers(time.Minute, always(slowWrite)), testMaxRate)
		p.want("writes take a little longer", p.transfers(time.Minute, always(slowWrite*5/4)), testMaxRate)
		p.want("writes take twice as long", p.transfers(time.Minute, always(2*slowWrite)), minSnapshotRate)
		p.want("after ten minutes of slow writes", p.transfers(10*time.Minute, always(2*slowWrite)), minSnapshotRate)
		p.want("ten times as many writes", p.transfers(time.Minute, func(float64) time.Duration {
			for range 9 {
				p.observeWrite(slowWrite)
			}
			return slowWrite
		}), testMaxRate)
		p.want("writes as before again", p.transfers(time.Minute, always(slowWrite)), testMaxRate)
		p.want("no writes", p.transfers(time.Minute, always(0)), testMaxRate)
	})
}

// If writes slow down only above some transfer rate, the rate settles near that value.
func TestRateConverges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &limiterTest{t: t, rateLimiter: rateLimiter{bytesPerSecond: testMaxRate}}
		p.writes(30*time.Second, 2*time.Millisecond)
		const fits = 12e6
		got := p.transfers(5*time.Minute, func(rate float64) time.Duration {
			if rate > fits {
				return slowWrite
			}
			return 2 * time.Millisecond
		})
		if got < fits*0.6 || got > fits*1.1 {
			t.Errorf("got %.1f MB/s, want about %.1f", got/1e6, fits/1e6)
		}
	})
}

// A rare long stall among many fast writes is weighted by the delay that it causes, and lowers the
// rate.
func TestRateDropsOnStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &limiterTest{t: t, rateLimiter: rateLimiter{bytesPerSecond: testMaxRate}}
		p.writes(30*time.Second, 2*time.Millisecond)
		writes := 0
		got := p.transfers(time.Minute, func(float64) time.Duration {
			if writes++; writes%40 == 0 {
				return 200 * time.Millisecond
			}
			return 2 * time.Millisecond
		})
		if got > testMaxRate/3 {
			t.Errorf("got %.1f MB/s despite stalls", got/1e6)
		}
	})
}

// One long stall before a transfer does not inflate the baseline.
func TestBaselineIgnoresSingleStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &limiterTest{t: t, rateLimiter: rateLimiter{bytesPerSecond: testMaxRate}}
		p.writes(15*time.Second, 2*time.Millisecond)
		p.observeWrite(time.Second)
		p.writes(5*time.Second, 2*time.Millisecond)
		p.want("slow writes", p.transfers(time.Minute, always(slowWrite)), minSnapshotRate)
	})
}

// A host that led no write before the transfer has no baseline, and keeps the initial rate while writes are slow.
func TestRateWithoutBaseline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &limiterTest{t: t, rateLimiter: rateLimiter{bytesPerSecond: testMaxRate}}
		p.want("first writes", p.transfers(time.Minute, always(slowWrite)), urgentProfile.initialRate)
		time.Sleep(baselineDelay)
		p.writes(30*time.Second, slowWrite)
		p.want("next transfer", p.transfers(time.Minute, always(slowWrite)), testMaxRate)
	})
}

func TestBackgroundProfileYieldsSooner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &limiterTest{t: t, profile: backgroundProfile, rateLimiter: rateLimiter{bytesPerSecond: testMaxRate}}
		p.writes(30*time.Second, 2*time.Millisecond)
		p.take(1, backgroundProfile)
		p.want("at first", p.mu.rate, minSnapshotRate)
		p.want("writes as before", p.transfers(time.Minute, always(2*time.Millisecond)), testMaxRate)
		p.want("writes take 1.4 times as long", p.transfers(time.Minute, always(2800*time.Microsecond)), minSnapshotRate)
		p.want("alongside an urgent transfer", p.transfers(time.Minute, func(float64) time.Duration {
			p.take(1, urgentProfile)
			return 2800 * time.Microsecond
		}), testMaxRate)
		p.want("after that", p.transfers(time.Minute, always(2800*time.Microsecond)), minSnapshotRate)
	})
}

// overLink sends chunks as serveRead does, over a link of the given speed, while writes have the given
// latency. It returns the mean rate over the second half of two minutes.
func (p *limiterTest) overLink(linkBytesPerSecond float64, latency time.Duration) (bytesPerSecond float64) {
	const n, half = 64 << 10, time.Minute
	var roundTrip time.Duration
	sent := 0
	for start := time.Now(); time.Since(start) < 2*half; {
		size, wait := 0, time.Duration(0)
		for ; size < maxResponseBytes && wait <= 0; size += n {
			wait = p.take(n, cmp.Or(p.profile, urgentProfile))
		}
		time.Sleep(max(wait, p.linkPause(roundTrip)))
		roundTrip = time.Duration(float64(size) / linkBytesPerSecond * float64(time.Second))
		time.Sleep(roundTrip)
		p.observeWrite(latency)
		if time.Since(start) > half {
			sent += size
		}
	}
	return float64(sent) / half.Seconds()
}

// A transfer uses the whole link if writes do not suffer, and otherwise at most half of a slow one.
func TestRateFollowsLink(t *testing.T) {
	const usual, slow = 2 * time.Millisecond, slowWrite
	for name, c := range map[string]struct {
		limit      uint64
		profile    rateProfile
		link, want float64
		latency    time.Duration
	}{
		"idle link":            {1 << 30, urgentProfile, 120e6, 120e6, usual},
		"configured limit":     {50e6, urgentProfile, 120e6, 50e6, usual},
		"move":                 {1 << 30, backgroundProfile, 120e6, ordinaryRate, usual},
		"busy link":            {1 << 30, urgentProfile, 120e6, minSnapshotRate, slow},
		"idle link, 10 Mbit/s": {1 << 30, urgentProfile, 1.25e6, 1.25e6, usual},
		"busy link, 10 Mbit/s": {1 << 30, urgentProfile, 1.25e6, 1.25e6 / 2, slow},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &limiterTest{t: t, profile: c.profile, rateLimiter: rateLimiter{bytesPerSecond: c.limit}}
			p.writes(30*time.Second, usual)
			p.want(name, p.overLink(c.link, c.latency), c.want)
			if ceiling := max(ordinaryRate, 2.1*c.link); p.mu.rate > ceiling {
				t.Errorf("%s: the limit has grown to %.0f MB/s", name, p.mu.rate/1e6)
			}
		})
	}
}

func TestProfileFor(t *testing.T) {
	master, learner, witness := MemberStatus{Role: RoleMaster}, MemberStatus{Member: Member{Learner: true}}, MemberStatus{Member: Member{Witness: true}}
	for name, c := range map[string]struct {
		members []MemberStatus
		want    rateProfile
	}{
		"a move":                  {[]MemberStatus{master, {Role: RoleSlave}, witness, learner}, backgroundProfile},
		"a dead host is replaced": {[]MemberStatus{master, {Role: RoleOffline}, witness, learner}, urgentProfile},
		"a second replica":        {[]MemberStatus{master, witness, learner}, urgentProfile},
	} {
		if got := profileFor(Status{Members: c.members}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
