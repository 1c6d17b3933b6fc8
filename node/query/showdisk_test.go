package query

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/disk"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Dnode 1 has no measurement yet, dnode 2 answers, and dnode 3 is offline.
func TestShowDiskUsage(t *testing.T) {
	l := newThreeDnodes(t)
	var config Config
	config.DiskUsage = func() *disk.Usage {
		return &disk.Usage{WALBytes: 1, TrashBytes: 2, FreeBytes: 3, CapacityBytes: 99, Growing: true, DaysUntilFull: 1.5, Databases: map[string]store.Usage[string]{
			"d": {Amount: store.Amount{Bytes: 30, Rows: 3}, Parts: map[string]store.Amount{"a": {Bytes: 10, Rows: 1}, "b": {Bytes: 20, Rows: 2}}},
			"e": {Amount: store.Amount{Bytes: 40, Rows: 4}, Incomplete: true},
		}}
	}
	l.engine = withCluster(l.engine, threeDnodes{l, newEngine(config, l, l.engine.log)})
	want := "1 unreachable NULL NULL 0 NULL NULL, " +
		"2 database d NULL 30 3 NULL, 2 stable d b 20 2 NULL, 2 stable d a 10 1 NULL, 2 database e NULL 40 NULL NULL, " +
		"2 wal NULL NULL 1 NULL NULL, 2 trash NULL NULL 2 NULL NULL, 2 free NULL NULL 3 NULL 1.5, 2 capacity NULL NULL 99 NULL NULL, " +
		"3 unreachable NULL NULL 0 NULL NULL"
	r, err := l.run("SHOW DISK USAGE")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	var rows []string
	for i := range r.Rows {
		var cells []string
		for _, c := range r.Columns {
			cell := "NULL"
			if v := c.Value(i); v != (col.Value{}) {
				cell = cmp.Or(v.Text, fmt.Sprint(cmp.Or(v.Float, float64(v.Int))))
			}
			cells = append(cells, cell)
		}
		rows = append(rows, strings.Join(cells, " "))
	}
	if got := strings.Join(rows, ", "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
