package pipe

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// Tests that need running clusters are in test/requirements. This file covers states that are hard to
// produce on demand in a real cluster.

func TestCompareContents(t *testing.T) {
	stream := func(status, latest, diff string) []databaseStreams {
		return []databaseStreams{{pipe: pipe{source: &cluster{}}, streams: []record{{"status": running}, {"status": status, "latest": latest, "diff": diff}}}}
	}
	idle, one := stream(running, "5", "0"), client.Checksum{Rows: 1, Sum: 1}
	for _, tc := range []struct {
		name          string
		extra         contents // data that only the source has
		before, after []databaseStreams
		want          Verdict
		repairs       int
	}{
		{"nothing differs", contents{}, idle, idle, Equal, 0},
		{"an old row, at rest", contents{settled: one}, idle, idle, Differs, 2},
		{"a new row, at rest", contents{recent: one}, idle, idle, Differs, 2},
		{"a tag, at rest", contents{settled: client.Checksum{Definitions: 1}}, idle, idle, Differs, 2},
		{"a new row, with writers", contents{recent: one}, idle, stream(running, "6", "0"), Undecided, 0},
		{"a new row, in transit", contents{recent: one}, stream(running, "5", "1"), stream(running, "5", "1"), Undecided, 0},
		{"an old row, with writers", contents{settled: one}, idle, stream(running, "6", "0"), Undecided, 0},
		{"an old row, in transit", contents{settled: one}, stream(running, "5", "1"), idle, Undecided, 0},
		{"a resync ended during the comparison", contents{settled: one}, stream(resyncing, "5", "0"), idle, Undecided, 0},
		{"a new row, paused", contents{recent: one}, stream(paused, "5", "1"), stream(paused, "6", "2"), Differs, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var c comparison
			c.compareContents("d", [2]contents{tc.extra}, streamSamples{tc.before, tc.after, [2]string{"ab", "ba"}})
			got := c.findings[0]
			if repairs := len(slices.DeleteFunc(c.findings, func(f finding) bool { return !f.safe })); got.verdict != tc.want || repairs != tc.repairs {
				t.Errorf("got %v with %d resyncs, want %v with %d: %s", got.verdict, repairs, tc.want, tc.repairs, got.description)
			}
		})
	}
}

func TestBoundsOfAThousandYearsInNanoseconds(t *testing.T) {
	db := database{precision: "ns", keepMinutes: 365_000 * 24 * 60}
	if oldest, recent := checksumBounds(time.Unix(100, 0), db, db); oldest > math.MinInt64+1e9 || recent != 40e9 {
		t.Errorf("got %d and %d, want the earliest second and the 40th", oldest, recent)
	}
}

func TestAddresses(t *testing.T) {
	for written, want := range map[string]address{
		"B1": {"", "b1", "6041"}, "b1:6030": {"", "b1", "6030"}, "::1": {"", "::1", "6041"}, "https://[::1]:7/": {"https", "::1", "7"},
		"": {}, "ws://b1": {}, "http://root:secret@b1": {}, "http://b1/rest": {},
	} {
		if got, err := parseAddress(written); got != want || (err != nil) != (want == address{}) {
			t.Errorf("%q: got %#v, %v, want %#v", written, got, err, want)
		}
	}
}

func TestPipeNamesAreUniqueAndUnquoted(t *testing.T) {
	var taken []string
	for range max(len(pipeNames), 2*16+1) {
		word := newPipeName("12", taken)
		if slices.Contains(taken, word) || quoted(word) != word {
			t.Fatalf("got %s after %q", quoted(word), taken)
		}
		taken = append(taken, word)
	}
}

