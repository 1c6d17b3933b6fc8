package pipe

import (
	"strings"
	"testing"
)

// Rows that a site has deleted stay at the hub, and must not make up for rows that the hub lacks.
func TestHubIsEqualOnlyAfterAResync(t *testing.T) {
	stream := func(status, diff string) []databaseStreams {
		return []databaseStreams{{pipe: pipe{name: "hub", source: &cluster{}}, streams: []record{{"status": status, "diff": diff}}}}
	}
	table := func(rows int, fields ...field) map[string]tableInfo {
		return map[string]tableInfo{"t": {rows: rows, fields: fields}}
	}
	v, idle := field{name: "v", kind: "INT"}, stream(running, "0")
	resync := remedy{statement: "REPAIR PIPE " + quoted("hub"), safe: true, resync: true}
	for _, tc := range []struct {
		name    string
		hub     map[string]tableInfo
		streams []databaseStreams
		done    []remedy
		want    Verdict
		fix     remedy
	}{
		{"as many rows", table(2, v), idle, nil, Undecided, resync},
		{"more rows", table(3, v), idle, nil, Undecided, resync},
		{"as many rows, resynced", table(2, v), idle, []remedy{resync}, Equal, remedy{}},
		{"more rows and columns, resynced", table(3, v, field{name: "old"}), idle, []remedy{resync}, Equal, remedy{}},
		{"as many rows, paused", table(2, v), stream(paused, "1"), []remedy{resync}, Undecided, remedy{}},
		{"fewer rows", table(1, v), idle, nil, Differs, resync},
		{"fewer rows, resynced", table(1, v), idle, []remedy{resync}, Differs, remedy{}},
		{"fewer rows, in transit", table(1, v), stream(running, "1"), nil, Undecided, resync},
		{"another type", table(2, field{name: "v", kind: "BOOL"}), idle, nil, Differs, resync},
		{"no table", nil, idle, nil, Differs, resync},
	} {
		c := comparison{done: tc.done}
		c.compareWithHub(tc.streams[0], table(2, v), tc.hub, streamSamples{before: tc.streams, after: tc.streams})
		if got := c.findings[len(c.findings)-1]; got.verdict != tc.want || got.remedy != tc.fix {
			t.Errorf("%s: got %+v, want %v and %+v", tc.name, got, tc.want, tc.fix)
		}
	}
}

func TestStartDoesNotChangeTheSiteOfAPipe(t *testing.T) {
	mirror, ship7 := pipe{source: &cluster{}}, pipe{source: &cluster{}, suffix: "_ship7", noRemovals: true}
	for _, opts := range []StartOptions{{}, {Site: "ship7"}} {
		if err := opts.checkSite(ship7); err != nil {
			t.Errorf("%+v: %v", opts, err)
		}
	}
	for want, err := range map[string]error{
		"not as the site ship7": StartOptions{Site: "ship7"}.checkSite(mirror),
		"not as the site ship8": StartOptions{Site: "ship8"}.checkSite(ship7),
		"instead of --all":      StartOptions{All: true}.checkSite(ship7),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
