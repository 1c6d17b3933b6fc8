// Package alerts informs the operator of problems. It has five background tasks, each of which
// package node runs in its own goroutine:
//
//   - The [Monitor] raises and clears alarms.
//   - The [Sender] sends their alerts, with package internal/notify.
//   - [Blackouts] reports afterwards that no host knew a master.
//   - [Crashes] reports that hosts keep crashing.
//   - The [LagTracker] warns at shutdown if this host must be started first.
//
// A finding is a problem seen in one check, and an alarm is a finding that has lasted long enough.
// The other components supply the findings, and internal/alarm has the rules.
package alerts
