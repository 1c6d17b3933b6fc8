package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// cluster is one of several clusters in a scenario with pipes.
type cluster struct {
	scenario   // provides the cluster's processes (rig) and its client
	name       string
	loads      []*load      // every write load that has run on this cluster
	beforeKill pipeCounters // pipe counters from before the cluster was killed
}

// open starts a cluster of one or two hosts in the new directory dir.
func (s *cluster) open(ctx context.Context, j *journal, dir string, hosts int, keep bool) (err error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("create the demo directory: %w", err)
	}
	if s.rig, err = newRig(dir, hosts, "", keep); err != nil {
		return err
	}
	for _, p := range s.processes() {
		p.name = s.name + " " + p.name
	}
	c := client.DefaultConfig()
	c.EndPoints = s.endPoints()[:1] // a write retried on another host would be shipped twice
	if s.client, err = client.New(c); err != nil {
		return err
	}
	s.journal = j
	if hosts > 1 {
		return s.bootstrap(ctx)
	}
	return s.start(s.processes()...)
}

func (s *cluster) processes() []*process {
	if len(s.rig.hosts) == 1 {
		return s.rig.hosts
	}
	return append([]*process{s.rig.arbitrator}, s.rig.hosts...)
}

func (s *cluster) endPoints() (list []string) {
	for _, h := range s.rig.hosts {
		list = append(list, h.http)
	}
	return list
}

// writeDuring runs a write load whose first timestamp is base, while meanwhile runs.
func (s *cluster) writeDuring(ctx context.Context, base time.Time, meanwhile func(context.Context) error) error {
	l := &load{client: s.client, base: base.UnixMilli()}
	s.loads = append(s.loads, l)
	err := l.during(ctx, meanwhile)
	_, _, failed := l.counts()
	return errors.Join(err, failed)
}

// awaitSync waits until the pipes of the clusters, checked in this order, have sent their entire logs.
func awaitSync(ctx context.Context, clusters ...*cluster) error {
	return await(ctx, "all streams in sync", catchUpTimeout, func(ctx context.Context) (bool, error) {
		for _, s := range clusters {
			streams, err := s.client.Query(ctx, "SHOW REPLICATION STREAMS")
			if err != nil {
				return false, err
			}
			if len(streams.Data) == 0 || !allRowsMatch(streams, "status", "RUNNING") || !allRowsMatch(streams, "diff", "0") {
				return false, fmt.Errorf("streams of the %s cluster: %v", s.name, streams.Data)
			}
		}
		return true, nil
	})
}

// stopClusters stops the clusters of a scenario that has ended with err. It removes dir unless the
// scenario has failed.
func stopClusters(ctx context.Context, j *journal, clusters []*cluster, dir string, err error) error {
	for _, s := range clusters {
		if s.client != nil {
			s.client.Close()
			s.rig.stop()
		}
	}
	if err != nil && ctx.Err() == nil {
		j.logf("data and logs are kept in %s", dir)
		return err
	}
	return errors.Join(err, os.RemoveAll(dir))
}

// removalHelp says how to stop and remove clusters that are left running.
func removalHelp(clusters []*cluster, dir string) string {
	pids := ""
	for _, s := range clusters {
		for _, p := range s.processes() {
			pids += fmt.Sprintf(" %d", p.pid())
		}
	}
	return fmt.Sprintf("Logs and configuration are in %[1]s. Stop and remove them with\n\n  kill%[2]s; sleep 5; rm -r %[1]s\n", dir, pids)
}
