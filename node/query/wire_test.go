package query

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// FuzzOrder checks that a request from the mnode is rejected or yields an operation. A create must
// have a name, columns and tags, and a drop must have a name.
func FuzzOrder(tf *testing.F) {
	f := fuzz.WithMutations(tf)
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
	if got := parse("CREATE DATABASE d " + meta.OptionsText(want)); !reflect.DeepEqual(got, want) {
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
		if superOnly := slices.Equal(q.Permissions(), new(sql.AlterDatabase).Permissions()); superOnly != (q.DegradeAfter != 0 || q.ReadOnly || !q.Changes.IsZero()) {
			t.Errorf("%s: requires a super user: %t", text, superOnly)
		}
		return meta.Database{Name: q.Name, Options: databaseOptions(q, q.Options), DegradeAfter: q.DegradeAfter, MaxSilence: q.MaxSilence, MaxBackfill: q.MaxBackfill, ReadOnly: q.ReadOnly, NoReplicate: q.NoReplicate, DefaultPolicy: q.DefaultPolicy, Changes: q.Changes}, nil
	}
	const create = "CREATE DATABASE d REPLICA 2 "
	plain, _ := parse(create)
	options := sql.Grammar[0].Table()[2:] // without the header and REPLICA
	for _, row := range options {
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

// FuzzQueriesRequest checks that no request of another host makes the query registry panic.
func FuzzQueriesRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"User":"root","Kill":"9:1"}`))
	f.Fuzz(func(t *testing.T, body []byte) { _, _ = new(queryRegistry).handle(t.Context(), 0, body) })
}
