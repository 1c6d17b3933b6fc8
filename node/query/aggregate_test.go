package query

import (
	"strconv"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// A replica looks up the partitions of its tables from several goroutines. An unguarded map
// once crashed the host.
func TestPartitionsConcurrentUse(t *testing.T) {
	const tables, workers = 1000, 8
	p := newPartitions([]expr.Operand{{Eval: func(c *expr.Cursor) sql.Value { return text(c.Table.Name) }}}, unlimited, nil)
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			for i := range tables {
				p.encodeKey(&expr.Cursor{Table: &catalog.Table{Name: strconv.Itoa(i)}})
			}
		})
	}
	all.Wait()
	if len(p.byKey) != tables {
		t.Fatalf("%d partitions of %d tables", len(p.byKey), tables)
	}
	name := p.encodeKey(&expr.Cursor{Table: &catalog.Table{Name: "7"}})
	if got := p.byKey[name].values; len(got) != 1 || got[0].Text != "7" {
		t.Errorf("the partition of table 7 has the values %v", got)
	}
}
