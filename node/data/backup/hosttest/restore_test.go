package hosttest

import (
	"fmt"
	"strings"
	"testing"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// savedTable returns a child table for newService, whose tag, TTL and cells are all value. Its rows are a
// millisecond apart.
func savedTable(name string, rows int, value int64) format.Table {
	r := col.NewRows([]col.Column{{Name: "v", Type: col.TypeBigInt}}, rows)
	for n := range int64(rows) {
		r.Timestamps = append(r.Timestamps, vtest.Now.UnixMilli()+n)
		r.Columns[0].Ints = append(r.Columns[0].Ints, value)
	}
	return format.Table{
		Name: name, Stable: "st", Tags: []col.Column{{Name: "site", Type: col.TypeInt}}, Values: vtest.Ints(value), TTLDays: uint32(value),
		Time: col.Column{Name: "ts", Type: col.TypeTimestamp}, Rows: r, HLCTimes: make([]hlc.Timestamp, rows), Origins: make([]id.Cluster, rows),
	}
}

func (h *leaderHost) restore(t *testing.T, user string, overwrite bool, tables ...format.Table) (format.Report, error) {
	t.Helper()
	frame, err := format.Pack(tables)
	if err != nil {
		t.Fatal(err)
	}
	return h.service.Restore(t.Context(), access.Session{User: user}, backup.RestoreRequest{Database: "d", Overwrite: overwrite, Frame: frame.Append(nil)})
}

func TestOnlyOverwriteReplacesCellsTagsAndTTL(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := newService(t, 0)
		v := h.vnodes[route.ShardOf("p", []id.Group{2, 3})]
		for _, step := range []struct {
			overwrite bool
			saved     format.Table
			rows      []string
			tagAndTTL int64
		}{
			{false, savedTable("p", 1, 100), []string{"p 0 100"}, 100},
			{false, savedTable("p", 2, 200), []string{"p 0 100", "p 1 200"}, 100},
			{true, savedTable("p", 1, 300), []string{"p 0 300", "p 1 200"}, 300},
		} {
			if _, err := h.restore(t, "root", step.overwrite, step.saved); err != nil {
				t.Fatal(err)
			}
			vtest.WantLines(t, vtest.ScanText(t, v, vtest.ScanRequest{Table: "p", Columns: []string{"v"}}), step.rows...)
			if live := v.Table("p"); live.Tags()[0].Int != step.tagAndTTL || int64(live.TTL.Days) != step.tagAndTTL {
				t.Errorf("got tags %v and TTL %v, want %d", live.Tags(), live.TTL, step.tagAndTTL)
			}
		}
	})
}

func TestRestoreStoresEachTableInItsVgroup(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := newService(t, 0)
		var tables []format.Table
		for _, name := range strings.Fields("a b c d e f g h") {
			tables = append(tables, savedTable(name, 2, 100))
		}
		if report, err := h.restore(t, "root", false, tables...); err != nil || report.Rows != 16 {
			t.Fatalf("got %+v, %v; want 16 rows", report, err)
		}
		for _, table := range tables {
			owner := route.ShardOf(table.Name, []id.Group{2, 3})
			for g, v := range h.vnodes {
				if stored := v.Table(table.Name) != nil; stored != (g == owner) {
					t.Errorf("table %s of vgroup %d is stored in vgroup %d: %t", table.Name, owner, g, stored)
				}
			}
		}
	})
}

func TestRestoreNeedsReplicate(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := newService(t, 0)
		for i, grant := range []string{"READ, WRITE ON *.*", "UPLOAD ON d.*", "REPLICATE ON *.*"} {
			user := fmt.Sprint("u", i)
			h.Exec("CREATE USER "+user+" PASS 'something'", "GRANT "+grant+" TO "+user)
			if _, err := h.restore(t, user, false, savedTable("p", 1, 100)); (err == nil) != strings.HasPrefix(grant, "REPLICATE") {
				t.Errorf("with %s: got %v", grant, err)
			}
		}
	})
}
