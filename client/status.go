package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// This file defines the JSON form of the cluster status, which the server also uses, and the
// requests for it. Each request goes to the host that the caller names, without retry or failover.

// Status is one host's view of the cluster. The host builds it from local state, so it is available
// even when there is no master.
//
// Unstable: it may change in any release.
type Status struct {
	Dnode    uint32    `json:"dnode"` // the responding host
	EndPoint string    `json:"end_point"`
	Version  string    `json:"version"`
	At       time.Time `json:"at"`             // by the responding host's clock
	Started  time.Time `json:"started"`        // by the same clock
	Cluster  string    `json:"cluster"`        // the cluster's id
	Name     string    `json:"name,omitempty"` // the cluster's name, if it has one
	Level    int       `json:"level"`          // feature level that all hosts support; rises at the end of an upgrade
	Service  string    `json:"service"`        // full, degraded, none
	Health   Health    `json:"health"`
	// Mode is the durability of the writes being acknowledged now: sync, async or sync-recover, or
	// unknown if there is no master. The host tracks it only since its own start.
	Mode      string     `json:"mode"`
	ModeSince time.Time  `json:"mode_since"`
	Machines  []Machine  `json:"machines"`                   // data hosts, then the arbitrator
	Spare     *Machine   `json:"spare_arbitrator,omitempty"` // has only Name, EndPoint, State, Reason and Condition; nil if there is none
	Sites     []Site     `json:"sites,omitempty"`
	Databases []Database `json:"databases"` // the metadata first
	// Hidden sums up the databases that the account may not see, or is nil. It has only Vgroups,
	// Led, Blocked, the lowest Replicas, and an Arbitrator that is engaged.
	Hidden      *Database  `json:"hidden_databases,omitempty"`
	Alarms      []Alarm    `json:"alarms"`    // the most urgent first
	Tasks       []Task     `json:"tasks"`     // cluster changes in progress
	Failovers   []Failover `json:"failovers"` // the latest rows of SHOW FAILOVERS, newest first
	Replication            // about a second old

	// SinkCAs holds the option sink.ssl.ca of each pipe that has one, by the pipe's name. Unlike Replication, it is current.
	SinkCAs map[string]string `json:"sink_cas,omitempty"`

	Comparing        bool      `json:"comparing,omitzero"`         // a comparison of the replicas is running
	ComparisonPassed time.Time `json:"comparison_passed,omitzero"` // when one last found all replicas equal
	DrillPassed      time.Time `json:"drill_passed,omitzero"`      // when tnode drill last succeeded
	// ComparisonRound is how long the scheduled comparisons take to read every unchanged day once.
	ComparisonRound time.Duration `json:"comparison_round_ns,omitzero"`

	// MayOperate is set if the account may drain a machine or switch over.
	MayOperate bool `json:"may_operate,omitzero"`

	Checklist []SetupStep `json:"checklist,omitempty"`
	// SessionSeed is part of the MQTT client IDs of collectors.
	SessionSeed string `json:"session_seed,omitempty"`
}

// SetupStep is one item of the checklist for production.
//
// Unstable: it may change in any release.
type SetupStep struct {
	Name    string    `json:"name"` // hosts, encryption, alerts, backup, collector, drill
	Text    string    `json:"text"`
	Command string    `json:"command,omitempty"` // completes the step; empty if it is done
	Event   string    `json:"event,omitempty"`   // the label of Last, such as "last backup"; empty if the step has no time
	Last    time.Time `json:"last,omitzero"`     // zero if the event has never occurred
	Warning bool      `json:"warning,omitempty"` // the step is open, although the site probably believes that it is done
}

// Machine is a data host or the arbitrator.
//
// Unstable: it may change in any release.
type Machine struct {
	Name      string `json:"name"` // "dnode 1", "arbitrator"
	EndPoint  string `json:"end_point"`
	State     string `json:"state"`            // ready, offline, dropping; for an arbitrator also unused
	Reason    string `json:"reason,omitempty"` // why the machine is unhealthy
	Condition Answer `json:"condition"`        // State and Reason in a few words
	Version   string `json:"version,omitempty"`
	Leads     int    `json:"leads"`            // number of groups with their master on this machine
	Groups    int    `json:"groups"`           // number of groups with a replica on this machine
	Learner   bool   `json:"learner,omitzero"` // its replicas never vote or lead, and Groups omits them
	// Stops lists the data that might not be writable if this machine failed next. It is set only
	// for machines that are online.
	Stops []string `json:"stops,omitempty"`
	// Blocks lists the databases that would refuse writes without this machine, because of DEGRADE.
	Blocks []string `json:"blocks,omitempty"`
	// Refuses lists the data that this machine leads but rejects writes to, because its disk is
	// full or stalled. Reason gives the cause.
	Refuses []string `json:"refuses,omitempty"`
	// DrainedSince is when the machine was drained for maintenance, or zero if it is not drained.
	DrainedSince time.Time `json:"drained_since,omitzero"`
	// SeenSeconds is the age of this information. It is negative if the machine has never been seen.
	SeenSeconds float64 `json:"seen_seconds"`
	Scrub       Scrub   `json:"scrub,omitzero"`

	// These fields are zero for the arbitrator.
	Dnode             uint32 `json:"dnode,omitzero"`
	CatchingUp        bool   `json:"catching_up,omitzero"`        // one of its replicas is behind its master
	URL               string `json:"url,omitempty"`               // of its HTTP port, if known
	Connected         bool   `json:"connected,omitzero"`          // it is the responding host, or is connected to it
	ReachesArbitrator bool   `json:"reaches_arbitrator,omitzero"` // false if it is offline
}

