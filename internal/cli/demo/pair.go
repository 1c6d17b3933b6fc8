package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// joined is the story of two clusters with pipes both ways.
type joined struct {
	*journal
	config     Config
	east, west *site
	base       time.Time // of the last load: all write to the same tables, each its own day
}

// site is one of the two clusters.
type site struct {
	story
	name      string
	loads     []*load
	forgotten shipped // what it had counted when it was killed
}

// awayFor is how long the west stays dead.
const awayFor = 4 * time.Second

// runPair is Run for two clusters.
func runPair(ctx context.Context, config Config, dir string) error {
	j := &joined{journal: newJournal(config.Out), config: config, east: &site{name: "east"}, west: &site{name: "west"}, base: time.Now()}
	err := j.tell(ctx, dir)
	if config.Keep && err == nil {
		fmt.Fprint(config.Out, j.kept(dir))
		return nil
	}
	for _, s := range j.sites() {
		if s.client != nil {
			s.client.Close()
			s.rig.stop()
		}
	}
	if err != nil && ctx.Err() == nil {
		j.say("data and logs stay in %s", dir)
		return err
	}
	return errors.Join(err, os.RemoveAll(dir))
}

func (j *joined) sites() []*site { return []*site{j.east, j.west} }

func (j *joined) tell(ctx context.Context, dir string) error {
	for _, s := range j.sites() {
		if err := j.open(ctx, s, filepath.Join(dir, s.name)); err != nil {
			return err
		}
	}
	if err := j.join(ctx); err != nil {
		return err
	}
	j.say("both sides write, to the same tables")
	if err := j.writing(ctx, j.east, j.outage); err != nil {
		return err
	}
	return j.verdict(ctx)
}

// open starts one cluster.
func (j *joined) open(ctx context.Context, s *site, dir string) (err error) {
	hosts := 2
	if j.config.Single {
		hosts = 1
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("make a directory for the demo: %w", err)
	}
	if s.rig, err = newRig(dir, hosts, "", j.config.Keep); err != nil {
		return err
	}
	for _, p := range s.processes() {
		p.name = s.name + " " + p.name
	}
	c := client.DefaultConfig()
	c.EndPoints = s.endPoints()[:1] // a write that was repeated at another host would be shipped twice
	if s.client, err = client.New(c); err != nil {
		return err
	}
	s.journal = j.journal
	create := fmt.Sprintf("CREATE DATABASE demo REPLICA %d", hosts)
	if !j.config.Single {
		return s.bootstrap(ctx, create)
	}
	if err := s.start(s.processes()...); err != nil {
		return err
	}
	return s.exec(ctx, create)
}

func (s *site) processes() []*process {
	if len(s.rig.hosts) == 1 {
		return s.rig.hosts
	}
	return append([]*process{s.rig.arbitrator}, s.rig.hosts...)
}

func (s *site) endPoints() (list []string) {
	for _, h := range s.rig.hosts {
		list = append(list, h.http)
	}
	return list
}

func (j *joined) join(ctx context.Context) error {
	for i, s := range j.sites() {
		to := j.sites()[1-i]
		if err := s.exec(ctx, fmt.Sprintf("CREATE PIPE to_%s WITH SINK ('sink.node-urls'='%s')", to.name, strings.Join(to.endPoints(), ","))); err != nil {
			return err
		}
	}
	j.say("tables are made in the east only")
	for w := range writers {
		if err := j.east.exec(ctx, fmt.Sprintf("CREATE TABLE "+tableName+" (ts TIMESTAMP, n BIGINT)", w)); err != nil {
			return err
		}
	}
	return j.inSync(ctx)
}

// writing has the clients of a site write while something else is done.
func (j *joined) writing(ctx context.Context, s *site, meanwhile func(context.Context) error) error {
	j.base = j.base.AddDate(0, 0, -1)
	l := &load{client: s.client, base: j.base.UnixMilli()}
	s.loads = append(s.loads, l)
	err := l.during(ctx, meanwhile)
	_, _, failed := l.counts()
	return errors.Join(err, failed)
}

func stayCalm(ctx context.Context) error { return loop.Pause(ctx, calm) }

// outage is what happens in the west while the east writes. Its clients end with it.
func (j *joined) outage(ctx context.Context) (err error) {
	if err := j.writing(ctx, j.west, stayCalm); err != nil {
		return err
	}
	if j.west.forgotten, err = j.west.shipped(ctx); err != nil {
		return err
	}
	at, before := time.Now(), j.east.written()
	for _, p := range j.west.processes() {
		if _, err := p.kill(); err != nil {
			return err
		}
		j.say("SIGKILL %s", p.name)
	}
	if err := loop.Pause(ctx, awayFor); err != nil {
		return err
	}
	j.say("the east took %d rows meanwhile; its longest time without an acknowledgement was %d ms",
		j.east.written()-before, j.east.loads[0].stall(at, time.Now()).Milliseconds())
	if err := j.west.start(j.west.processes()...); err != nil {
		return err
	}
	if _, err := j.west.rows(ctx); err != nil { // it waits for the masters
		return err
	}
	j.say("both sides write again; nothing was typed")
	return j.writing(ctx, j.west, stayCalm)
}

// inSync waits until each side has all of the other's log. What the west ships makes entries in the east,
// so that is asked once more.
func (j *joined) inSync(ctx context.Context) error {
	return await(ctx, "all streams in sync", catchUpWithin, func(ctx context.Context) (bool, error) {
		for _, s := range append(j.sites(), j.east) {
			streams, err := s.client.Query(ctx, "SHOW REPLICATION STREAMS")
			if err != nil {
				return false, err
			}
			if len(streams.Data) == 0 || !all(streams, "status", "RUNNING") || !all(streams, "diff", "0") {
				return false, fmt.Errorf("those of the %s are %v", s.name, streams.Data)
			}
		}
		return true, nil
	})
}

// kept says what to try on clusters that stay, and how to end them.
func (j *joined) kept(dir string) string {
	pids := ""
	for _, s := range j.sites() {
		for _, p := range s.processes() {
			pids += fmt.Sprintf(" %d", p.pid())
		}
	}
	east, west := j.east.rig.hosts[0], j.west.rig.hosts[0]
	return fmt.Sprintf(`
The clusters stay. Try

  %[1]s sql -h %[2]s -s "INSERT INTO demo.counted0 VALUES (NOW, 42); SHOW PIPES"
  %[1]s sql -h %[3]s -s "SELECT LAST(n) FROM demo.counted0"

Logs and configuration are in %[4]s. End them with

  kill%[5]s; sleep 5; rm -r %[4]s
`, east.path, east.http, west.http, dir, pids)
}
