package show

import (
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// failoverCluster is a cluster that has recorded one leader change.
type failoverCluster struct {
	Cluster
	meta.Failover
}

func (c failoverCluster) Failovers() []meta.FailoverRow {
	return []meta.FailoverRow{{Failover: c.Failover}}
}

// TestFailoverColumns checks that SHOW FAILOVERS puts each time in the right column.
func TestFailoverColumns(t *testing.T) {
	at := time.UnixMilli(1_700_000_009_000)
	killed := meta.Failover{
		Name: consensus.Leadership{Group: 3, Term: 4}, Groups: 2, From: 1, To: 5, At: at, LastContact: at.Add(-700 * time.Millisecond),
		Cause: consensus.CauseKilled, Mode: consensus.ModeAsync,
		Detection: 600 * time.Millisecond, Vote: 70 * time.Millisecond, FirstWrite: 800 * time.Millisecond,
	}
	hung := killed
	hung.Cause, hung.StalledFor = consensus.CauseDiskHung, 500*time.Millisecond
	start := killed
	start.From, start.Cause = 0, consensus.CauseStart
	resumed := killed
	resumed.From, resumed.Cause = resumed.To, consensus.CauseFrozen
	unwritten := killed
	unwritten.Mode, unwritten.FirstWrite = consensus.ModeUnknown, 0
	for _, c := range []struct {
		name   string
		change meta.Failover
		want   map[string]string
	}{
		{"killed", killed, map[string]string{
			"time": "1700000009000", "from_dnode": "1", "to_dnode": "5", "cause": "'killed'", "vgId": "3", "groups": "2",
			"last_contact": "1700000008300", "detection_ms": "600", "vote_ms": "70", "first_write_ms": "800", "mode": "'async'",
			"info": "'the process of dnode 1 exited unexpectedly'",
		}},
		{"hung disk, measured from the start of the stall", hung, map[string]string{
			"last_contact": "1700000007800", "detection_ms": "1100", "vote_ms": "70", "first_write_ms": "1300",
		}},
		{"the outage began before the host started", start, map[string]string{
			"from_dnode": "NULL", "last_contact": "NULL", "detection_ms": "NULL", "vote_ms": "70", "first_write_ms": "NULL",
		}},
		{"the outage began before the master resumed", resumed, map[string]string{
			"from_dnode": "5", "last_contact": "NULL", "detection_ms": "NULL", "first_write_ms": "NULL",
		}},
		{"no write", unwritten, map[string]string{"detection_ms": "600", "first_write_ms": "NULL", "mode": "NULL"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := map[string]string{}
			for _, v := range New(Config{Cluster: failoverCluster{Failover: c.change}}).showFailovers().Columns {
				got[v.Name] = v.Value(0).SQL()
			}
			for column, want := range c.want {
				if got[column] != want {
					t.Errorf("%s: got %s, want %s", column, got[column], want)
				}
			}
		})
	}
}

// mnodeCluster is a cluster with one mnode replica and a history of leader changes, newest first.
type mnodeCluster struct {
	Cluster
	mnode   status.MnodeRow
	history []meta.Failover
}

func (c mnodeCluster) Failovers() (rows []meta.FailoverRow) {
	for _, f := range c.history {
		rows = append(rows, meta.FailoverRow{Failover: f})
	}
	return rows
}

func (c mnodeCluster) Overview() status.Overview {
	return status.Overview{Mnodes: []status.MnodeRow{c.mnode}}
}

// TestMnodeRoleTime checks the value of role_time, and its position, by which scripts for TDengine 2.x read it.
func TestMnodeRoleTime(t *testing.T) {
	const vgroup = id.Mnode + 1
	change := func(atMs int64, from, to id.Host, groups ...id.Group) meta.Failover {
		f := meta.Failover{At: time.UnixMilli(atMs), From: from, To: to}
		for _, g := range groups {
			f.Ended = append(f.Ended, consensus.Leadership{Group: g})
		}
		return f
	}
	for _, c := range []struct {
		name    string
		history []meta.Failover
		want    string
	}{
		{"no change", nil, "100"},
		{"became master", []meta.Failover{change(300, 2, 1, id.Mnode, vgroup), change(200, 1, 2, id.Mnode)}, "300"},
		{"ceased to be master", []meta.Failover{change(200, 1, 2, id.Mnode)}, "200"},
		{"only a vgroup moved", []meta.Failover{change(300, 2, 1, vgroup), change(200, 1, 2, id.Mnode)}, "200"},
		{"between other hosts", []meta.Failover{change(300, 2, 3, id.Mnode)}, "100"},
		{"an earlier replica on this host", []meta.Failover{change(99, 1, 2, id.Mnode)}, "100"},
	} {
		t.Run(c.name, func(t *testing.T) {
			cluster := mnodeCluster{mnode: status.MnodeRow{ID: 1, Created: time.UnixMilli(100)}, history: c.history}
			var got []string
			for _, v := range New(Config{Cluster: cluster}).showMnodes().Columns[3:5] {
				got = append(got, v.Name, v.Value(0).SQL())
			}
			if want := []string{"role_time", c.want, "create_time", "100"}; !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}
