package e2e

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// TestUndropMergesAcrossFailover merges a super table of many pages while a host is killed.
func TestUndropMergesAcrossFailover(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2 PRECISION 'ns'")
	query(t, c, "CREATE USER ann PASS 'a long password 1'")
	query(t, c, "GRANT ALL ON d.* TO ann")
	var long strings.Builder
	for i := range int64(9000) {
		fmt.Fprintln(&long, "pump,unit=long v=1", linesTime.UnixNano()-i)
	}
	checkLines(t, a, formatLines(2000, "pump,unit=u# v=1,rare=1i @")+long.String(), 0)
	query(t, c, "DROP STABLE d.pump")
	checkLines(t, a, "pump,unit=u1 v=0 @", 0)
	awaitInSync(t, c)

	ann := dialAs(t, b, "ann", "a long password 1")
	var killer sync.WaitGroup
	killer.Go(func() {
		b.AwaitLog("ADD COLUMN rare")
		a.StopWith(syscall.SIGKILL)
	})
	defer killer.Wait()
	await(t, "the UNDROP succeeds", func() bool {
		_, err := ann.Exec(t.Context(), "UNDROP STABLE d.pump")
		t.Log(err)
		return err == nil
	})
	checkCells(t, ann, "SELECT COUNT(*), SUM(v), SUM(rare) FROM d.pump", "11000 10999 2000")
}
