package meta

import (
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines the record of a data host (a dnode), with its location and its maintenance
// state. A host is identified by its "directory", the UUID of its data directory, and not by its
// address. Dnode IDs are never reused. mnode/command/dnode.go shows the life cycle.

// Dnode is one data host.
type Dnode struct {
	ID       id.Host
	EndPoint string
	UUID     id.UUID // data directory; zero until the host joins
	// Proof is the hexadecimal prefix of the UUID of the directory that may join as this dnode.
	// If it is empty, the host must be on the same machine (AdmitDnode.Vouched).
	Proof    string `json:",omitempty"`
	Created  time.Time
	Dropped  bool // tombstone: the ID and the directory are never reused
	Dropping bool // removed once it belongs to no group
	// Removal records whether the dnode was dropped automatically after offlineThreshold.
	Removal Removal `json:",omitempty"`
	// Restoring is set if the data directory was lost. The next empty directory that joins from
	// EndPoint becomes this dnode.
	Restoring bool `json:",omitempty"`
	// OfflineSince is the time of the last report of an offline dnode. It is zero while the
	// dnode is online or only briefly silent.
	OfflineSince time.Time `json:",omitzero"`
	// Succeeded is when a stale directory of the dnode last got a successor (command.SucceedDnode).
	Succeeded time.Time `json:",omitzero" level:"8"`
	Labels    Labels    `json:",omitzero"`
	// Configured is the value of the host's setting "labels" when the cluster last adopted it. It
	// differs from Labels after ALTER DNODE.
	Configured Labels `json:",omitzero"`
	// Learner is set if View.Placement allows the dnode only replicas that do not vote.
	Learner bool `json:",omitzero"`
}

// MaxEndPoint is the maximum length of an end point in bytes: a DNS name, a colon and a port.
const MaxEndPoint = 255 + 6

// CanHoldReplicas reports whether a dnode may hold voting replicas: it has joined, and is not
// dropped, being dropped or a learner.
func (d Dnode) CanHoldReplicas() bool {
	return !d.Dropped && !d.Dropping && !d.Learner && !d.UUID.IsZero()
}

// Removal records whether a dnode was dropped automatically after offlineThreshold, and
// whether an operator has acknowledged that. It is stored in the tombstone, so every host raises
// the alarm, even after the master changes.
//
//	none ── offline too long ──▶ unacknowledged ── DROP DNODE, or CREATE DNODE ──▶ acknowledged
//	                                               of its end point
type Removal uint8

// The numbers are part of the format.
const (
	RemovalNone Removal = iota // a member, or dropped by an operator
	RemovalUnacknowledged
	RemovalAcknowledged
)

// DroppedMessage returns the message for a dropped host that reconnects: the reason for the drop and
// the steps to rejoin.
func (d Dnode) DroppedMessage() string {
	why := "dropped"
	if d.Removal != RemovalNone {
		why = "dropped after being offline for longer than offlineThreshold"
	}
	return why + ": to use the host as a new dnode, " + alarm.RejoinHost
}

// MissingDirectoryMessage returns the message for a host that has the end point of dnode d, but not
// its data directory. The host is not admitted automatically, because an empty replacement would
// lose acknowledged writes.
func MissingDirectoryMessage(d id.Host, c id.Cluster) string {
	return fmt.Sprintf(
		"this endpoint is dnode %d of cluster %d, but its data directory is missing: "+
			"check that the disk of dataDir is mounted and that fqdn names this machine. "+
			"Only if the directory is permanently lost, %s",
		d, c, alarm.ReplaceHost)
}

// Labels give the location of a dnode, so that the replicas of a group can be placed in separate
// failure domains (invariant M1 of package balance).
type Labels struct {
	Site string `json:",omitempty"` // the label "dc"
	Rack string `json:",omitempty"`
}

// ParseLabels is like [conf.ParseLabels], but its error is an *Error.
func ParseLabels(text string) (Labels, error) {
	site, rack, err := conf.ParseLabels(text)
	if err != nil {
		return Labels{}, Errorf(errcode.Invalid, "Invalid parameters: %v", err)
	}
	return Labels{Site: site, Rack: rack}, nil
}

// String returns l in the format that ParseLabels accepts.
func (l Labels) String() string {
	var parts []string
	if l.Rack != "" {
		parts = append(parts, "rack="+l.Rack)
	}
	if l.Site != "" {
		parts = append(parts, "dc="+l.Site)
	}
	return strings.Join(parts, ",")
}

// Drain identifies a machine or site that is out of service for maintenance. The zero value means none.
type Drain struct {
	Dnode id.Host `json:",omitzero"` // zero: the arbitrator, unless Site is set
	Site  string  `json:",omitempty"`
	Since time.Time
}

// MachineName returns the display name of dnode n, or of the arbitrator if n is zero.
func MachineName(n id.Host) string {
	if n == 0 {
		return "the arbitrator"
	}
	return fmt.Sprintf("dnode %d", n)
}

// ConflictMessage returns the error message for an attempt to drain a second machine.
func (d Drain) ConflictMessage() string {
	name := MachineName(d.Dnode)
	if d.Site != "" {
		name = "site " + d.Site
	}
	return fmt.Sprintf(
		"%s has been drained since %s UTC, and only one machine or site can be drained at a time: "+
			"when its maintenance is done, run tnode undrain %s",
		name, d.Since.UTC().Format(time.DateTime), d.Argument())
}

// Argument returns the words that name the drained machine or site in a tnode command.
func (d Drain) Argument() string {
	switch {
	case d.Site != "":
		return "--site " + d.Site
	case d.Dnode != 0:
		return fmt.Sprint(d.Dnode)
	}
	return "arbitrator"
}
