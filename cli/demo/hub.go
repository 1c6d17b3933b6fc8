package demo

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/pipe"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file is the scenario of tnode demo hub. Three ships send their rows to a hub. One loses its
// link and catches up, and another deletes its rows. A query across all ships at the hub must then find
// every acknowledged row. To keep the demo small, each cluster is a single host.

// hubScenario is the scenario of a hub and its ships.
type hubScenario struct {
	*journal
	hub   *cluster
	ships []*cluster // each has one load
	link  *link      // between the last ship and the hub
}

// fleetQuery is the query across all ships.
const fleetQuery = "SELECT dbname, COUNT(*), SUM(n) FROM `demo_*`.numbered PARTITION BY dbname"

// runHub is Run for a hub.
func runHub(ctx context.Context, config Config, dir string) error {
	hs := &hubScenario{
		journal: newJournal(config.Out),
		hub:     &cluster{name: "hub"},
		ships:   []*cluster{{name: "ship1"}, {name: "ship2"}, {name: "ship3"}},
	}
	err := hs.run(ctx, dir, config.Keep)
	if config.Keep && err == nil {
		fmt.Fprint(config.Out, hs.keptHelp(dir))
		return nil
	}
	return stopClusters(ctx, hs.journal, hs.clusters(), dir, err)
}

func (hs *hubScenario) clusters() []*cluster { return append([]*cluster{hs.hub}, hs.ships...) }

func (hs *hubScenario) run(ctx context.Context, dir string, keep bool) (err error) {
	for _, s := range hs.clusters() {
		if err := s.open(ctx, hs.journal, filepath.Join(dir, s.name), 1, keep); err != nil {
			return err
		}
	}

	hubAddress := hs.hub.endPoints()[0]
	if hs.link, err = newLink(hubAddress); err != nil {
		return err
	}
	defer hs.link.close()

	passwords := make([]string, len(hs.ships))
	for i, address := range []string{hubAddress, hubAddress, hs.link.address} {
		passwords[i] = meta.GeneratePassword()
		if err := hs.prepare(ctx, hs.ships[i], passwords[i]); err != nil {
			return err
		}
		if err := hs.connect(ctx, hs.ships[i], address, passwords[i]); err != nil {
			return err
		}
	}

	hs.logf("all ships write to tables with the same names")
	if err := writeOnAll(ctx, hs.ships, hs.runOutage); err != nil {
		return err
	}
	if err := hs.verify(ctx); err != nil || !keep {
		return err
	}
	return hs.connect(ctx, hs.ships[2], hubAddress, passwords[2]) // the link ends with this process
}

// prepare creates the tables of a ship, and its database and account at the hub.
func (hs *hubScenario) prepare(ctx context.Context, ship *cluster, password string) error {
	atShip := []string{
		"CREATE DATABASE demo VGROUPS 1 KEEP 30d",
		"CREATE STABLE demo.numbered (ts TIMESTAMP, n BIGINT) TAGS (writer INT)",
		"CREATE TABLE",
	}
	for w := range writers {
		atShip[2] += fmt.Sprintf(" "+tableName+" USING demo.numbered TAGS (%d)", w, w)
	}
	atHub := []string{
		fmt.Sprintf("CREATE DATABASE demo_%s VGROUPS 1 KEEP 3650d READONLY 1", ship.name),
		fmt.Sprintf("CREATE USER %s PASS '%s'", ship.name, password),
		fmt.Sprintf("GRANT UPLOAD ON demo_%s.* TO %[1]s", ship.name),
	}
	for _, statement := range atShip {
		if _, err := ship.client.Exec(ctx, statement); err != nil {
			return fmt.Errorf("create the tables of %s: %w", ship.name, err)
		}
	}
	for _, statement := range atHub {
		if _, err := hs.hub.client.Exec(ctx, statement); err != nil {
			return fmt.Errorf("prepare the hub for %s: %w", ship.name, err)
		}
		hs.logf("hub: %s", strings.Replace(statement, password, "...", 1))
	}
	return nil
}

// connect runs tnode pipe start at a ship, with the ship's own account at the hub.
func (hs *hubScenario) connect(ctx context.Context, ship *cluster, hubAddress, password string) error {
	tool := &pipe.Tool{
		Source: pipe.Access{Hosts: []string{"http://" + ship.endPoints()[0]}, Config: client.DefaultConfig()},
		Sink:   pipe.Access{Hosts: []string{"http://" + hubAddress}, Config: client.DefaultConfig(), ExplicitUser: true},
		Out:    hs.journal, Log: hs.journal,
	}
	defer tool.Close()
	tool.Sink.Config.User, tool.Sink.Config.Password = ship.name, password
	hs.logf("%s: tnode pipe start -t %s --as-site %[1]s --interval 1s --sink-user %[1]s --sink-password demo",
		ship.name, tool.Sink.Hosts[0])
	return tool.Start(ctx, pipe.StartOptions{Databases: []string{database}, Site: ship.name, Interval: new(time.Second), Wait: true})
}

