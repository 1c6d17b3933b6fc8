package client

import (
	"context"
	"encoding/json"
	"net/url"
	"time"
)

// This file defines the JSON form of the status of a cluster's sites, which the server also uses,
// and the requests for it. Each request goes to the host that the caller names, without retry.

// ReplicationMode is one host's view of the replication between the sites. It can be a few seconds
// old. It covers all formed groups outside the trash, including the metadata.
//
// Unstable: it may change in any release.
type ReplicationMode struct {
	// State is the mode of the least safe group: sync (new writes reach all replicas), sync-recover
	// (replicas are catching up), async (replicas are offline or missing) or unknown (no master).
	State string `json:"state"`
	// Progress is the share of groups that are in sync, from 0 to 1. A group that is copying a
	// snapshot counts in part.
	Progress     float64 `json:"progress"`
	SlowestGroup uint32  `json:"slowest_group,omitzero"` // zero in state sync; 1 is the metadata
	Groups       int     `json:"groups"`
	PrimarySite  string  `json:"primary_site"` // empty if there is none
	Sites        []Site  `json:"sites"`        // sorted by name; sites with only learners are omitted
	// Switchover is the latest planned change of the primary site, or zero.
	Switchover Switchover `json:"switchover,omitzero"`
	// Placement has the form that ALTER CLUSTER PLACEMENT accepts.
	Placement json.RawMessage `json:"placement"`
}

// Site is the set of data hosts with the same label "dc".
//
// Unstable: it may change in any release.
type Site struct {
	Name    string   `json:"name"`
	Primary bool     `json:"primary"`
	Dnodes  []uint32 `json:"dnodes"`
	Offline bool     `json:"offline"`         // all its hosts, other than learners, are offline
	Masters int      `json:"masters"`         // number of groups that it leads, including the metadata
	MayFail bool     `json:"may_fail"`        // the cluster tolerates the loss of this site: Stops is empty
	Stops   []string `json:"stops,omitempty"` // the data that would have no master without this site
	// Blocks lists the databases that would refuse writes without this site, because of DEGRADE.
	// It does not affect MayFail.
	Blocks []string `json:"blocks,omitempty"`
	// DrainedSince is when the whole site was drained, or zero if it is not.
	DrainedSince time.Time `json:"drained_since,omitzero"`
}

// Switchover is a planned change of the primary site. It has succeeded if neither Moving nor
// Failure is set.
//
// Unstable: it may change in any release.
type Switchover struct {
	Number  uint64 `json:"number"` // a later switchover has a larger number
	From    string `json:"from"`
	To      string `json:"to"`
	Moving  bool   `json:"moving"`
	Failure string `json:"failure,omitempty"` // why it was rolled back
}

// ReplicationMode returns the state of replication as seen from host.
//
// Unstable: it may change in any release.
func (c *Client) ReplicationMode(ctx context.Context, host string) (*ReplicationMode, error) {
	var m ReplicationMode
	if err := c.getJSON(ctx, host, "/api/v1/replication_mode/status", c.config.TryTimeout, "replication mode", &m); err != nil {
		return nil, err
	}
	return &m, nil
}

// SafeSite is like Safe, for all data hosts of a site together.
//
// Unstable: it may change in any release.
func (c *Client) SafeSite(ctx context.Context, host, site string) (*Verdict, error) {
	return c.verdict(ctx, host, url.Values{"site": {site}})
}

// Check is the result of one pre-check of a switchover.
//
// Unstable: it may change in any release.
type Check struct {
	Name     string   `json:"name"` // the condition that must hold
	Problems []string `json:"problems,omitempty"`
}

// Failed reports whether the check found a problem.
func (c Check) Failed() bool { return len(c.Problems) > 0 }

// CheckSwitchover makes host run the pre-checks of a switchover to a site. It changes nothing, and
// returns an *Error if the cluster has no primary site.
//
// Unstable: it may change in any release.
func (c *Client) CheckSwitchover(ctx context.Context, host, to string) ([]Check, error) {
	var checks []Check
	err := c.getJSON(ctx, host, "/api/v1/switchover_check?to="+url.QueryEscape(to), c.config.Timeout, "pre-checks", &checks)
	return checks, err
}

// SiteLink is a measurement of the connection to a host of another site.
//
// Unstable: it may change in any release.
type SiteLink struct {
	EndPoint      string        `json:"end_point"`
	Site          string        `json:"site"`
	RoundTrip     time.Duration `json:"round_trip_ns"`
	BitsPerSecond int64         `json:"bits_per_second"` // a lower bound, towards that host
	Error         string        `json:"error,omitempty"` // why the measurement is incomplete
}

// SiteLinks makes host measure its connections to other sites. It requires a super user.
//
// Unstable: it may change in any release.
func (c *Client) SiteLinks(ctx context.Context, host string) ([]SiteLink, error) {
	var links []SiteLink
	err := c.getJSON(ctx, host, "/api/v1/site_links", c.config.Timeout, "site links", &links)
	return links, err
}
