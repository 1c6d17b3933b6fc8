package e2e

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// A host with 512 MiB refuses reports that do not fit, three at a time, and takes rows between them.
func TestOversizedReportsAreRefused(t *testing.T) {
	sample.SkipBulk(t)
	h := programs.NewHost(t, "", "")
	limitMemory(t, h, 512<<20)
	awaitServing(t, h.Start())
	root, began := dial(t, h), time.Now().Add(-48*time.Hour).UnixMilli()
	query(t, root, "CREATE DATABASE d VGROUPS 2")
	query(t, root, "CREATE STABLE d.m (ts TIMESTAMP, kw DOUBLE) TAGS (id INT)")
	for part := range 4 {
		tables := formatList(5000, fmt.Sprintf("d.m%d_# USING d.m TAGS (#) VALUES (%d, 1)", part, began))
		query(t, root, "INSERT INTO "+strings.ReplaceAll(tables, "),", ") "))
	}

	day := fmt.Sprintf("FROM d.m WHERE ts >= %d AND ts < %[1]d + 1d", began)
	reports := []string{
		"SELECT _wstart, HELD_TOTAL(kw, 2d) AS x " + day + " PARTITION BY tbname INTERVAL(1s) ORDER BY x",
		"SELECT _wstart, SUM(HELD_TOTAL(kw, 2d)) " + day + " INTERVAL(10a)",
		"SELECT PERCENTILE(x, 50) FROM (SELECT HELD_TOTAL(kw, 2d) AS x " + day + " PARTITION BY tbname INTERVAL(1s))",
	}
	for range 3 {
		var readers sync.WaitGroup
		for _, report := range reports {
			c := dial(t, h)
			readers.Go(func() {
				if _, err := c.Query(t.Context(), report); err == nil || !strings.Contains(err.Error(), "Query buffer limit") {
					t.Errorf("%s: got %v, want an error about memory", report, err)
				}
			})
		}
		query(t, root, "INSERT INTO d.m0_1 VALUES (NOW, 2)")
		readers.Wait()
	}
}
