// Package status derives the state of a cluster from the information that one data host has.
//
// [Build] combines the metadata, the hosts' status reports and the local connections into an
// [Overview], which SHOW DNODES, SHOW VGROUPS and tnode status display. The methods of Overview
// derive the problems that become alarms, and the four answers of [Overview.Health]. [CheckSafety]
// alone decides whether a machine can be lost: from fresh health reports for tnode safe, and from the
// hosts' background probes for everything else. [Overview.Summary] converts the results for the HTTP API.
//
// The package has no goroutine, clock or I/O; node/host collects its inputs. An Overview can
// be seconds old, and two hosts can disagree. Elections and commits never depend on it.
// A finding that needs the current time is not part of [Overview.Findings]. It takes the time as an argument,
// like [Overview.BackupFindings], and node/alarms.go calls it.
//
// A host is identified by the UUID of its data directory, so comments call that identity a
// "directory". Tags such as R48 cite docs/internals/quorum.md.
package status
