package node

import (
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// This file writes the metrics of the components in node/disk. It keeps no state.

// collectDisk writes the disk space metrics.
func (n *Node) collectDisk(t *api.Scrape) {
	usage := n.disk.Usage()
	if usage.DiskBytes == 0 {
		return
	}
	t.Gauge("tnode_disk_free_bytes", "Free space on the disk of dataDir.").Sample(float64(usage.FreeBytes))
	t.Gauge("tnode_disk_size_bytes", "Size of the disk of dataDir.").Sample(float64(usage.DiskBytes))
	t.Gauge("tnode_disk_needed_bytes", "Free space below which this host refuses rows.").Sample(float64(n.disk.FullBelowBytes()))
}

// collectDiskUsage writes the metrics of the last measurement. Metrics need no account, so they
// name vgroups instead of databases.
func (n *Node) collectDiskUsage(t *api.Scrape) {
	u := n.diskUsage.Last()
	if u == nil {
		return
	}
	t.Gauge("tnode_wal_bytes", "Size of the WAL files.").Sample(float64(u.WALBytes))
	t.Gauge("tnode_trash_bytes", "Size of the files of dropped databases.").Sample(float64(u.TrashBytes))
	groups := slices.Sorted(maps.Keys(u.Groups))
	t.Gauge("tnode_group_stored_bytes", "Size of the files of this host's replica.")
	for _, g := range groups {
		t.Sample(float64(u.Groups[g].Bytes), "group", groupLabel(g))
	}
	t.Gauge("tnode_group_stored_rows", "Rows in this host's replica, including deleted and overwritten rows until they are compacted.")
	for _, g := range groups {
		if !u.Groups[g].Incomplete {
			t.Sample(float64(u.Groups[g].Rows), "group", groupLabel(g))
		}
	}
}

// scrubProgress returns this host's scrub progress.
func (n *Node) scrubProgress() plan.Scrub {
	p := n.scrubber.Progress()
	p.Repaired = n.disk.Stores().Repaired()
	return p
}

func (n *Node) collectScrub(t *api.Scrape) {
	p := n.scrubProgress()
	t.Gauge("tnode_scrub_bytes", "Approximate total bytes that the running scrub has to read; 0 if none is running.").
		Sample(float64(p.Bytes))
	t.Gauge("tnode_scrub_done_bytes", "Bytes that the running scrub has read.").Sample(float64(p.Done))
	t.Gauge("tnode_scrub_end_time_seconds", "End time of the last complete scrub; 0 if none has completed.").
		Sample(float64(max(0, p.Ended.Unix())))
	t.Counter("tnode_repaired_files_total", "Damaged files that were rewritten.").Sample(float64(p.Repaired))
}
