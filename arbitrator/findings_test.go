package arbitrator

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

func TestFindings(t *testing.T) {
	for _, c := range []struct {
		name  string
		story func(*Status)
		want  string
	}{
		{"healthy", func(*Status) {}, ""},
		{"the disk is full", func(s *Status) { s.Disk.State = DiskFull }, "DISK_FULL arbitrator"},
		{"disk full with nothing to overwrite", func(s *Status) { s.Disk.State = DiskStuck }, "DISK_FULL arbitrator"},
		{"the disk hangs", func(s *Status) { s.Disk.State = DiskHung }, "DISK_HUNG arbitrator"},
		{"the directory is in memory", func(s *Status) { s.Storage = mounts.Memory }, "VOLATILE_STORAGE arbitrator"},
		{"tainted records", func(s *Status) { s.Clusters[0].Tainted = 2 }, "ARBITRATOR_NOT_ENROLLED cluster 5"},
		{"budget exhausted", func(s *Status) { s.Budget = Budget{Common: 28 << 20, Limit: 28 << 20} }, "ARBITRATOR_REFUSES arbitrator"},
		{"cluster limit reached", func(s *Status) { s.Clusters = append(s.Clusters, make([]ClusterStatus, MaxClusters)...) }, "ARBITRATOR_REFUSES arbitrator"},
		{"stale directory", func(s *Status) {
			c := &s.Clusters[0]
			c.Stale, c.Tainted = true, 3
			for i := range c.Hosts {
				c.Hosts[i].Connected, c.Hosts[i].Refuses = false, true
			}
		}, "STALE_DIRECTORY arbitrator"},
		{"stale directory and an offline host", func(s *Status) {
			c := &s.Clusters[0]
			c.Stale, c.Tainted = true, 3
			c.Hosts[0].Connected, c.Hosts[0].Refuses, c.Hosts[1].Connected = false, true, false
		}, "STALE_DIRECTORY arbitrator, HOST_OFFLINE dnode 2 of cluster 5"},
		{"just started, not yet reported as stale", func(s *Status) {
			c := &s.Clusters[0]
			c.Tainted = 3
			for i := range c.Hosts {
				c.Hosts[i].Connected, c.Hosts[i].Awaited = false, true
			}
		}, ""},
		{"a cluster has left for another arbitrator", func(s *Status) {
			s.Clusters[0].Replicas, s.Clusters[0].Retired = 0, 3
			s.Clusters[0].Hosts[0].Connected, s.Clusters[0].Hosts[1].Connected = false, false
		}, ""},
		{"only one host has ever connected", func(s *Status) { s.Clusters[0].Hosts = []HostStatus{{Host: 1}} }, ""},
		{"offline host", func(s *Status) { s.Clusters[0].Hosts[1].Connected = false }, "HOST_OFFLINE dnode 2 of cluster 5"},
		{"all hosts are offline", func(s *Status) {
			s.Clusters[0].Hosts[0].Connected, s.Clusters[0].Hosts[1].Connected = false, false
		}, "CLUSTER_SILENT cluster 5, HOST_OFFLINE dnode 1 of cluster 5, HOST_OFFLINE dnode 2 of cluster 5"},
		{"stale host", func(s *Status) {
			s.Clusters[0].Hosts[1].Stale, s.Clusters[0].Hosts[1].Connected = true, false
		}, "STALE_DIRECTORY dnode 2 of cluster 5"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := Status{Disk: Disk{State: DiskOK}, Clusters: []ClusterStatus{{Cluster: 5, Replicas: 3, Hosts: []HostStatus{
				{Host: 1, EndPoint: "a:6030", Connected: true}, {Host: 2, EndPoint: "b:6030", Connected: true},
			}}}}
			c.story(&s)
			var got []string
			for _, f := range s.Findings() {
				got = append(got, fmt.Sprintf("%s %s", f.Code, f.Object))
				if f.Description == "" || f.Action == "" {
					t.Errorf("%s: incomplete finding: What %q, Next %q", f.Code, f.Description, f.Action)
				}
			}
			if g := strings.Join(got, ", "); g != c.want {
				t.Errorf("got %q, want %q", g, c.want)
			}
		})
	}
}
