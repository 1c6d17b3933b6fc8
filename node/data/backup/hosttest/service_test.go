package hosttest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

func TestShardsListEachVgroupOnce(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, s := newService(t, 0)
		h.Exec("CREATE DATABASE e VGROUPS 1", "CREATE USER ship PASS 'something'", "GRANT UPLOAD ON e.* TO ship")
		for names, want := range map[string]string{"": "d 2 false, d 3 false, e 4 true", "e d e": "e 4 true, d 2 false, d 3 false", "e": "e 4 true"} {
			shards, err := s.Shards(t.Context(), access.Session{User: "root"}, strings.Fields(names))
			vtest.Must(t, err)
			var got []string
			for _, shard := range shards {
				got = append(got, fmt.Sprint(shard.Database, " ", shard.Group, " ", shard.Site != nil))
			}
			if strings.Join(got, ", ") != want {
				t.Errorf("%q: got %v, want %s", names, got, want)
			}
		}
	})
}

// withoutReplicas makes a service relay every backup. It repeats each request after the first, as if a response were lost.
type withoutReplicas struct {
	node.Cluster
	chunks int
}

func (*withoutReplicas) Vnode(id.Group) (*vnode.Vnode, bool) { return nil, false }

func (c *withoutReplicas) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	if c.chunks++; c.chunks > 1 {
		if _, err := c.Cluster.Forward(ctx, g, method, body); err != nil {
			return nil, err
		}
	}
	return c.Cluster.Forward(ctx, g, method, body)
}

func TestRelayedBackupHasAllRows(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := newService(t, 1)
		h.Exec("ALTER STABLE d.st ADD COLUMN noise VARBINARY(60000)")
		const rows = 24 // more than one chunk
		for i := range rows {
			h.Exec(fmt.Sprintf(`INSERT INTO d.t (ts, noise) VALUES (%d, '\x%x')`, vtest.Now.UnixMilli()+int64(i), noise(60_000)))
		}
		services := h.Services(0)
		cluster := &withoutReplicas{Cluster: services.Cluster}
		relay := backup.New(backup.Config{MaxWait: time.Minute}, cluster, route.New(cluster, time.UTC, 1), services.Access, slog.New(slog.DiscardHandler))
		var out bytes.Buffer
		vtest.Must(t, relay.Backup(t.Context(), access.Session{User: "root"}, route.ShardOf("t", []id.Group{2, 3}), format.Known{}, &out, func() {}))
		got := 0
		for r := format.NewReader(&out); ; {
			f, err := r.Next()
			if errors.Is(err, io.EOF) {
				break
			}
			vtest.Must(t, err)
			if f.Kind.HasTables() {
				_, n, err := f.Counts()
				vtest.Must(t, err)
				got += int(n)
			}
		}
		if got != rows+1 || cluster.chunks < 2 {
			t.Errorf("got %d rows in %d chunks, want %d in several", got, cluster.chunks, rows+1)
		}
	})
}

func noise(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rand.Uint32())
	}
	return b
}

// Each super table counts once, whatever the number of vgroups. The rows of d and e differ in their versions.
func TestChecksumCoversAllVgroups(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, s := newService(t, 3)
		h.Exec("CREATE DATABASE e VGROUPS 3", "CREATE STABLE e.st (ts TIMESTAMP, v BIGINT, s VARCHAR(20)) TAGS (site INT)")
		for _, table := range []string{"t", "w"} {
			h.Exec("CREATE TABLE e."+table+" USING e.st TAGS (NULL)", "INSERT INTO e."+table+" SELECT ts, v, s FROM d."+table)
		}
		sum := func(database string) (total backup.ChecksumPage) {
			for r := (backup.ChecksumRequest{Database: database, Span: block.Range{}.OrAllTime()}); ; {
				page, err := s.Checksum(t.Context(), access.Session{User: "root"}, r)
				vtest.Must(t, err)
				total.Add(page.Summary)
				if r.From = page.Next; r.From.Group == 0 {
					return total
				}
			}
		}
		if d, e := sum("d"), sum("e"); d.Definitions != e.Definitions || d.Tables != 3 || d.Rows != 6 || e.Rows != 6 {
			t.Errorf("got %+v and %+v, want the same three tables with 6 rows", d, e)
		}
	})
}

func TestRestoreFitsTablesOrReportsThem(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := newService(t, 0)
		h.Exec("CREATE TABLE d.plain (ts TIMESTAMP, v BIGINT)", "CREATE TABLE d.child USING d.st TAGS (1)",
			"CREATE STABLE d.metrics (ts TIMESTAMP, v DOUBLE) TAGS (labels JSON)")
		saved := func(name, stable string) format.Table {
			table := savedTable(name, 2, 100)
			if table.Stable = stable; stable == "" {
				table.Tags, table.Values = nil, nil
			}
			return table
		}
		for _, c := range []struct{ name, stable, storedIn string }{
			{"fresh", "", "fresh"},
			{"first", "missing", "missing"},
			{"series", "metrics", "metrics__influx"},
			{"child", "", ""},
			{"child", "missing", ""},
			{"plain", "st", ""},
			{"st", "", ""},
			{"orphan", "plain", ""},
			{"orphan", "child", ""},
		} {
			report, err := h.restore(t, "root", false, saved(c.name, c.stable), saved("fits", "st"))
			vtest.Must(t, err)
			if c.storedIn != "" {
				vtest.Must(t, report.Err())
				h.CheckCells("SELECT SUM(v) FROM d."+c.storedIn, "200")
			} else if report.Err() == nil || report.Rows != 2 {
				t.Errorf("%+v: got %+v, want only the other table", c, report)
			}
		}
	})
}

func TestRestoreSkipsRowsBeforeKeep(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := newService(t, 0)
		table := savedTable("p", 3, 100)
		table.Rows.Timestamps[0] = col.Millisecond.Of(time.Now().AddDate(-101, 0, 0))
		report, err := h.restore(t, "root", false, table)
		if got := h.Column("SELECT v FROM d.p", "v"); err != nil || report.Rows != 2 || !slices.Equal(got, []string{"100", "100"}) {
			t.Errorf("got %v, %+v, %v; want two rows", got, report, err)
		}
	})
}

// expiringTables refuses the first requests, like a leader that is removing a frame's empty tables.
type expiringTables struct {
	withoutReplicas
	refusals int
}

func (c *expiringTables) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	if method == backup.MethodRestore && c.refusals > 0 {
		c.refusals--
		return nil, fault.ErrNoTable
	}
	return c.Cluster.Forward(ctx, g, method, body)
}

func TestRestoreOutlastsExpiryOfEmptyTables(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := newService(t, 0)
		services := h.Services(0)
		cluster := &expiringTables{withoutReplicas: withoutReplicas{Cluster: services.Cluster}}
		cfg := backup.Config{
			MaxWait: time.Minute, Memory: services.Memory, MaxFrameBytes: 1 << 20,
			Extend: func(context.Context, access.Session, []sql.Statement) error { return nil }, // the schema fits
		}
		h.service = backup.New(cfg, cluster, route.New(cluster, time.UTC, 1), services.Access, slog.New(slog.DiscardHandler))
		for _, overwrite := range []bool{false, true} {
			cluster.refusals = 2
			report, err := h.restore(t, "root", overwrite, savedTable("p", 3, 1))
			if err != nil || report.Rows != 3 || cluster.refusals != 0 {
				t.Errorf("overwrite %t: got %+v, %v, with %d refusals left; want 3 rows", overwrite, report, err, cluster.refusals)
			}
		}
	})
}
