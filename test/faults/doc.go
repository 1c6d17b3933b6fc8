// Package faults tests the faults that two servers and an arbitrator can encounter. It runs the real
// programs, each in its own network namespace and some on their own disks. docs/reference/faults.md
// lists the faults, and test/lint/testdata/faults.txt the tests of each.
//
// It needs root and runs only on request: go test ./test/faults -rig.
package faults