// Scrub is a host's progress in verifying its files.
//
// Unstable: it may change in any release.
type Scrub struct {
	Off      bool      `json:"off,omitzero"` // scrubInterval is 0
	Done     uint64    `json:"done_bytes,omitzero"`
	Bytes    uint64    `json:"bytes,omitzero"`          // approximate total of the running scrub; zero if none is running
	Ended    time.Time `json:"ended,omitzero"`          // end of the last complete scrub
	Repaired uint64    `json:"repaired_files,omitzero"` // includes damage found outside a scrub; since the host started
	// Round is about how long it takes to read every file once, including the pause between scrubs.
	Round time.Duration `json:"round_ns,omitzero"`
}

// Database is the status of a database, or of the metadata, aggregated over its groups.
//
// Unstable: it may change in any release.
type Database struct {
	Name     string   `json:"name"` // empty for the metadata
	Replicas int      `json:"replicas"`
	Vgroups  int      `json:"vgroups"`
	Led      int      `json:"led"`     // number of groups that have a master
	Masters  []string `json:"masters"` // machines that lead at least one group
	Mode     string   `json:"mode"`    // mode of the least durable group
	// Arbitrator is the arbitrator's state in the group where it is most involved: idle, releasing
	// or engaged. It is empty if there is no master or if no group has an arbitrator.
	Arbitrator string `json:"arbitrator,omitempty"`
	// Blocked is set if some group rejects writes because of the option DEGRADE.
	Blocked bool `json:"blocked,omitzero"`
	// ReadOnly is set if only pipes may write to it, because of the option READONLY.
	ReadOnly bool `json:"read_only,omitzero"`
	// BackedUp is when its last complete backup finished; zero if there was none.
	BackedUp time.Time `json:"backed_up,omitzero"`
}

// Alarm is an ongoing problem, with a description and the recommended action.
//
// Unstable: it may change in any release.
type Alarm struct {
	Code        string    `json:"code"`
	Level       string    `json:"level"` // critical, warning, notice
	Object      string    `json:"object"`
	Title       string    `json:"title,omitempty"` // Object with its address, if it is a data host or a replica
	Since       time.Time `json:"since"`
	Description string    `json:"description"`
	Action      string    `json:"action"`
}

// Task is a cluster change in progress.
//
// Unstable: it may change in any release.
type Task struct {
	Object      string    `json:"object"` // "vgroup 3", "dnode 2"
	Description string    `json:"description"`
	Waiting     string    `json:"waiting,omitempty"` // the condition that blocks the task; empty if none
	Since       time.Time `json:"since,omitzero"`    // zero if the task has just started
}

// Failover is a change of master, or a blackout after which the master was the same.
//
// Unstable: it may change in any release.
type Failover struct {
	At    time.Time `json:"at"`   // when the new master took over, by its clock
	From  string    `json:"from"` // empty if the new master has no record of a previous one
	To    string    `json:"to"`
	Cause string    `json:"cause"`
	Info  string    `json:"info"`
	// LastContact is when the previous master was last known to be healthy, by the same clock as At. It is zero
	// if that is unknown. Of the durations, only VoteMilliseconds is then set.
	LastContact time.Time `json:"last_contact,omitzero"`
	// Milliseconds is the time from LastContact to the takeover.
	Milliseconds int64 `json:"ms"`
	// DetectionMilliseconds is the time from when the previous master was last healthy to the election.
	DetectionMilliseconds int64 `json:"detection_ms"`
	// VoteMilliseconds is the time from then until all groups had a master.
	VoteMilliseconds int64 `json:"vote_ms"`
	// FirstWriteMilliseconds has the same start as the detection, and ends with the first committed
	// write of a client. It is zero if none was recorded.
	FirstWriteMilliseconds int64 `json:"first_write_ms"`
}

