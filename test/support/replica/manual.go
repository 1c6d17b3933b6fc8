package replica

import (
	"log/slog"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file opens replicas for the fixture in package vtest. They do no background work, so the test
// decides when they are flushed.

// Leader returns the leader of a group with one member, whose clock stands at vtest.Now. It sets the
// directory and the IDs of cfg. The test's cleanup closes the replica.
func Leader(t testing.TB, cfg vnode.Config) (*vnode.Vnode, *vtest.Log) {
	t.Helper()
	cfg.Dir, cfg.Cluster = t.TempDir(), vtest.Cluster
	log := &vtest.Log{}
	v := openOn(t, cfg, log, &vtest.Now)
	log.Replica = v
	vtest.Lead(t, v)
	return v, log
}

// NewSites returns two clusters that have no pipes yet. It sets the directory and the IDs of cfg.
func NewSites(t testing.TB, cfg vnode.Config) (a, b *vtest.Site) {
	clock := vtest.Now
	newSite := func(cluster id.Cluster) *vtest.Site {
		own := cfg
		own.Dir, own.Cluster = t.TempDir(), cluster
		return vtest.NewSite(t, cluster, &clock, func(s *vtest.Site) vtest.Replica { return openOn(t, own, s.Log, &clock) })
	}
	return newSite(vtest.Cluster), newSite(vtest.Cluster + 1)
}

func openOn(t testing.TB, cfg vnode.Config, log *vtest.Log, clock *time.Time) *vnode.Vnode {
	t.Helper()
	cfg.Group = vtest.Group
	v, err := vnode.Open(cfg, 0, log, func() time.Time { return *clock }, slog.New(slog.DiscardHandler))
	vtest.Must(t, err)
	vtest.CloseAtEnd(t, v)
	return v
}
