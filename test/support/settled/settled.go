// Package settled defines when a cluster has finished its background work, so that a test may act on it.
//
// A host serves before that work is done. For example, a host that restarts before it has saved its
// first metadata counts as new, and refuses clients for another reason than a member does. A test
// that stops a host at once therefore passes or fails by chance.
//
// The checks only observe. They accept no alarm in place of progress and repeat no statement, so a
// cluster that is stuck fails the test. Wait before a fault and after its repair. Never wait between a
// fault and the check of what clients see, because users cannot do that either.
//
// The checks also work with the programs of the previous release.
package settled

import (
	"context"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// A Host is a data host to observe.
type Host struct {
	HTTP    string // the address for clients
	DataDir string // empty if the test cannot read it
}

// Check returns nil if the cluster is settled, and otherwise what is missing. hosts lists all members.
// Each must report that every machine is ready, all replicas are in sync, the arbitrator is idle
// and no change but a split is in progress. Each must also pass CheckJoined. An alarm, such as a full disk, may be active.
func Check(ctx context.Context, c *client.Client, hosts ...Host) error {
	return check(ctx, c, hosts, func(s *client.Status) error {
		for _, t := range s.Tasks {
			// In the middle of an upgrade, raising the level waits for the operator. A split keeps its old
			// vgroups for a minute, in which tests inject further faults.
			awaitsUpgrade := t.Description == "raise level" && t.Waiting != ""
			if !awaitsUpgrade && t.Description != "split vgroups" {
				return fmt.Errorf("a change is in progress: %+v", t)
			}
		}
		return nil
	})
}

// CheckHealthy is like Check, but a change may be in progress, so that a fault can interrupt it. Instead, each host
// must report that everything is available and, unless it is a single host, that any one machine may fail.
func CheckHealthy(ctx context.Context, c *client.Client, hosts ...Host) error {
	return check(ctx, c, hosts, func(s *client.Status) error {
		if s.Service != "full" {
			return fmt.Errorf("the service is %s", s.Service)
		}
		if len(hosts) == 1 {
			return nil
		}

		if want := len(hosts) + 1; len(s.Machines) != want {
			return fmt.Errorf("%d machines are members, want %d", len(s.Machines), want)
		}
		for _, m := range s.Machines {
			if m.State != "ready" || len(m.Stops) > 0 {
				return fmt.Errorf("%s is %s, and its failure would stop %q", m.Name, m.State, m.Stops)
			}
		}
		return nil
	})
}

// check is Check with a further condition on the status of each host.
func check(ctx context.Context, c *client.Client, hosts []Host, also func(*client.Status) error) error {
	for _, h := range hosts {
		s, err := c.Status(ctx, h.HTTP)
		if err == nil {
			err = checkStatus(s, len(hosts))
		}
		if err == nil {
			err = also(s)
		}
		if err == nil && h.DataDir != "" {
			metadata := s.Databases[0]
			err = CheckJoined(h.DataDir, len(hosts), metadata.Replicas)
		}
		if err != nil {
			return fmt.Errorf("host %s: %w", h.HTTP, err)
		}
	}
	return nil
}

// checkStatus returns nil if one of a cluster's hosts reports that all machines are ready and in sync.
func checkStatus(s *client.Status, hosts int) error {
	if hosts == 1 {
		return nil
	}

	for _, m := range s.Machines {
		if m.State != "ready" && m.State != "unused" {
			return fmt.Errorf("%s is %s: %s", m.Name, m.State, m.Reason)
		}
	}
	if s.Mode != "sync" {
		return fmt.Errorf("the mode is %s: %+v", s.Mode, s.Databases)
	}
	for _, db := range s.Databases {
		if !slices.Contains([]string{"", "idle"}, db.Arbitrator) {
			return fmt.Errorf("the arbitrator is not idle: %+v", db)
		}
	}
	return nil
}

// CheckJoined returns nil if a host would restart as a member of the complete cluster. The metadata in
// its data directory must have the settings of all hosts, and at least mnodes replicas that store it.
func CheckJoined(dataDir string, hosts, mnodes int) error {
	v, err := record.LoadView(dataDir)
	if err != nil {
		return err
	}

	files := 0 // not len(v.Files), which may still count a replaced host
	for _, d := range v.CurrentDnodes() {
		if _, ok := v.Files[d.UUID]; ok {
			files++
		}
	}
	if v.Level.Has(level.Fourth) && files < hosts {
		return fmt.Errorf("the saved metadata has the settings of %d of %d hosts", files, hosts)
	}

	g, _ := v.Group(id.Mnode) // without members if no metadata is saved yet
	replicas := 0
	for _, m := range g.Members {
		if m.Changing() {
			return fmt.Errorf("in the saved metadata, its replica %d is still joining or leaving", m.Replica)
		}
		if !m.Witness {
			replicas++
		}
	}
	if replicas < mnodes {
		return fmt.Errorf("the saved metadata lists %d of its %d replicas", replicas, mnodes)
	}
	return nil
}