// Status returns the cluster status from one host. If the host is starting or belongs to no cluster,
// Status returns an *Error with that reason and does not wait.
//
// Unstable: it may change in any release.
func (c *Client) Status(ctx context.Context, host string) (*Status, error) {
	var s Status
	if err := c.getJSON(ctx, host, "/api/v1/status", c.config.TryTimeout, "status", &s); err != nil {
		return nil, err
	}
	return &s, nil
}

// getJSON requests path from one host and decodes the JSON response into to. name describes the
// response in error messages.
func (c *Client) getJSON(ctx context.Context, host, path string, timeout time.Duration, name string, to any) error {
	body, code, err := c.get(ctx, host, path, timeout)
	if err != nil {
		return err
	}
	switch code {
	case http.StatusOK:
	case http.StatusServiceUnavailable, http.StatusBadRequest:
		_, err := decode(body, code)
		return err
	case http.StatusForbidden:
		return &Error{Code: CodeDenied, Text: strings.TrimSpace(string(body))}
	case http.StatusUnauthorized:
		return &Error{Code: CodeAuthFailure, Text: strings.TrimSpace(string(body))}
	default:
		return fmt.Errorf("query %s for its %s: HTTP status %d: %s", host, name, code, body)
	}
	if err := unmarshalUseNumber(body, to); err != nil {
		return fmt.Errorf("read the %s of %s: %w", name, host, err)
	}
	return nil
}

// Vnode is the state of one replica, as reported by its host.
//
// Unstable: it may change in any release.
type Vnode struct {
	Group      uint32 `json:"vgroup"`
	Database   string `json:"database"`
	Role       string `json:"role"`
	Mode       string `json:"mode,omitempty"`
	Arbitrator string `json:"arbitrator,omitempty"`
	Term       uint64 `json:"term"`
	Commit     uint64 `json:"commit"`
	Applied    uint64 `json:"applied"`
	Tables     int    `json:"tables"`
	Rows       uint64 `json:"rows"`
	Digest     string `json:"digest,omitempty"` // checksum of all rows; equal on all replicas at the same applied index
	Fault      string `json:"fault,omitempty"`
}

// Vnodes returns the replicas on one host. The request is never forwarded to another host.
//
// Unstable: it may change in any release.
func (c *Client) Vnodes(ctx context.Context, host string) ([]Vnode, error) {
	var resp struct {
		Vnodes []Vnode `json:"vnodes"`
	}
	if err := c.getJSON(ctx, host, "/api/v1/vnodes", c.config.Timeout, "replicas", &resp); err != nil {
		return nil, err
	}
	return resp.Vnodes, nil
}

const pingPath = "/-/ping"

// Ping returns nil if host passes an HTTP health check within TryTimeout. A host that responds but
// cannot serve causes an *Error, with CodeNoConnection if it has started but reaches no master.
func (c *Client) Ping(ctx context.Context, host string) error {
	body, status, err := c.get(ctx, host, pingPath, c.config.TryTimeout)
	if err == nil && status == http.StatusServiceUnavailable {
		_, err = decode(body, status)
	}
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("ping %s: HTTP status %d", host, status)
	}
	return err
}

// CodeNoMachine is the error code for a name that matches no machine of the cluster, or several.
//
// Unstable: it may change in any release.
const CodeNoMachine = 0x0118

// Verdict is the result of checking whether a machine or a site can safely be shut down now.
//
// Unstable: it may change in any release.
type Verdict struct {
	// Blocks lists the databases that would refuse writes because of DEGRADE. If there are any, Safe
	// is false even without Reasons.
	Blocks   []string `json:"blocks,omitempty"`
	Site     string   `json:"site,omitempty"` // if set, Dnode and EndPoint are unused
	Dnode    uint32   `json:"dnode"`          // zero for the arbitrator
	EndPoint string   `json:"end_point"`
	Safe     bool     `json:"safe"`
	Reasons  []string `json:"reasons"` // why a shutdown is unsafe, each with the recommended action
	// StallMilliseconds is the longest time that writes stall if the machine loses power. It is zero
	// unless Safe is true.
	StallMilliseconds int64 `json:"stall_ms"`
	Leads             int   `json:"leads"` // number of groups with their master on the machine, including the metadata
	Drained           bool  `json:"drained"`
}

// Safe asks host whether machine can safely be shut down. machine is a dnode ID, an endpoint, a host
// name or "arbitrator". The host queries all other machines, which takes several seconds if one is
// unresponsive.
//
// Unstable: it may change in any release.
func (c *Client) Safe(ctx context.Context, host, machine string) (*Verdict, error) {
	return c.verdict(ctx, host, url.Values{"host": {machine}})
}

func (c *Client) verdict(ctx context.Context, host string, query url.Values) (*Verdict, error) {
	var v Verdict
	if err := c.getJSON(ctx, host, "/api/v1/safe?"+query.Encode(), c.config.Timeout, "verdict", &v); err != nil {
		return nil, err
	}
	return &v, nil
}
