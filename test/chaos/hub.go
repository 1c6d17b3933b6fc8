package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// hubRun is a run of one hub, which is a pair, and many sites behind NAT. Each site has a
// collector and a careless operator. A reader compares the hub with each siteModel throughout.
//
// One goroutine per cluster injects its faults, and owns its Rig and its counts until it ends.
type hubRun struct {
	hub   *side
	sites []*hubSite
}

// minHubSites is the number of sites that include a pair, a wrong clock and a thin link.
const minHubSites = 3

func runHub(ctx context.Context, workDir string) (err error) {
	if *hubSites < minHubSites || *length == 0 {
		return fmt.Errorf("-hub needs at least %d sites, and -for", minHubSites)
	}
	h := &hubRun{}
	if h.hub, err = newSide(workDir, "hub", *bin, 0, pair{}.serving()); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, h.hub.Close()) }()
	if err := h.hub.start(ctx); err != nil {
		return fmt.Errorf("hub: %w", err)
	}
	for n := range *hubSites {
		var s *hubSite
		if s, err = newHubSite(workDir, n); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, s.Close()) }()
		if err := s.join(ctx, h.hub); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		h.sites = append(h.sites, s)
	}
	logf("%d sites have joined", len(h.sites))
	if err := h.injectFaults(ctx); err != nil {
		return err
	}
	logf("all faults are healed, and the collectors have stopped")
	if err := h.check(ctx); err != nil {
		return err
	}
	logf("the hub equals the model")
	return h.summarize()
}

// newSide creates a cluster of the given data hosts. Its random numbers depend on the seed and on id.
func newSide(workDir, name, binDir string, id int, hosts []string) (*side, error) {
	workDir = filepath.Join(workDir, name)
	r, err := rig.New(workDir, rig.Options{Bin: binDir, Config: []string{"dropGrace 20s"}})
	if err != nil {
		return nil, err
	}
	cl := &cluster{Rig: r, workDir: workDir, random: rand.New(rand.NewPCG(seed, uint64(id))), kinds: map[string]int{}}
	cl.load = newLoad(cl.endPoints(hosts), 0, clientDelays{})
	return &side{cluster: cl, name: name}, nil
}

func (s *side) isPair() bool { return len(s.load.hosts) == 2 }

func (s *side) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	if s.isPair() {
		return s.Up(ctx)
	}
	return s.UpAlone(ctx)
}

// injectFaults runs the collectors, the faults and the reader for the length of the run, or until
// one of them fails. The collectors stop only after the last fault is healed.
func (h *hubRun) injectFaults(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	start := func(group *sync.WaitGroup, name string, run func() error) {
		group.Go(func() {
			if err := run(); err != nil {
				fail(fmt.Errorf("%s: %w", name, err))
			}
		})
	}
	end := time.Now().Add(*length)
	healed, stopClients := context.WithCancel(ctx)
	var faults, clients sync.WaitGroup
	for _, s := range h.sites {
		start(&clients, s.name, func() error { return s.collect(ctx, healed) })
		start(&faults, s.name, func() error { return s.injectFaults(ctx, end) })
	}
	start(&clients, "hub", func() error { return h.watch(healed) })
	start(&faults, "hub", func() error { return h.killMasters(ctx, end) })
	faults.Wait()
	stopClients()
	clients.Wait()
	return context.Cause(ctx)
}

// killMasters repeatedly kills the hub's master of a random site.
func (h *hubRun) killMasters(ctx context.Context, end time.Time) error {
	for time.Now().Before(end) && ctx.Err() == nil {
		h.hub.pauseBetweenFaults(ctx)
		restart, err := h.hub.killMaster(ctx, "plant_"+pick(h.hub.random, h.sites).name)
		if err != nil {
			return err
		}
		h.hub.pauseBetweenFaults(ctx)
		if err := restart(); err != nil {
			return err
		}
		h.hub.pauseBetweenFaults(ctx)
	}
	return nil
}

// readPause limits the load that the reader puts on the hub.
const readPause = 200 * time.Millisecond

// errUnreadable marks a failed query, as opposed to a violation in its result.
var errUnreadable = errors.New("cannot read the hub")

