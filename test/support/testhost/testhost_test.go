package testhost

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestHostKeepsRowsOverRestart(t *testing.T) {
	c := Start(t)
	c.Exec("CREATE DATABASE d")
	c.Write("d", "m v=1")
	c.RestartHosts()
	c.AwaitHealthy()
	if n := c.Int("SELECT COUNT(*) FROM d.m"); n != 1 {
		t.Errorf("got %d rows, want 1", n)
	}
}

func TestPairServesWithoutOneHost(t *testing.T) {
	c := StartPair(t)
	c.Exec("CREATE DATABASE d REPLICA 2", "CREATE TABLE d.t (ts TIMESTAMP, n INT)")
	c.AwaitHealthy()
	master := c.Master("d")
	c.Hosts[master].Stop()
	programs.Query(t, programs.Dial(t, c.Hosts[1-master]), "INSERT INTO d.t VALUES (NOW, 1)")
}

// A vgroup without a master makes a statement continue in the background, as a busy machine does.
func TestBackgroundStatementIsAwaited(t *testing.T) {
	c := StartPair(t)
	c.Exec("CREATE DATABASE d REPLICA 1 VGROUPS 2")
	c.AwaitSettled()
	c.Hosts[1].Stop()
	onFirst := programs.Dial(t, c.Hosts[0])
	_, err := onFirst.Exec(t.Context(), "CREATE STABLE d.st (ts TIMESTAMP, n INT) TAGS (k INT)")

	// The host returns late, so a wait that ends too early finds the statement unfinished.
	started := make(chan struct{})
	time.AfterFunc(3*time.Second, func() {
		defer close(started)
		c.Hosts[1].Start()
	})
	defer func() { <-started }()
	if !programs.AwaitBackground(t, onFirst, err) {
		t.Fatalf("got %v, want a statement that continues in the background", err)
	}
	if unfinished := c.Services(0).Cluster.View().Definitions; len(unfinished) > 0 {
		t.Errorf("the wait has ended before %+v", unfinished)
	}
}

func BenchmarkStart(b *testing.B) {
	for b.Loop() {
		Start(b).Hosts[0].Stop()
	}
}
