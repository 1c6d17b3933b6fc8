package mnode

import (
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/command"
)

// This file limits the changes that an arbitrator can cause (R59 in docs/internals/quorum.md). The planner replaces
// a witness that the arbitrator refuses, and accepts the successor of an arbitrator that has reset itself. One that
// does either without end would fill the mnode's log, the hosts' lists of peers, and their audit logs.

// Each subject may be renewed renewalBurst times, and then once in renewalInterval. An honest arbitrator
// needs one renewal after a fault of its disk.
const (
	renewalBurst    = 10
	renewalInterval = 10 * time.Minute
)

var errTooManyRenewals = errors.New("the arbitrator loses its votes too often: replace it; " +
	"see tnode help repair/replace-hardware#replace-the-arbitrator")

// renewals holds the rate limit of each subject that was renewed recently. The goroutine of Master.Run owns it.
type renewals map[string]rate.Bucket

// renewalSubject names what c renews, or returns "" if c is no renewal. The limits of one arbitrator
// never delay its spare, or the witnesses of its replacement.
func renewalSubject(c command.Command) string {
	switch c := c.(type) {
	case command.AddMember:
		if c.Dnode == 0 {
			return fmt.Sprintf("witness %s in group %d", c.UUID, c.Group)
		}
	case command.SetArbitrator:
		return "directory at " + c.EndPoint
	case command.UpdateSpare:
		if len(c.Retired) == 0 {
			return "directory at " + c.EndPoint
		}
	}
	return ""
}

// allows reports whether c may be proposed now.
func (r renewals) allows(now time.Time, c command.Command) bool {
	bucket := r[renewalSubject(c)]
	return bucket.Debt(now) <= (renewalBurst-1)*renewalInterval
}

// record counts a command that has been applied.
func (r renewals) record(now time.Time, c command.Command) {
	subject := renewalSubject(c)
	if subject == "" {
		return
	}

	maps.DeleteFunc(r, func(_ string, b rate.Bucket) bool { return b.Debt(now) == 0 })
	bucket := r[subject]
	bucket.Take(now, renewalInterval)
	r[subject] = bucket
}