func TestBacklogIgnoresNewWrites(t *testing.T) {
	waiting := backlog{}
	for _, c := range []struct {
		current, latest string
		left            int
	}{{"3", "9", 6}, {"8", "20", 1}, {"19", "30", 0}} {
		if got := waiting.left([]databaseStreams{{streams: []record{{"status": running, "current": c.current, "latest": c.latest}}}}); got != c.left {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestProgress(t *testing.T) {
	line, over := progress([]databaseStreams{{streams: []record{
		{"status": running, "resynced_rows": "7"}, {"status": resyncing, "resync_percent": "50", "resynced_rows": "3"}, {"status": paused},
	}}})
	if want := "Comparing: 75 % of this pass, 10 rows copied, 1 of 2 vgroups done."; line != want || over {
		t.Errorf("got %q, %v, want %q", line, over, want)
	}
}

// FuzzTexts checks that a parsed address never contains credentials, and that the generated CREATE
// DATABASE statement preserves KEEP.
func FuzzTexts(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("https://b1:6041")
	f.Add(`CREATE DATABASE d KEEP 90m COMMENT 'it\'s'`)
	f.Fuzz(func(t *testing.T, text string) {
		record{"": text}.count("")
		if a, err := parseAddress(text); err == nil && strings.Contains(a.String(), "@") {
			t.Errorf("got %v", a)
		}
		if db, err := parseDatabase(text); err == nil {
			if again, err := parseDatabase(db.createStatement("d", 3)); err == nil && again.keepMinutes != db.keepMinutes {
				t.Errorf("got %v, want %v", again, db)
			}
		}
	})
}

func TestMissingObjectOffersAlternative(t *testing.T) {
	c := comparison{hasPipe: true, sides: [2]inventory{{
		users: map[string]string{"ann": "ENABLE 1"}, grants: map[grant]bool{{"ann", "READ", sql.Scope{Database: "d"}}: true},
		databases: map[string]database{"d": {precision: "ms"}},
	}}}
	c.compareUsers()
	c.compareDatabase("d", [2]bool{true})
	for i, want := range []string{"DROP USER ann", "REVOKE READ ON d.* FROM ann", "ALTER DATABASE d REPLICATE 0"} {
		if f := c.findings[i]; f.safe || f.alternative != want {
			t.Errorf("got %+v, want it left to the operator, with %s", f, want)
		}
	}
}

func TestOnlyAllWidensAPipe(t *testing.T) {
	for _, all := range []bool{false, true} {
		if got := (StartOptions{All: all}).extendStatements(pipe{name: "p", source: &cluster{}}); slices.Contains(got, "ALTER PIPE p ADD ALL DATABASES") != all {
			t.Errorf("all %t: got %q", all, got)
		}
	}
}

func TestWiderGrantCoversNarrower(t *testing.T) {
	all, one, other := grant{"ann", "WRITE", sql.Scope{}}, grant{"ann", "WRITE", sql.Scope{Database: "d"}}, grant{"ann", "READ", sql.Scope{Database: "d"}}
	c := comparison{sides: [2]inventory{{grants: map[grant]bool{all: true}}, {grants: map[grant]bool{all: true, one: true, other: true}}}}
	if c.compareUsers(); len(c.findings) != 1 || c.findings[0].statement != "GRANT READ ON d.* TO ann" {
		t.Errorf("got %+v, want READ alone to be missing", c.findings)
	}
}

func TestDifferencesAfterResyncAreExplained(t *testing.T) {
	v := []field{{name: "v", kind: "INT"}}
	source := tableSet{tables: map[string]tableInfo{"st": {}, "child": {stable: "st"}, "t": {rows: 2, fields: v}}}
	for _, tc := range []struct {
		name            string
		sink            tableSet
		what, statement string
	}{
		{"in the trash", tableSet{map[string]tableInfo{"t": {rows: 2, fields: v}}, map[string]bool{"st": true}}, "in the trash at b", "UNDROP TABLE d.st"},
		{"hidden", tableSet{tables: map[string]tableInfo{"t": {rows: 2, fields: v}}}, "DROP TABLE d.st; UNDROP TABLE d.st", ""},
		{"deleted", tableSet{tables: map[string]tableInfo{"st": {}, "child": {stable: "st"}, "t": {rows: 1, fields: v}}}, "replicated DELETE", ""},
		{"column dropped", tableSet{tables: map[string]tableInfo{"st": {}, "child": {stable: "st"}, "t": {rows: 2}}}, "RENAME COLUMN v v_2", ""},
	} {
		c := comparison{sides: [2]inventory{{host: "a"}, {host: "b"}}}
		c.explainTables("d", [2]tableSet{source, tc.sink}, [2]string{"ab"})
		if f := c.findings[0]; len(c.findings) != 1 || f.safe || f.statement != tc.statement || !strings.Contains(f.description, tc.what) {
			t.Errorf("%s: got %+v, want one finding with %q and the statement %q", tc.name, c.findings, tc.what, tc.statement)
		}
	}
}

func TestDroppedTagIsReportedOnlyForTheSuperTable(t *testing.T) {
	source := tableSet{tables: map[string]tableInfo{"st": {fields: []field{{name: "x", kind: "INT TAG"}}}, "child": {stable: "st", tags: "x=1"}}}
	sink := tableSet{tables: map[string]tableInfo{"st": {}, "child": {stable: "st"}}}
	var c comparison
	c.explainTables("d", [2]tableSet{source, sink}, [2]string{"ab"})
	if len(c.findings) != 1 || !strings.Contains(c.findings[0].description, "ALTER TABLE d.st RENAME TAG x x_2") {
		t.Errorf("got %+v, want one finding that renames the tag", c.findings)
	}
}
