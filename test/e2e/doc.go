// Package e2e runs the real programs as processes on loopback addresses and checks the behavior
// that clients see: after crashes and signals, on bad networks, and on the command line. A test that needs
// no such process, but is too slow for "make test", runs its hosts with package testhost. None needs root.
// "make check" runs these tests with -short; see package sample.
package e2e
