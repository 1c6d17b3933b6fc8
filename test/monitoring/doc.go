// Package monitoring tests the Prometheus alert rules and the Grafana dashboard in packaging.
// Expressions are checked with promtool, from Debian's prometheus package. Those checks are skipped
// if it is not installed.
//
// The alarms themselves are tested in test/faults, with real faults.
package monitoring
