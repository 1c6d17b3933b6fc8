package hosttest

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// A collector sends one value v for each of its series, which differ in the tag or label k.
type collector struct {
	*testhost.Cluster
	remoteWrite bool
	rounds      int
}

const collectorSeries = 8

func (c *collector) superTable() string {
	if c.remoteWrite {
		return "metrics"
	}
	return "m"
}

func (c *collector) table(series int) string {
	measurement := "m"
	if c.remoteWrite {
		measurement = ""
	}
	name, err := schemaless.TableName(measurement, []schemaless.Label{{Name: "k", Value: fmt.Sprint(series)}})
	if err != nil {
		c.T.Fatal(err)
	}
	return name
}

// round sends all series in a new order, and checks that each value is in the table of its series.
func (c *collector) round(h *programs.Process, database string) {
	c.T.Helper()
	c.rounds++
	at := linesTime.Add(time.Duration(c.rounds) * time.Second)
	path, body, want := "/write?db="+database, "", make([]string, collectorSeries)
	if c.remoteWrite {
		path = "/prometheus/v1/remote_write/" + database
	}
	for _, series := range rand.New(rand.NewPCG(1, uint64(c.rounds))).Perm(collectorSeries) {
		v := 100*c.rounds + series
		want[series] = fmt.Sprint(c.table(series), " ", v)
		if c.remoteWrite {
			body += load.RemoteSample(at, math.Float64bits(float64(v)), "k", fmt.Sprint(series))
		} else {
			body += fmt.Sprintf("m,k=%d v=%d %d\n", series, v, at.UnixNano())
		}
	}
	var status int
	var answer string
	await(c.T, "the host is available", func() bool {
		status, answer = apitest.Post(c.T, h, path, body)
		return status != http.StatusServiceUnavailable
	})
	if status != http.StatusNoContent {
		c.T.Fatalf("round %d: got %d %s", c.rounds, status, answer)
	}
	statement := fmt.Sprintf("SELECT tbname, v FROM %s.%s WHERE _rowts = '%s' ORDER BY v", database, c.superTable(), at.Format(time.RFC3339))
	c.CheckCells(statement, strings.Join(want, " "))
}

