package main

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/cli/screen"
)

// Clusters with problems are listed first, and each alarm has a remedy.
func TestStatusScreen(t *testing.T) {
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	heard := now.Add(-2 * time.Second)
	st := arbitrator.Status{
		Identity: "792740a396f798609f23d243ad59b146", Address: "w.example.com:6042", Started: now.Add(-76 * time.Hour), Disk: arbitrator.Disk{State: arbitrator.DiskOK},
		Counts: arbitrator.Counts{Clusters: 2, Replicas: 5, Tainted: 1},
		Clusters: []arbitrator.ClusterStatus{
			{Cluster: 5, Replicas: 3, LastContact: &heard, Data: arbitrator.DataStatus{Groups: 3, Sync: 3}, Hosts: []arbitrator.HostStatus{
				{Host: 1, EndPoint: "a.example.com:6030", Connected: true, Leads: 3}, {Host: 2, EndPoint: "b.example.com:6030", Connected: true},
			}},
			{Cluster: 6, Replicas: 2, Tainted: 1, Data: arbitrator.DataStatus{Groups: 2}, Hosts: []arbitrator.HostStatus{
				{Host: 1, EndPoint: "c.example.com:6030", Connected: true}, {Host: 2, EndPoint: "d.example.com:6030"},
			}},
			{Cluster: 7, Retired: 3, Hosts: []arbitrator.HostStatus{{Host: 1, EndPoint: "e.example.com:6030"}}},
		},
	}
	const want = `arbitrator  w.example.com:6042, up for 3 d 4 h
fingerprint 792740a396f798609f23d243ad59b146
disk        ok
enrolment   key required
clusters    2, with 5 records (0 retired, 1 tainted)

cluster 6: 2 replicas, not seen since this arbitrator started
  dnode 1  c.example.com:6030  connected
  dnode 2  d.example.com:6030  not connected
  data     unknown, no leader has contacted this arbitrator recently
  details  run tnode status on c.example.com

cluster 5: 3 replicas, last seen 2 s ago
  dnode 1  a.example.com:6030  connected  leads 3 of 3
  dnode 2  b.example.com:6030  connected
  data     sync

cluster 7: moved to another arbitrator (3 retired replicas)

alarms      2

ARBITRATOR_NOT_ENROLLED cluster 6
  1 of its vote records have lost acknowledged state and can no longer vote
  action: keep both data hosts of that cluster up: they enrol new records
          automatically

HOST_OFFLINE dnode 2 of cluster 6
  d.example.com:6030 is not connected to this arbitrator
  action: check tnode status on that cluster: the host is down or cannot reach
          this arbitrator
`
	if got := statusScreen(st, now, screen.Paint{}); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// The status of a cluster shows its replication state and the best host to query for details.
func TestStatusOfData(t *testing.T) {
	for _, c := range []struct {
		data            arbitrator.DataStatus
		followerOffline bool // applies to the host that leads no group
		want            string
	}{
		{arbitrator.DataStatus{Groups: 3, Sync: 3}, false, "  data     sync\n"},
		{arbitrator.DataStatus{Groups: 3, Async: 3}, true, `  data     async, new rows may be on one data host only
  details  run tnode status on b.example.com
`},
		{arbitrator.DataStatus{Groups: 4, Leaderless: 1, Async: 1, Sync: 1}, true, `  data     1 of 4 groups: no leader, writes are blocked; 1 of 4 groups: async,
           new rows may be on one data host only; 1 of 4 groups: unknown, no
           leader has contacted this arbitrator recently; 1 of 4 groups: sync
  details  run tnode status on b.example.com
`},
		{arbitrator.DataStatus{Groups: 3, Sync: 2}, false, `  data     1 of 3 groups: not yet known, leaders report within seconds of a
           write; 2 of 3 groups: sync
  details  run tnode status on b.example.com
`},
	} {
		p := &screen.Page{}
		printCluster(p, arbitrator.ClusterStatus{Cluster: 5, Replicas: 3, Data: c.data, Hosts: []arbitrator.HostStatus{
			{Host: 1, EndPoint: "a.example.com:6030", Connected: !c.followerOffline}, {Host: 2, EndPoint: "b.example.com:6030", Connected: true, Leads: 2},
		}}, time.Now())
		if !strings.HasSuffix(p.String(), c.want) {
			t.Errorf("%+v: got\n%s\nwant at its end\n%s", c.data, p, c.want)
		}
	}
}

// The arbitrator does not know the sites, so it must not imply that both have every write.
func TestSyncSaysNothingAboutSites(t *testing.T) {
	c := arbitrator.ClusterStatus{Replicas: 1, Data: arbitrator.DataStatus{Groups: 1, Sync: 1}, Hosts: make([]arbitrator.HostStatus, 3)}
	got := statusScreen(arbitrator.Status{Clusters: []arbitrator.ClusterStatus{c}}, time.Now(), screen.Paint{})
	if !strings.Contains(got, "sync may mean one site only") {
		t.Errorf("sync is not qualified:\n%s", got)
	}
}

// Operators switch an arbitrator off once it reports that the cluster has moved, so a spare must not report that.
func TestStatusOfSpare(t *testing.T) {
	p := &screen.Page{}
	printCluster(p, arbitrator.ClusterStatus{Cluster: 5, Retired: 1, State: "standby"}, time.Now())
	if got := p.String(); !strings.Contains(got, "standby") || strings.Contains(got, "moved") {
		t.Errorf("got %q, want standby", got)
	}
}
