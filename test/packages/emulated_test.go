package packages

import (
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// TestEmulatedArbitrators runs each 32-bit arbitrator under qemu, for a pair of native hosts.
func TestEmulatedArbitrators(t *testing.T) {
	t.Parallel()
	emulators := map[string]string{"arm": "qemu-arm-static -cpu arm1176"}
	if *release { // only a release is built for MIPS
		emulators["mipsle"] = "qemu-mipsel-static -cpu 24Kc"
	}
	for arch, emulator := range emulators {
		t.Run(arch, func(t *testing.T) {
			bin := unpack(t, artifact(t, "*-linux-"+runtime.GOARCH+".tar.gz"))
			foreign := unpack(t, artifact(t, "*-linux-"+arch+".tar.gz"))
			wrapper := fmt.Sprintf("#!/bin/sh\nexec %s %s/tarbitrator \"$@\"\n", emulator, foreign)
			if err := programs.WriteExecutable(filepath.Join(bin, "tarbitrator"), []byte(wrapper)); err != nil {
				t.Fatal(err)
			}
			if version := shLocal(t, bin+"/tarbitrator version"); !strings.Contains(version, "linux/"+arch) {
				t.Fatalf("the arbitrator is %s, want one for %s", version, arch)
			}
			b := newMachines(t, bin)
			must := func(err error) {
				if err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			must(b.Up(ctx))
			b.checkFailovers(b.clients(nil), func(name string) { must(b.Kill(name)) }, func(name string) { must(b.Start(name)) })
		})
	}
}

// checkFailovers kills and restarts each machine of a new cluster in turn, and writes while it is
// down. The last failover depends on the votes that the arbitrator has read back from its disk.
func (b *machines) checkFailovers(clients *client.Client, kill, start func(name string)) {
	run := func(statement string) {
		if _, err := clients.Query(b.t.Context(), statement); err != nil {
			b.t.Fatalf("%s: %v", statement, err)
		}
	}
	b.awaitHealthy(clients)
	run("CREATE DATABASE d REPLICA 2")
	run("CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	began := time.Now().UnixMilli()
	var written int64
	for _, name := range []string{rig.A, rig.Arbitrator, rig.B} {
		b.awaitHealthy(clients)
		kill(name)
		for range 20 {
			written++
			run(fmt.Sprintf("INSERT INTO d.t VALUES (%d, %d)", began+written, written))
		}
		start(name)
	}
	b.awaitHealthy(clients)
	for _, name := range []string{rig.A, rig.B} {
		b.wait("all rows on "+name, func() bool { return b.rows(clients, name) == uint64(written) })
	}
}
