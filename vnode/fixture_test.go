package vnode

import (
	"log/slog"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file opens the replicas of tests, and gives short names to the fixture in package vtest.

type (
	testLog     = vtest.Log
	scanRequest = vtest.ScanRequest
)

const (
	testCluster = vtest.Cluster
	testGroup   = vtest.Group
)

var (
	testNow       = vtest.Now
	createPumps   = vtest.CreatePumps
	sensorColumns = testrows.SensorColumns
	tableColumns  = testrows.TableColumns

	addColumn       = vtest.AddColumn
	ageTo           = vtest.AgeTo
	alterPumps      = vtest.AlterPumps
	checkTagIndex   = vtest.CheckTagIndex
	countBlocks     = vtest.CountBlocks
	createSensor    = vtest.CreateSensor
	deleteUpTo      = vtest.DeleteUpTo
	export          = vtest.Export
	flushAndCompact = vtest.FlushAndCompact
	insertInto      = vtest.InsertInto
	intColumn       = vtest.IntColumn
	ints            = vtest.Ints
	lead            = vtest.Lead
	liveHeap        = vtest.LiveHeap
	must            = vtest.Must
	mustDigest      = vtest.MustDigest
	namesOfTables   = vtest.NamesOfTables
	numbers         = vtest.Numbers
	onlyColumn      = vtest.OnlyColumn
	pump            = vtest.Pump
	repeated        = vtest.Repeated
	scanRows        = vtest.ScanRows
	scanText        = vtest.ScanText
	selectByTag     = vtest.SelectByTag
	valueText       = vtest.ValueText
	wantLines       = vtest.WantLines
	widestColumns   = vtest.WidestColumns
	write           = vtest.Write
	writeEach       = vtest.WriteEach
)

func testConfig(dir string) Config {
	return Config{Dir: dir, Group: testGroup, Cluster: testCluster}
}

// openTest opens a replica without starting its background work.
func openTest(t testing.TB, cfg Config, rep Replicator) *Vnode {
	t.Helper()
	v, err := Open(cfg, 0, rep, func() time.Time { return testNow }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	vtest.CloseAtEnd(t, v)
	return v
}

// leader opens a replica that leads a group of one member and accepts statements.
func leader(t testing.TB, cfg Config) (*Vnode, *testLog) {
	t.Helper()
	l := &testLog{}
	v := openTest(t, cfg, l)
	l.Replica = v
	lead(t, v)
	return v, l
}

func newTestSplit(t testing.TB, successors int) *vtest.Split[*Vnode] {
	return vtest.NewSplit(successors, func() (*Vnode, *testLog) { return leader(t, testConfig(t.TempDir())) })
}

// site is a vtest.Site with access to the fields of its replica.
type site struct {
	*Vnode
	*vtest.Site
}

// newSite returns a cluster without pipes. Changes to its cfg and now survive a restart.
func newSite(t testing.TB, cluster id.Cluster, clock *time.Time) *site {
	cfg := testConfig(t.TempDir())
	cfg.Cluster = cluster
	now := func() time.Time { return *clock }
	s := &site{}
	s.Site = vtest.NewSite(t, cluster, clock, func(at *vtest.Site) vtest.Replica {
		if s.Vnode != nil {
			cfg, now = s.cfg, s.now
		}
		s.Vnode = openTest(t, cfg, at.Log)
		s.now = now
		return s.Vnode
	})
	return s
}

// newSites returns two clusters that share a clock.
func newSites(t testing.TB) (a, b *site) {
	clock := testNow
	return newSite(t, testCluster, &clock), newSite(t, testCluster+1, &clock)
}

func (s *site) run(ops ...op.Op)    { s.T.Helper(); s.Exec(ops...) }
func (s *site) must(err error)      { s.T.Helper(); s.Must(err) }
func (s *site) ship(to *site) error { return s.Ship(to.Site) }
func exchange(a, b *site) error     { return vtest.Exchange(a.Site, b.Site) }

func firstDelivery(t testing.TB) (a, b *site, d delta.Delivery) {
	a, b = newSites(t)
	return a, b, vtest.FirstDelivery(a.Site, b.Site)
}