// writeOnAll runs a write load on each ship while meanwhile runs.
func writeOnAll(ctx context.Context, ships []*cluster, meanwhile func(context.Context) error) error {
	if len(ships) == 0 {
		return meanwhile(ctx)
	}
	return ships[0].writeDuring(ctx, time.Now().Add(-time.Hour), func(ctx context.Context) error {
		return writeOnAll(ctx, ships[1:], meanwhile)
	})
}

// runOutage cuts the link of the last ship, and restores it.
func (hs *hubScenario) runOutage(ctx context.Context) error {
	if err := pause(ctx); err != nil {
		return err
	}
	ship := hs.ships[2]
	hs.link.down.Store(true)
	hs.logf("%s loses its link, and keeps writing", ship.name)
	if err := loop.Pause(ctx, outageDuration); err != nil {
		return err
	}
	if _, err := hs.printFleet(ctx); err != nil {
		return err
	}
	written := ship.written()
	hs.link.down.Store(false)
	hs.logf("the link returns; %s has written %d rows by now", ship.name, written)
	returned := time.Now()
	err := await(ctx, ship.name+" catches up", catchUpTimeout, func(ctx context.Context) (bool, error) {
		fleet, err := hs.queryFleet(ctx)
		return fleet[ship.name].rows >= written, err
	})
	if err == nil {
		hs.logf("%s has caught up after %.1f s, without manual intervention", ship.name, time.Since(returned).Seconds())
	}
	return err
}

// totals are the count and the sum of a ship's numbered rows.
type totals struct{ rows, sum int64 }

// acknowledged returns the totals of the rows that a ship has acknowledged.
func (s *cluster) acknowledged() (t totals) {
	perTable, _, _ := s.loads[0].counts()
	for _, n := range perTable { // the values are 0 to n-1
		t.rows += n
		t.sum += n * (n - 1) / 2
	}
	return t
}

// queryFleet runs fleetQuery at the hub, and returns its rows by the name of the ship.
func (hs *hubScenario) queryFleet(ctx context.Context) (map[string]totals, error) {
	rows, err := hs.hub.client.Query(ctx, fleetQuery)
	if err != nil {
		return nil, fmt.Errorf("query the hub: %w", err)
	}
	fleet := map[string]totals{}
	for i := range rows.Data {
		count, _ := rows.Int(i, 1)
		sum, _ := rows.Int(i, 2)
		fleet[strings.TrimPrefix(rows.Text(i, 0), database+"_")] = totals{count, sum}
	}
	return fleet, nil
}

// printFleet prints the result of fleetQuery, and reports whether it has all acknowledged rows.
func (hs *hubScenario) printFleet(ctx context.Context) (complete bool, _ error) {
	fleet, err := hs.queryFleet(ctx)
	if err != nil {
		return false, err
	}
	hs.logf("hub: %s", fleetQuery)
	complete = true
	for _, ship := range hs.ships {
		got, want := fleet[ship.name], ship.acknowledged()
		hs.logf("  demo_%s %8d %12d   (the ship has acknowledged %d rows)", ship.name, got.rows, got.sum, want.rows)
		complete = complete && got == want && got.rows > 0
	}
	return complete, nil
}

// verify deletes the rows of the first ship once the hub has them, and prints the verdict.
func (hs *hubScenario) verify(ctx context.Context) error {
	if err := awaitSync(ctx, hs.ships...); err != nil {
		return err
	}
	const deleteAll = "DELETE FROM demo.numbered"
	if _, err := hs.ships[0].client.Exec(ctx, deleteAll); err != nil {
		return fmt.Errorf("%s: %w", deleteAll, err)
	}
	hs.logf("%s: %s", hs.ships[0].name, deleteAll)
	if err := awaitSync(ctx, hs.ships...); err != nil {
		return err
	}
	complete, err := hs.printFleet(ctx)
	if err != nil {
		return err
	}
	if !complete {
		hs.logf("VERDICT              FAILED")
		return errors.New("the hub does not have exactly the rows that the ships acknowledged")
	}
	hs.logf("VERDICT              the hub has the rows of every ship, despite the outage and the DELETE")
	return nil
}

// keptHelp returns commands to try on clusters that are left running, and the command to stop them.
func (hs *hubScenario) keptHelp(dir string) string {
	hub := hs.hub.rig.hosts[0]
	return fmt.Sprintf(`
The clusters are still running. The console of the hub is at

  %[1]s

Write a row on a ship, and query all ships at the hub:

  %[2]s sql -h %[3]s -s "INSERT INTO demo.numbered0 VALUES (NOW, 42)"
  %[2]s sql -h %[4]s -s '%[5]s'

%[6]s`, consoleHelp(hub), hub.path, hs.ships[0].endPoints()[0], hub.http, fleetQuery, removalHelp(hs.clusters(), dir))
}
