package requirements

import (
	"strings"
	"testing"
	"time"
)

// TestMirrorOutages interrupts two clusters that replicate to each other.
func TestMirrorOutages(t *testing.T) {
	t.Parallel()
	a, b := twoProcesses(t)
	a.Create(t, "plant", "VGROUPS 2")
	b.Create(t, "plant", "VGROUPS 3")
	a.Run(t, "CREATE PIPE ab WITH SINK ('sink.merge'='true', 'sink.node-urls'='"+b.HTTP+"')")
	// An initial sync requests a resync of the pipes into its cluster, which must not carry the rows below.
	b.Await(t, "SHOW REPLICATION SOURCES", "both streams of ab", func(l listing) bool { return len(l.Where("current="+positive)) == 2 })
	b.Run(t, "CREATE PIPE ba WITH SINK ('sink.node-urls'='"+a.HTTP+"')")
	settle(t, a, b)
	a.Write(t, "plant", 0, 600)
	b.Write(t, "plant", 400, 1000)
	converge(t, a, b, "plant", 1000)
	settle(t, a, b)

	step(t, "one hangs, and the other does not wait for it", func(t *testing.T) {
		b.Freeze()
		began := time.Now()
		for n := 1000; n < 1020; n++ {
			a.Write(t, "plant", n, n+1)
		}
		if each := time.Since(began) / 20; each > time.Second {
			t.Errorf("a write took %v", each)
		}
		b.kill()
	})
	step(t, "the backlog survives a crash of the source", func(t *testing.T) {
		a.Write(t, "plant", 1020, 2000)
		a.kill()
		b.Boot(t)
		b.Write(t, "plant", 2000, 3000)
		a.Boot(t)
		converge(t, a, b, "plant", 3000)
		a.Show(t, "SHOW REPLICATION METRICS").Want(t, 1, "resynced_rows=0") // the rows came from the WAL
	})
	step(t, "stop the pipes, then the hosts", func(t *testing.T) {
		a.Run(t, "stop pipe AB")
		a.Stop()
		b.Run(t, "stop pipe BA")
		b.Write(t, "plant", 3000, 3100)
		b.Stop()
		a.Boot(t)
		b.Boot(t)
		b.AwaitRows(t, "SHOW PIPES", "state=DISABLED")
		a.Run(t, "start pipe AB")
		b.Run(t, "start pipe BA")
		converge(t, a, b, "plant", 3100)
	})
	step(t, "more vgroups while both write", func(t *testing.T) {
		a.Run(t, "ALTER DATABASE plant VGROUPS 4")
		rows := 3100
		a.Await(t, showStreams, "four streams", func(l listing) bool {
			a.Write(t, "plant", rows, rows+8)
			b.Write(t, "plant", rows+8, rows+16)
			rows += 16
			return len(l) == 4
		})
		b.Write(t, "plant", rows, 20_000)
		converge(t, a, b, "plant", 20_000)
	})
	step(t, "a host gets another address", func(t *testing.T) {
		b.Stop()
		moved := strings.NewReplacer("127.0.0.1", "127.0.0.2")
		b.Peer, b.HTTP = moved.Replace(b.Peer), moved.Replace(b.HTTP)
		b.Configure("bind 127.0.0.2", "fqdn 127.0.0.2", "firstEp "+b.Peer)
		b = siteOf(t, b.Start()).ready(t)
		a.Write(t, "plant", 20_000, 20_100)
		a.pipe(t, 0, "start --both -t "+b.Peer).Want(t, 2, "pipe=ab|ba")
		converge(t, a, b, "plant", 20_100)
	})
}