// Both hosts hold handles when each change is made. The host that writes first has not made the change.
func TestHandlesSurviveChanges(t *testing.T) {
	t.Parallel()
	const createDatabase = "CREATE DATABASE d REPLICA 2 VGROUPS 2"
	steps := []struct {
		changes     string // $s is the super table, and $t its first child
		query, want string // after one round through each host
		needsTags   bool   // remote write has only a JSON tag
	}{
		{changes: "DROP TABLE $t; UNDROP TABLE $t", query: "COUNT(*) FROM $t", want: "6"},
		{changes: "DROP STABLE $s; UNDROP STABLE $s", query: "COUNT(*) FROM $t", want: "8"},
		{changes: "DROP DATABASE d; UNDROP DATABASE d", query: "COUNT(*) FROM $t", want: "10"},
		{changes: "DROP TABLE $t", query: "COUNT(*) FROM $t", want: "2"},
		{changes: "UNDROP TABLE $t AS copied", query: "COUNT(*) FROM d.copied", want: "10"},
		{changes: "DROP TABLE d.copied; UNDROP TABLE $t", query: "COUNT(*) FROM $t", want: "16"},
		{changes: "DROP STABLE $s", query: "COUNT(*) FROM $s", want: "16"},
		{changes: "UNDROP STABLE $s", query: "COUNT(*) FROM $t", want: "20"},
		{changes: "DROP DATABASE d; " + createDatabase, query: "COUNT(*) FROM $s", want: "16"},
		{changes: "DROP DATABASE d; " + createDatabase + " PRECISION 'us'", query: "COUNT(*) FROM $s", want: "16"},
		{changes: "ALTER STABLE $s ADD COLUMN note VARCHAR(2)", query: "COUNT(v), COUNT(note) FROM $t", want: "4 0"},
		{changes: "ALTER STABLE $s MODIFY COLUMN note VARCHAR(9)", query: "COUNT(v) FROM $t", want: "6"},
		{changes: "ALTER STABLE $s RENAME COLUMN v former", query: "COUNT(former), COUNT(v) FROM $t", want: "6 2"},
		{changes: "ALTER STABLE $s DROP COLUMN v", query: "COUNT(former), COUNT(v) FROM $t", want: "6 2"},
		{changes: "ALTER STABLE $s DROP COLUMN v; ALTER STABLE $s ADD COLUMN v INT", query: "COUNT(v) FROM $t", want: "2"},
		{changes: "ALTER STABLE $s MODIFY COLUMN v DOUBLE", query: "COUNT(v) FROM $t", want: "4"},
		{changes: "ALTER DATABASE d VGROUPS 4", query: "`vgroups` FROM information_schema.ins_databases WHERE name = 'd'", want: "4"},
		{changes: "ALTER STABLE $s DROP COLUMN note", query: "COUNT(v) FROM $t", want: "8"},
		{changes: "ALTER TABLE $t SET TAG k = 'x'", query: "COUNT(v) FROM $s WHERE k = 'x'", want: "10", needsTags: true},
		{changes: "ALTER STABLE $s RENAME TAG k n", query: "COUNT(v) FROM $s WHERE n = '1'", want: "12", needsTags: true},
	}
	for _, remoteWrite := range []bool{false, true} {
		for first := range 2 {
			t.Run(fmt.Sprintf("remote write %t, host %d", remoteWrite, first), func(t *testing.T) {
				bubble.Run(t, func(t *testing.T) {
					c := &collector{Cluster: testhost.StartPair(t), remoteWrite: remoteWrite}
					writer, other := c.Hosts[first], c.Hosts[1-first]
					admin := programs.Dial(t, other)
					names := strings.NewReplacer("$s", "d."+c.superTable(), "$t", "d."+c.table(0))
					c.Exec(createDatabase)
					for _, h := range []*programs.Process{writer, other, writer, other} {
						c.round(h, "d")
					}
					for _, step := range steps {
						if step.needsTags && remoteWrite {
							continue
						}
						t.Log(step.changes)
						for change := range strings.SplitSeq(names.Replace(step.changes), "; ") {
							query(t, admin, change)
						}
						c.round(writer, "d")
						c.round(other, "d")
						c.AwaitCells("SELECT "+names.Replace(step.query), step.want)
						c.warm(writer, other)
					}
				})
			})
		}
	}
}

// warm makes the hosts resolve all series again, by repeating the last round.
func (c *collector) warm(hosts ...*programs.Process) {
	for _, h := range hosts {
		c.rounds--
		c.round(h, "d")
	}
}

// The tables of both databases have the same names, and may have the same IDs and schema hashes.
func TestHandlesKeepDatabasesApart(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := &collector{Cluster: testhost.Start(t)}
		c.Exec("CREATE DATABASE d VGROUPS 1", "CREATE DATABASE e VGROUPS 1")
		for _, database := range strings.Fields("d d e e d e d") {
			c.round(c.Hosts[0], database)
		}
		c.CheckCells("SELECT COUNT(*) FROM d.m", "32")
		c.CheckCells("SELECT COUNT(*) FROM e.m", "24")
	})
}

func TestHandlesFollowVgroups(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := &collector{Cluster: testhost.StartPair(t)}
		c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 2")
		rounds := func(database string) {
			for _, h := range slices.Repeat(c.Hosts, 2) {
				c.round(h, database)
			}
		}
		const where = "SELECT DISTINCT dnode_id FROM information_schema.ins_vnodes WHERE "
		rounds("d")
		for drained := 1; drained <= 2; drained++ {
			programs.AwaitInSync(t, c.Client)
			c.Exec(fmt.Sprintf("ALTER DNODE %d DRAIN", drained))
			c.AwaitCells(where+"db_name = 'd' AND status = 'leader'", fmt.Sprint(3-drained))
			c.round(c.Hosts[2-drained], "d")
			c.Exec(fmt.Sprintf("ALTER DNODE %d UNDRAIN", drained))
			rounds("d")
		}
		c.CheckCells("SELECT COUNT(*) FROM d.m", fmt.Sprint(14*collectorSeries))

		c.Exec("CREATE DATABASE e REPLICA 1 VGROUPS 1")
		rounds("e")
		vgroup := c.Int("SELECT vgroup_id FROM information_schema.ins_vnodes WHERE db_name = 'e'")
		for range 2 { // a host loses its replica, and then gets a new one
			to := 3 - c.Int(where+"db_name = 'e'")
			c.Exec(fmt.Sprintf("REDISTRIBUTE VGROUP %d DNODE %d", vgroup, to))
			rounds("e")
			c.AwaitCells(where+"db_name = 'e'", fmt.Sprint(to))
			c.AwaitCells("SHOW TRANSACTIONS", "")
			rounds("e")
		}
		c.CheckCells("SELECT COUNT(*) FROM e.m", fmt.Sprint(20*collectorSeries))
	})
}

