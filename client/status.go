package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Status is a cluster as one of its hosts knows it. That host asks nobody for
// it: it answers also when no master exists.
type Status struct {
	Dnode    uint32    `json:"dnode"` // the host that answers
	EndPoint string    `json:"end_point"`
	Version  string    `json:"version"`
	At       time.Time `json:"at"`      // by its clock
	Started  time.Time `json:"started"` // likewise
	Cluster  string    `json:"cluster"` // the cluster's id
	Level    int       `json:"level"`   // what all its hosts can read; it rises at the end of an upgrade
	Service  string    `json:"service"` // full, partly, none
	// Mode is how safe what is acknowledged now is: sync, async, sync-recover;
	// unknown without a master. The host knows it back to its own start.
	Mode        string     `json:"mode"`
	ModeSince   time.Time  `json:"mode_since"`
	Machines    []Machine  `json:"machines"`  // data hosts, then the arbitrator
	Databases   []Database `json:"databases"` // the metadata first
	Alarms      []Alarm    `json:"alarms"`    // the most urgent first
	Tasks       []Task     `json:"tasks"`     // changes of the cluster that are under way
	Failovers   []Failover `json:"failovers"` // the newest of SHOW FAILOVERS, the newest first
	Replication            // about a second old
}

// Machine is a data host or the arbitrator.
type Machine struct {
	Name     string `json:"name"` // "dnode 1", "arbitrator"
	EndPoint string `json:"end_point"`
	State    string `json:"state"`            // ready, offline, dropping
	Reason   string `json:"reason,omitempty"` // why it is not well
	Version  string `json:"version,omitempty"`
	Leads    int    `json:"leads"`  // groups that have their master there
	Groups   int    `json:"groups"` // that have a replica there
	// Stops names what would have no master if this machine failed next; only
	// for machines that are there.
	Stops []string `json:"stops,omitempty"`
	// Refuses names what it leads and takes no writes to: its disk is full or
	// hangs, as Reason says.
	Refuses []string `json:"refuses,omitempty"`
	// DrainedSince is when it was taken out for maintenance; zero: it is not.
	DrainedSince time.Time `json:"drained_since,omitzero"`
	// SeenSeconds is the age of what is said here; negative: never heard of.
	SeenSeconds float64 `json:"seen_seconds"`
	Scrub       Scrub   `json:"scrub,omitzero"`
}

// Scrub is how far a host has checked its files since it started.
type Scrub struct {
	Off      bool      `json:"off,omitzero"` // scrubInterval is 0
	Done     uint64    `json:"done_bytes,omitzero"`
	Bytes    uint64    `json:"bytes,omitzero"`          // about, of the scrub under way; zero: none is
	Ended    time.Time `json:"ended,omitzero"`          // the last one that read everything
	Repaired uint64    `json:"repaired_files,omitzero"` // whoever found them damaged
}

// Database is a database, or the metadata, over all its groups.
type Database struct {
	Name     string   `json:"name"` // empty for the metadata
	Replicas int      `json:"replicas"`
	Vgroups  int      `json:"vgroups"`
	Led      int      `json:"led"`     // groups that have a master
	Masters  []string `json:"masters"` // machines that lead some of it
	Mode     string   `json:"mode"`    // of the least safe group
	// Feed is what the arbitrator is told of the group that it is told most of:
	// shut, closing, open; empty without a master, or if no group has one.
	Feed string `json:"feed,omitempty"`
	// BackedUp is when its last complete backup finished; zero if there was none.
	BackedUp time.Time `json:"backed_up,omitzero"`
}

// Alarm is something wrong that lasts, with what to do about it.
type Alarm struct {
	Code   string    `json:"code"`
	Level  string    `json:"level"` // critical, warning, notice
	Object string    `json:"object"`
	Since  time.Time `json:"since"`
	What   string    `json:"what"`
	Next   string    `json:"next"`
}

