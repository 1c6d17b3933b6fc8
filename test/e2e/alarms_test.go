package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestAlertCommand checks that one host runs alertCommand for each alarm, and that a new master
// does not repeat the alerts of the previous one.
func TestAlertCommand(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	command, output := filepath.Join(dir, "notify"), filepath.Join(dir, "alerts")
	if err := programs.WriteExecutable(command, []byte("#!/bin/sh\necho \"$ALERT_FROM $ALERT_STATE $ALERT_CODE $ALERT_OBJECT; $ALERT_SUBJECT\" >>"+output+"\n")); err != nil {
		t.Fatal(err)
	}
	hasLine := func(line string) bool {
		b, _ := os.ReadFile(output)
		return strings.Contains(string(b), line)
	}
	_, a, _, c := startPair(t, "alertCommand "+command)
	await(t, "the master sends the password alert", func() bool { return hasLine("dnode 1 raised DEFAULT_PASSWORD user root") })
	awaitIdle(t, c) // lets the other host learn that the alert was sent
	a.StopWith(syscall.SIGKILL)
	await(t, "the new master reports the old one offline", func() bool {
		return hasLine("dnode 2 raised HOST_OFFLINE dnode 1; raised: HOST_OFFLINE dnode 1 (" + a.Peer + ") unexpectedly (warning)")
	})
	if hasLine("dnode 2 raised DEFAULT_PASSWORD") {
		t.Error("the new master repeated the password alert")
	}
}

// TestVolatileStorage puts a data host, the arbitrator and its spare on tmpfs.
func TestVolatileStorage(t *testing.T) {
	t.Parallel()
	c := programs.NewCluster(t, 2)
	spare := newArbitrator(t)
	for _, h := range c.Hosts {
		h.Configure("arbitrator " + c.Arbitrator.Peer + "," + spare.Peer)
	}
	volatile := []*process{c.Hosts[1], c.Arbitrator, spare}
	for _, p := range volatile {
		p.Env = []string{mounts.AllowVolatileEnv + "=0"}
		if err := os.Symlink(prereq.MemoryDir(t), filepath.Join(p.Dir, "data")); err != nil {
			t.Fatal(err)
		}
	}
	spare.Start()
	c.Start()
	for _, p := range volatile {
		p.AwaitLog("data directory on volatile storage")
	}
	first := dial(t, c.Hosts[0])
	raised := func(object string) bool { return strings.Contains(activeAlarms(t, first), "VOLATILE_STORAGE "+object) }
	await(t, "the three machines have the alarm", func() bool {
		return raised("dnode 2") && raised("arbitrator") && raised("spare arbitrator") && !raised("dnode 1")
	})
}
