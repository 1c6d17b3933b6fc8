package testhost

import (
	"testing"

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

func BenchmarkStart(b *testing.B) {
	for b.Loop() {
		Start(b).Hosts[0].Stop()
	}
}
