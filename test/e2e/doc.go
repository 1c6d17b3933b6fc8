// Package e2e runs the real programs as processes on loopback addresses and checks the behavior
// that clients see. It does not need root.
package e2e
