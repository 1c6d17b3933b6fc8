package node_test

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// The external tests of this package run whole clusters in the test's process.
// test/e2e has the tests that need the command line, crashes or long timers.

// These are short names for the most used parts of packages programs and testhost.
type process = programs.Process

var (
	await, joinHosts      = programs.Await, programs.Join
	dial, query           = programs.Dial, programs.Query
	column, columnHasOnly = programs.Column, programs.ColumnHasOnly
	checkRejected         = testhost.CheckRejected

	awaitServing, awaitCell   = programs.AwaitServing, programs.AwaitCell
	awaitInSync, awaitIdle    = programs.AwaitInSync, programs.AwaitIdle
	dnodeStatus, isDnodeReady = programs.DnodeStatus, programs.IsDnodeReady
	insertRows, countRows     = programs.InsertRows, programs.CountRows
	checkSameDigests          = programs.CheckSameDigests
	activeAlarms, wipe        = programs.ActiveAlarms, programs.Wipe
)

// statusError returns why h reports no status.
func statusError(t *testing.T, h *process) string {
	_, err := dial(t, h).Status(t.Context(), h.HTTP)
	return fmt.Sprint(err)
}