// watch reads the sites' databases in turn, through both hosts, until ctx is done.
func (h *hubRun) watch(ctx context.Context) error {
	for i := 0; ctx.Err() == nil; i++ {
		s := h.sites[i%len(h.sites)]
		err := h.observe(ctx, s, h.hub.load.endPoint(i))
		if errors.Is(err, errUnreadable) {
			err = h.observe(ctx, s, h.hub.load.endPoint(i+1))
		}
		if err != nil && !errors.Is(err, errUnreadable) {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		sleep(ctx, readPause)
	}
	return nil
}

// observe reads all rows and summaries of a site at one host of the hub, and passes them to the model.
func (h *hubRun) observe(ctx context.Context, s *hubSite, endPoint string) error {
	read := func(table string) ([]row, error) {
		rows, err := query(ctx, h.hub.load.longTimeoutClient(), endPoint, "SELECT * FROM "+table)
		if err != nil && !refusedWith(err, codeNoTable) {
			return nil, fmt.Errorf("%w: %w", errUnreadable, err)
		}
		return rows, nil
	}
	rows, err := read("plant_" + s.name + ".pumps")
	if err != nil {
		return err
	}
	values, err := s.parseValues(rows)
	if err != nil {
		return err
	}
	if err := s.model.observeValues(values); err != nil {
		return err
	}
	if rows, err = read("history_" + s.name + ".pumps"); err != nil {
		return err
	}
	summaries, err := s.parseSummaries(rows)
	if err != nil {
		return err
	}
	return s.model.observeSummaries(summaries)
}

// catchUpTimeout allows a pipe with an interval of a minute to time out after a cut, retry, and
// then send the last summaries.
const catchUpTimeout = 5 * time.Minute

// check waits until the hub equals the models.
func (h *hubRun) check(ctx context.Context) error {
	for _, s := range h.sites {
		for _, endPoint := range h.hub.load.hosts {
			if err := errors.Join(h.awaitComplete(ctx, s, endPoint), s.checkAlive()); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	err := await(ctx, idleTimeout, func() error { return h.hub.replicasAgree(ctx) })
	return errors.Join(err, h.checkAcrossSites(ctx), h.hub.checkAlive(), h.checkNoConnections())
}

// awaitComplete waits until H3 holds for a site. A violation of H1 or H2 ends the wait.
func (h *hubRun) awaitComplete(ctx context.Context, s *hubSite, endPoint string) error {
	var violation error
	err := await(ctx, catchUpTimeout, func() error {
		sleep(ctx, readPause)
		err := h.observe(ctx, s, endPoint)
		if errors.Is(err, errUnreadable) {
			return err
		}
		if violation = err; violation != nil {
			return nil
		}
		return s.model.checkComplete()
	})
	return errors.Join(violation, err)
}

// flowsAtHub returns the count and sum of the flows that the hub was last seen to have, by database.
func (h *hubRun) flowsAtHub() map[string]string {
	flows := map[string]string{}
	for _, s := range h.sites {
		flows["plant_"+s.name] = fmt.Sprint(s.model.flowAtHub())
	}
	return flows
}

// queryAcrossSites runs a query of all sites' databases between two equal observations of the hub.
// Rows can still arrive after H3 holds, because H3 does not wait for those that a site has removed.
func (h *hubRun) queryAcrossSites(ctx context.Context) ([]row, error) {
	for {
		before := h.flowsAtHub()
		totals, err := h.hub.queryWithRetry(ctx, "SELECT dbname, COUNT(flow) AS n, SUM(flow) AS total FROM `plant_*`.pumps PARTITION BY dbname")
		if err != nil {
			return nil, err
		}

		for _, s := range h.sites {
			if err := h.awaitComplete(ctx, s, h.hub.load.endPoint(0)); err != nil {
				return nil, fmt.Errorf("%s: %w", s.name, err)
			}
		}
		if maps.Equal(before, h.flowsAtHub()) {
			return totals, nil
		}
	}
}

// checkAcrossSites compares a query of all sites' databases, and the list of sites, with the models.
func (h *hubRun) checkAcrossSites(ctx context.Context) error {
	totals, err := h.queryAcrossSites(ctx)
	if err != nil {
		return err
	}
	got := map[string]string{}
	for _, r := range totals {
		got[r["dbname"]] = r["n"] + " " + r["total"]
	}
	if want := h.flowsAtHub(); !maps.Equal(got, want) {
		return fmt.Errorf("the query across sites has the counts and sums %q, want %q", got, want)
	}

	listed, err := h.hub.queryWithRetry(ctx, "SHOW REPLICATION SITES")
	if err != nil {
		return err
	}
	if len(totals) != len(h.sites) || len(listed) != len(siteDatabases)*len(h.sites) {
		return fmt.Errorf("for %d sites, the query across sites returns %v, and the hub lists %v", len(h.sites), totals, listed)
	}
	return nil
}

// checkNoConnections checks H5, and then that the router would have blocked and noticed a connection.
func (h *hubRun) checkNoConnections() error {
	tried, err := h.hub.TriedToConnect()
	if err != nil {
		return err
	}
	if tried {
		return errors.New("H5: the hub has tried to connect to a site")
	}
	_, blocked := h.hub.Get(rig.A, "http://"+h.sites[0].EndPoint(rig.A)+"/ping")
	if tried, err = h.hub.TriedToConnect(); err != nil {
		return err
	}
	if blocked == nil || !tried {
		return errors.New("vacuous: the router does not block and count the hub's connections")
	}
	return nil
}

// summarize prints what the run has exercised, and returns an error if that is too little.
func (h *hubRun) summarize() error {
	t := newTally()
	for kind, n := range h.hub.kinds {
		t.counts[kind+" at the hub"] = n
	}
	for _, s := range h.sites {
		s.model.addCounts(t.counts)
		for kind, n := range s.kinds {
			t.counts[kind] += n
		}
	}
	fmt.Print(t)
	for _, what := range []string{
		countFailover, countFailover + " at the hub", countCut, deleteRows, dropTable, dropColumn,
		countKept, countOnlyAtHub, countCorrected, countSummaries,
	} {
		if t.counts[what] == 0 {
			return fmt.Errorf("vacuous: saw no %s", what)
		}
	}
	return nil
}

// integers parses the named cells of a row. None may be NULL.
func (r row) integers(columns ...string) ([]int64, error) {
	numbers := make([]int64, len(columns))
	for i, column := range columns {
		var err error
		if numbers[i], err = strconv.ParseInt(r[column], 10, 64); err != nil {
			return nil, fmt.Errorf("H1: the row %v has no valid %s", r, column)
		}
	}
	return numbers, nil
}
