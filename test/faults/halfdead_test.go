package faults

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/rig"
)

// TestDDLWithHalfDeadMachine runs the statements that work with a dead machine, while one machine
// responds but cannot write to its disk.
func TestDDLWithHalfDeadMachine(t *testing.T) {
	fill := func(r *rig.Rig, name string) error { return r.FillDisk(name, nearlyFull) }
	for name, fault := range map[string]struct {
		machine        string
		inject, repair func(*rig.Rig, string) error
	}{
		"hung":       {rig.B, (*rig.Rig).HangDisk, (*rig.Rig).UnhangDisk},
		"full":       {rig.B, fill, (*rig.Rig).UnfillDisk},
		"arbitrator": {rig.Arbitrator, (*rig.Rig).HangDisk, (*rig.Rig).UnhangDisk},
	} {
		t.Run(name, func(t *testing.T) {
			cl := newCluster(t, rig.Options{Disks: true, Config: []string{"maxRetryWaitTime 30s"}})
			cl.must(fault.inject(cl.Rig, fault.machine))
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
			cl.must(fault.repair(cl.Rig, fault.machine))
			cl.checkIntact()
		})
	}
}
