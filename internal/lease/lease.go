// Package lease decides which process holds a named lease. It is pure: the callers provide the
// clocks, the network and the Raft log.
//
//	candidate                      mnode leader                     metadata
//	  Claim ────── Request ──────▶    Table ──────── Swap ────────▶  Record
//	        ◀───── Reply ─────────
//
// Only a change of holder is written to the metadata. Renewals stay in the leader's memory.
// Four rules keep two holders apart. They compare no clocks of different machines.
//
//   - L1. A holder counts the duration from before it sent its request, less a margin for drift.
//   - L2. The leader confirms its term with a majority before it renews a lease. Every later leader
//     is therefore elected after the request was sent.
//   - L3. The leader replaces a holder only a whole duration after the last renewal, and after it
//     first saw the record in its term.
//   - L4. Once it has decided that, the leader renews the record no more. The Swap takes effect only
//     in the same term, and only if the record is unchanged.
package lease

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The range of Holder.Duration. The minimum is also the default.
const (
	MinDuration = 2500 * time.Millisecond
	MaxDuration = time.Minute
)

// AddressPrefix begins the name of the lease of a service address. Clients cannot use such names.
const AddressPrefix = "address:"

// A Holder is a process that holds or wants a lease.
type Holder struct {
	// Session is random and not zero. A process chooses a new one after each release, so that a
	// delayed copy of that release cannot end a later lease.
	Session  uint64
	Duration time.Duration // how long the lease lasts without a renewal
	Process  string        // a description for SHOW LEASES
	User     string        // the account; empty for a service address
}

// A Record is a lease in the metadata. The zero Record stands for a free lease.
type Record struct {
	Name   string
	Holder Holder
	Token  uint64    // the fencing token, which is larger than all earlier ones
	Since  time.Time // only for display
}

// A Request acquires, renews or releases a lease. It may be repeated.
type Request struct {
	Name    string
	Holder  Holder
	Release bool // free the lease if Holder has it, or if it has expired
	Drained bool // the request came through a host that is drained, or reaches no master of rows
}

var (
	validName    = regexp.MustCompile(`^([\w-]{1,64}(\.[\w-]{1,64})?|` + AddressPrefix + `[\d.]{7,15})$`)
	validProcess = regexp.MustCompile(`^[ -~]{0,300}$`)
)

// Check returns an error if r is invalid.
func (r Request) Check() error {
	switch h := r.Holder; {
	case !validName.MatchString(r.Name):
		return fmt.Errorf("lease name %.140q: expected NAME or DATABASE.NAME, each of up to 64 letters, digits, _ and -", r.Name)
	case h.Duration < MinDuration || h.Duration > MaxDuration:
		return fmt.Errorf("lease duration %v: expected %v to %v", h.Duration, MinDuration, MaxDuration)
	case h.Session == 0 || !validProcess.MatchString(h.Process):
		return errors.New("lease holder: expected a session, and a description of up to 300 ASCII characters")
	}
	return nil
}

// Database returns the database in a name of the form DATABASE.NAME, or "" for other names.
func Database(name string) string {
	if database, _, ok := strings.Cut(name, "."); ok && !strings.HasPrefix(name, AddressPrefix) {
		return database
	}
	return ""
}

// A Reply answers a Request.
type Reply struct {
	Token    uint64        // zero unless the sender holds the lease
	Acquired bool          // this request has created Token
	Yield    bool          // the holder should release the lease in favour of another candidate
	Wait     time.Duration // the time until another holder's lease expires
}

// A Swap is a compare-and-swap of a Record.
type Swap struct {
	Name     string
	Term     id.Term // of the leader that decided it
	Previous uint64  // the token to replace; zero if the lease is free
	Holder   Holder  `json:",omitzero"` // zero frees the lease
}

// Applies reports whether s, in a log entry of the given term, replaces current (L4).
func (s Swap) Applies(term id.Term, current Record) bool {
	return s.Term == term && s.Previous == current.Token
}