// Task is a change that the cluster works on.
type Task struct {
	Object  string    `json:"object"` // "vgroup 3", "dnode 2"
	What    string    `json:"what"`
	Waiting string    `json:"waiting,omitempty"` // for what; empty: for nothing
	Since   time.Time `json:"since,omitzero"`    // zero: it has just begun
}

// Failover is a change of master.
type Failover struct {
	At    time.Time `json:"at"`   // when the new one led, by its clock
	From  string    `json:"from"` // empty: nobody led before, as far as the new one knows
	To    string    `json:"to"`
	Cause string    `json:"cause"`
	Info  string    `json:"info"`
	// Milliseconds from the last word of the former master to the new one.
	Milliseconds int64 `json:"ms"`
}

// Status asks one host. A host that is in no cluster, or is starting, refuses
// with an Error that says so; it is not waited for.
func (c *Client) Status(ctx context.Context, host string) (*Status, error) {
	var s Status
	if err := c.getJSON(ctx, host, "/api/v1/status", c.config.TryTimeout, "status", &s); err != nil {
		return nil, err
	}
	return &s, nil
}

// getJSON decodes the response of one host into to. Errors call the response name.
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
		return fmt.Errorf("ask %s for its %s: HTTP status %d: %s", host, name, code, body)
	}
	if err := strict(body, to); err != nil {
		return fmt.Errorf("read the %s of %s: %w", name, host, err)
	}
	return nil
}

// Vnode is one replica as its own host sees it.
type Vnode struct {
	Group    uint32 `json:"vgroup"`
	Database string `json:"database"`
	Role     string `json:"role"`
	Mode     string `json:"mode,omitempty"`
	Feed     string `json:"feed,omitempty"`
	Term     uint64 `json:"term"`
	Commit   uint64 `json:"commit"`
	Applied  uint64 `json:"applied"`
	Tables   int    `json:"tables"`
	Rows     uint64 `json:"rows"`
	Digest   string `json:"digest,omitempty"` // over all rows, the same on all replicas at the same applied index
	Fault    string `json:"fault,omitempty"`
}

// Vnodes asks one host for its own replicas; the question is never forwarded.
func (c *Client) Vnodes(ctx context.Context, host string) ([]Vnode, error) {
	var answer struct {
		Vnodes []Vnode `json:"vnodes"`
	}
	if err := c.getJSON(ctx, host, "/api/v1/vnodes", c.config.Timeout, "replicas", &answer); err != nil {
		return nil, err
	}
	return answer.Vnodes, nil
}

// Ping reports whether a host serves HTTP.
func (c *Client) Ping(ctx context.Context, host string) error {
	_, status, err := c.get(ctx, host, "/-/ping", c.config.TryTimeout)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("ping %s: HTTP status %d", host, status)
	}
	return err
}

// CodeNoMachine refuses a name that fits no machine of the cluster, or several.
const CodeNoMachine = 0x0118

// Verdict says whether a machine may be switched off now.
type Verdict struct {
	Dnode    uint32   `json:"dnode"` // zero: the arbitrator
	EndPoint string   `json:"end_point"`
	Safe     bool     `json:"safe"`
	Reasons  []string `json:"reasons"` // why not, each with the next step
	// StallMilliseconds is how long writes wait at most if it loses its power; zero unless Safe.
	StallMilliseconds int64 `json:"stall_ms"`
	Leads             int   `json:"leads"` // groups that have their master there, the metadata included
	Drained           bool  `json:"drained"`
}

// Safe asks one host about a machine: the number of a dnode, an end point, a host name or
// "arbitrator". That host asks all others, which takes some seconds if one is silent.
func (c *Client) Safe(ctx context.Context, host, machine string) (*Verdict, error) {
	var v Verdict
	if err := c.getJSON(ctx, host, "/api/v1/safe?host="+url.QueryEscape(machine), c.config.Timeout, "verdict", &v); err != nil {
		return nil, err
	}
	return &v, nil
}