func TestHandleGrantsNothing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		h := c.Hosts[0]
		const agent = "/write?db=d&u=agent&p=something"
		c.Exec("CREATE DATABASE d VGROUPS 2", "CREATE USER agent PASS 'something'")
		for range 2 {
			checkLines(t, h, "m,k=0 v=0 @\nn,k=0 v=0 @", 0)
		}
		c.Exec("GRANT INSERT ON d.* TO agent", "ALTER DATABASE d MAX_BACKFILL 1m")
		checkPost(t, h, agent, "n,k=0 v=1", 204, "")
		checkPost(t, h, agent, fmt.Sprint("m,k=0 v=9 ", linesTime.UnixNano()), 400, "MAX_BACKFILL")
		c.Exec("REVOKE INSERT ON d.* FROM agent", "GRANT INSERT ON d.m TO agent")
		checkPost(t, h, agent, "m,k=0 v=1\nn,k=0 v=9", 403, "dropped=1")
		c.Exec("REVOKE INSERT ON d.m FROM agent")
		checkPost(t, h, agent, "m,k=0 v=9", 403, "")
		c.Exec("ALTER DATABASE d READONLY 1")
		checkPost(t, h, "/write?db=d", "m,k=0 v=9", 503, "read-only")
		c.CheckCells("SELECT SUM(v) FROM d.m", "1")
		c.CheckCells("SELECT SUM(v) FROM d.n", "1")
	})
}

// A table may change after its handle was validated, and a follower may not have seen the change yet.
func TestLeaderChecksStaleHandle(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 1",
			"CREATE STABLE d.m (ts TIMESTAMP, v DOUBLE) TAGS (k INT)", "CREATE STABLE d.other (ts TIMESTAMP, v DOUBLE) TAGS (k INT)")
		for host := range c.Hosts { // one of them forwards
			services, name := c.Services(host), fmt.Sprint("t", host)
			c.Exec("CREATE TABLE d." + name + " USING d.m TAGS (1)")
			db, err := services.Router.Database(t.Context(), "d")
			if err != nil {
				t.Fatal(err)
			}
			var handle *catalog.Table
			await(t, "the replica has the table", func() bool {
				if v, ok := services.Router.UsableReplica(db.Groups[0]); ok {
					handle = v.Table(name)
				}
				return handle != nil
			})
			write := func(superTable string) error {
				rows := col.NewRows(handle.Schema().Live(), 1)
				rows.Timestamps, rows.Columns[0].Floats = []int64{linesTime.UnixMilli()}, []float64{7}
				_, err := services.Writer.WriteAll(t.Context(), access.Session{User: "root"}, "d", 100, slices.Values([]*ingest.TableRows{
					{Table: name, SuperTable: superTable, TagsOmitted: true, Handle: ingest.NewHandle(handle, meta.ShardKeyOf(name)), Rows: rows, To: 1},
				}))
				return err
			}
			checkRefused := func(when string, err error) {
				t.Helper()
				if err == nil || outcome.Of(err) != outcome.Refused {
					t.Errorf("host %d, %s: got %v, want a refusal", host, when, err)
				}
			}
			checkRefused("with another super table", write("other"))
			c.Exec("DROP TABLE d." + name)
			checkRefused("after DROP", write("m"))
			c.Exec("CREATE TABLE d." + name + " USING d.other TAGS (2)")
			checkRefused("after a move to another super table", write("m"))
			c.CheckCells("SELECT v FROM d."+name, "")
			c.Exec("DROP TABLE d."+name, "CREATE TABLE d."+name+" USING d.m TAGS (3)")
			if err := write("m"); err != nil {
				t.Error(err)
			}
			c.CheckCells("SELECT k, v FROM d."+name, "3 7")
		}
	})
}
