package query

import (
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/backup"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// FuzzOrder checks that a request from the mnode is rejected or yields an operation. A create must
// have a name, columns and tags, and a drop must have a name.
func FuzzOrder(f *testing.F) {
	for _, text := range []string{"CREATE STABLE m (ts TIMESTAMP, v INT) TAGS (place INT)", "DROP STABLE m", "DROP TABLE a, b", "SELECT 1"} {
		body, err := json.Marshal(plan.DefinitionRequest{Number: 3, Floor: 2, Text: meta.SQL(text)})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		o, parsed, err := decodeDefinition(body)
		if err != nil {
			return
		}
		cmd, err := opForDefinition(o, parsed)
		if err != nil {
			return
		}
		create, creates := cmd.(op.CreateStable)
		drop, drops := cmd.(op.Trash)
		if creates && (create.Name == "" || len(create.Tags) == 0 || len(create.Columns) == 0) || drops && drop.Name == "" || cmd == nil {
			t.Errorf("%q: got %+v", body, cmd)
		}
	})
}

// Every column may be both a group key and aggregated.
func TestPartWithAggregatesOfTheWidestTable(t *testing.T) {
	widest := route.NewPart(slices.Repeat([]sql.Column{column("x", sql.TypeBigInt)}, partFixed+(1+aggWidth)*catalog.MaxColumns)...)
	if _, err := route.DecodePart(widest.Encode()); err != nil {
		t.Error(err)
	}
}

// FuzzAnswers checks that merging any part from another host with a local one either fails or
// yields columns with one value for each row.
func FuzzAnswers(f *testing.F) {
	statements := []string{
		"SELECT n FROM st", "SELECT DISTINCT n FROM st ORDER BY k DESC LIMIT 1", "SELECT n FROM st PARTITION BY k SLIMIT 1 LIMIT 1 OFFSET 1",
		"SELECT site, SUM(n), AVG(n), MAX(n), LAST(n) FROM st GROUP BY site HAVING COUNT(*) > 0 ORDER BY site LIMIT 2",
		"SELECT _wstart, COUNT(*), SPREAD(n) FROM st PARTITION BY site INTERVAL(10a) SLIMIT 1",
	}
	ours := []func() *route.Part{
		func() *route.Part { return partitionRows([2]int64{1, 2}) },
		func() *route.Part { return aggregatePart(aggregateRow("roof", 0, 2, 10, 3, 7, 3, 1, 7, 5)) },
	}
	sample, err := os.ReadFile("../route/testdata/part.golden")
	if err != nil {
		f.Fatal(err)
	}
	for i := range statements {
		for _, own := range ours {
			p := own()
			f.Add(byte(i), p.Encode())
			p.SortKeys = 1
			f.Add(byte(i), p.Encode())
		}
		f.Add(byte(i), sample)
	}
	f.Fuzz(func(t *testing.T, which byte, theirs []byte) {
		p, err := route.DecodePart(theirs)
		if err != nil {
			return
		}
		parsed, err := sql.Parse(statements[int(which)%len(statements)])
		if err != nil {
			t.Fatal(err)
		}
		q := parsed.(*sql.Select)
		var columns []sql.Values
		var rows int
		if isAggregateQuery(q) {
			r, err := (&planner{}).finishAggregates(q, []*route.Part{ours[1](), p}, unlimited)
			if err != nil {
				return
			}
			columns, rows = r.Columns, r.Rows
		} else {
			own := ours[0]()
			own.SortKeys = len(q.OrderBy)
			if !sameLayout(own, p) {
				return
			}
			all := collectPages(t, q, own, p)
			columns, rows = all.Columns, all.Rows
		}
		for i := range columns {
			if columns[i].Len() != rows {
				t.Fatalf("column %d has %d values of %d rows", i, columns[i].Len(), rows)
			}
		}
	})
}

// TestOptionsOfABackup checks that CREATE DATABASE parses the options in a backup to their
// original values.
func TestOptionsOfABackup(t *testing.T) {
	const all = "CREATE DATABASE d REPLICA 2 VGROUPS 3 KEEP 90d,90d,90d DURATION 600m PRECISION 'ns' STRICT 'off' COMMENT 'it''s \\ 3' CACHEMODEL 'both' WAL_RETENTION_PERIOD -1"
	parse := func(text string) meta.Options {
		parsed, err := sql.Parse(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		q := parsed.(*sql.CreateDatabase)
		return databaseOptions(q, q.Options)
	}
	want := parse(all)
	if got := parse("CREATE DATABASE d " + backup.OptionsText(want)); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// TestShowCreateKeepsEveryOption takes the options from the manual, so that it covers new ones.
func TestShowCreateKeepsEveryOption(t *testing.T) {
	parse := func(text string) (meta.Database, error) {
		parsed, err := sql.Parse(text)
		if err != nil {
			return meta.Database{}, err
		}
		q := parsed.(*sql.CreateDatabase)
		if superOnly := slices.Equal(q.Permissions(), new(sql.Degrade).Permissions()); superOnly != (q.DegradeAfter != 0 || q.ReadOnly) {
			t.Errorf("%s: requires a super user: %t", text, superOnly)
		}
		return meta.Database{Name: q.Name, Options: databaseOptions(q, q.Options), DegradeAfter: q.DegradeAfter, ReadOnly: q.ReadOnly, NoReplicate: q.NoReplicate}, nil
	}
	const create = "CREATE DATABASE d REPLICA 2 "
	plain, _ := parse(create)
	options := sql.Grammar[0].Table()[2:] // without the header and REPLICA
	for _, row := range append(options, []string{"DEGRADE"}, []string{"READONLY"}, []string{"REPLICATE"}) {
		name, _, _ := strings.Cut(row[0], ",")
		changed := false
		for _, value := range strings.Fields("0 1 2 20 15s NEVER 'off' 'ns' 'both'") {
			want, err := parse(create + name + " " + value)
			if err != nil {
				continue
			}
			changed = changed || !reflect.DeepEqual(want, plain)
			if got, err := parse(createDatabaseText(want)); !reflect.DeepEqual(got, want) {
				t.Errorf("%s %s is shown as %s (error %v)", name, value, createDatabaseText(want), err)
			}
		}
		if !changed {
			t.Errorf("the test has no value that changes %s", name)
		}
	}
}
