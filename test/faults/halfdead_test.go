package faults

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// TestDDLWithHalfDeadMachine runs the statements that work with a dead machine, while one machine
// responds but cannot write to its disk.
func TestDDLWithHalfDeadMachine(t *testing.T) {
	for _, name := range []string{rig.B, rig.Arbitrator} {
		t.Run(name, func(t *testing.T) {
			cl := newCluster(t, rig.Options{Disks: true, Config: []string{"maxRetryWaitTime 30s"}})
			cl.must(cl.HangDisk(name))
			for _, statement := range []string{
				"CREATE DATABASE e REPLICA 2 VGROUPS 1",
				"CREATE DATABASE single REPLICA 1 VGROUPS 2",
				"CREATE STABLE single.s (ts TIMESTAMP, n INT) TAGS (k INT)",
				"ALTER DATABASE e KEEP 100",
				"DROP DATABASE single",
				"PURGE DATABASE single",
			} {
				cl.query(cl.clientFor(rig.A), statement)
			}
			cl.must(cl.UnhangDisk(name))
			cl.checkIntact()
		})
	}
}
