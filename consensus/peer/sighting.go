package peer

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// CallSighting asks an arbitrator about another host of the caller's cluster, so that alarms can tell a cut
// link from a failed host. No vote depends on it. The request is a SightingRequest, and the response a
// Sighting, both in JSON.
const CallSighting = "arbitrator.sighting"

// A SightingRequest names a host, and how recent its last message must be.
type SightingRequest struct {
	Host   id.UUID       `json:"host"`
	Within time.Duration `json:"within_ns"`
}

// A Sighting is an arbitrator's evidence that a host runs. The zero value is no evidence.
type Sighting struct {
	Heard bool       `json:"heard"`           // the host has sent a message within the requested time
	Leads []id.Group `json:"leads,omitempty"` // the groups that it serves as a healthy leader, with the arbitrator's vote
}
