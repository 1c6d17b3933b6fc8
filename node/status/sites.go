package status

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file derives the state of the sites, and of the replication between them, from an Overview.
// It keeps no state. The invariants S1 and S2 are in docs/internals/sites.md.

// Replication summarizes the modes of a set of groups.
type Replication struct {
	Mode consensus.Mode // of the least safe group
	// Progress is the share of groups that are in sync. A group that is copying a snapshot counts
	// in part. Invariant: it is 1 only in ModeSync.
	Progress float64
	Slowest  id.Group // of the least safe groups, the one that lags most; zero in ModeSync
	Groups   int
}

// Replication summarizes all formed groups, including the metadata.
func (o Overview) Replication() Replication { return summarize(o.formedGroups()) }

func (o Overview) formedGroups() []GroupRow {
	return slices.DeleteFunc(slices.Clone(o.allGroups()), func(g GroupRow) bool { return g.Status != meta.Formed })
}

func summarize(groups []GroupRow) Replication {
	if len(groups) == 0 {
		return Replication{}
	}
	slowest := slices.MinFunc(groups, func(a, b GroupRow) int {
		return cmp.Or(cmp.Compare(a.Safety(), b.Safety()), cmp.Compare(b.Lag, a.Lag))
	})
	r := Replication{Mode: slowest.Safety(), Groups: len(groups)}
	if r.Mode != consensus.ModeSync {
		r.Slowest = slowest.Group
	}
	for _, g := range groups {
		r.Progress += g.progress()
	}
	r.Progress /= float64(len(groups))
	return r
}

// maxSnapshotProgress leaves room for the log entries that follow a snapshot.
const maxSnapshotProgress = 0.99

// progress returns 1 if g is in sync, and otherwise the copied share of its snapshots, if any.
func (g GroupRow) progress() float64 {
	if g.Safety() == consensus.ModeSync {
		return 1
	}
	var done, total uint64
	for _, m := range g.Members {
		done, total = done+m.Snapshot.Done, total+m.Snapshot.Bytes
	}
	return min(float64(done)/float64(max(total, 1)), maxSnapshotProgress)
}

// A SiteRow is the state of one site.
type SiteRow struct {
	Name    string
	Dnodes  []id.Host
	Masters int      // the number of groups that it leads
	Stops   []string // the databases, or the metadata, that have no leader without it
}

// Sites returns a row for each site that can hold voters, sorted by name.
func (o Overview) Sites() []SiteRow {
	var rows []SiteRow
	masters := o.Masters()
	for _, name := range o.View.Sites() {
		row := SiteRow{Name: name}
		for _, d := range o.View.Live() {
			if d.Labels.Site == name {
				row.Dnodes = append(row.Dnodes, d.ID)
				row.Masters += masters[d.ID]
			}
		}
		row.Stops = o.objects(func(g GroupRow) bool {
			return g.Status == meta.Formed && (!g.hasLeader() || !o.survives(g, row.Dnodes...))
		})
		rows = append(rows, row)
	}
	return rows
}

// Masters returns the number of formed groups that each host leads, including the metadata.
func (o Overview) Masters() map[id.Host]int {
	masters := map[id.Host]int{}
	for _, g := range o.formedGroups() {
		for _, m := range g.Members {
			if m.Role == consensus.RoleMaster {
				masters[m.Dnode]++
			}
		}
	}
	return masters
}
