package lease

import "time"

const (
	// Interval is the time between two requests of a candidate.
	Interval = 200 * time.Millisecond
	// StopMargin is how long before the expiry a holder begins to stop.
	StopMargin = 700 * time.Millisecond
	// driftDivisor allows the rates of two clocks to differ by 1%. Quartz differs by about 0.01%.
	driftDivisor = 100
)

// A Claim is the state of one candidate. Its times are readings of the candidate's monotonic clock.
//
//	waiting ──────────── a token arrives in time ────────────▶ holding
//	        ◀── another token, or StopMargin before Expiry ───
type Claim struct {
	Duration time.Duration // as in the requests
	Token    uint64        // zero while waiting
	Expiry   time.Duration // no other process holds the lease before this time
}

// Effects are the steps that a candidate must take, in the order of the fields.
type Effects struct {
	Stop bool          // stop the work that the lease protects
	Hold bool          // start or continue that work, such that it ends before Claim.Expiry
	Next time.Duration // when to send the next request
}

// Timeout returns how long a request that is sent now may take.
func (c *Claim) Timeout(now time.Duration) time.Duration {
	if c.Token == 0 {
		return 2 * c.Duration // an acquisition includes a commit, and the next request can renew it
	}
	return c.Expiry - StopMargin - now
}

// Step handles the reply to the request that was sent at the time sent. A request that has failed
// has the zero Reply.
func (c *Claim) Step(now, sent time.Duration, r Reply) Effects {
	held := c.Token
	if r.Token != 0 {
		c.Token, c.Expiry = r.Token, sent+c.Duration-c.Duration/driftDivisor // L1
	}
	if now >= c.Expiry-StopMargin {
		c.Token = 0
	}
	e := Effects{Stop: held != 0 && held != c.Token, Hold: r.Token != 0 && c.Token != 0, Next: sent + Interval}
	if c.Token != 0 {
		e.Next = min(e.Next, c.Expiry-StopMargin)
	} else if r.Wait > 0 {
		e.Next = min(e.Next, now+r.Wait)
	}
	return e
}
