package pipes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func TestIncomingDatabases(t *testing.T) {
	const day = 24 * time.Hour
	site := meta.Database{SourceInterval: time.Minute}
	stored := func(ago time.Duration) report {
		return report{Incoming: []incomingCheckpoint{{Database: "d", At: noon.Add(-ago)}}}
	}
	request := func(g id.Group, ago time.Duration, lag *time.Duration) report {
		c := contact{Stream: op.StreamID{Group: g}, Database: "d", At: noon.Add(-ago), Lag: lag, Bytes: 10}
		c.Cluster, c.Vgroups, c.First = 7, 1, noon.Add(-day)
		return report{Contacts: []contact{c}}
	}
	refused := func(ago time.Duration, rows bool, f replication.Failure) report {
		return report{Refusals: []Refusal{{Database: "d", At: noon.Add(-ago), Rows: rows, Failure: f}}}
	}
	other, login, conflict := replication.Failure{}, replication.Failure{Login: true}, replication.Failure{Table: "t"}
	resynced := report{Contacts: []contact{{Database: "d", At: noon, Resynced: noon}}}
	reported := func(ago time.Duration, codes ...string) report {
		r := request(2, ago, nil)
		r.Contacts[0].Health = checkedHealth(&replication.Health{Alarms: codes}, noon.Add(-ago))
		return r
	}
	accepted := func(ago time.Duration) report {
		return report{Contacts: []contact{{Database: "d", At: noon.Add(-ago), Accepted: noon.Add(-ago)}}}
	}
	ofTwo := func(g id.Group, ago time.Duration, lag *time.Duration) report {
		r := request(g, ago, lag)
		r.Contacts[0].Vgroups = 2
		return r
	}
	second := func(ago time.Duration, lag *time.Duration) report {
		r := request(2, ago, lag)
		r.Contacts[0].Cluster, r.Contacts[0].Stream.Source = 8, 8
		return r
	}
	storedOf := func(g id.Group, ago time.Duration) report {
		r := stored(ago)
		r.Incoming[0].Stream.Group = g
		return r
	}
	none, hour := new(time.Duration(0)), new(time.Hour)
	for _, c := range []struct {
		name     string
		db       meta.Database
		reports  []report
		previous time.Duration // age of the last contact in the previous result
		want     string
	}{
		{"idle between two contacts", site, []report{request(2, 30*time.Minute, none)}, 0, "connected, 10 bytes, lag 1800"},
		{"a missed contact", site, []report{request(2, 45*time.Minute, none)}, 0, "late, 10 bytes, lag 2700"},
		{"silent, after a restart of the hub", site, []report{stored(2 * time.Hour)}, 0, "silent, 0 bytes"},
		{"silent, during an election", site, nil, 2 * time.Hour, "silent, 0 bytes"},
		{"no record, soon after a restart", site, nil, 0, "late, 0 bytes"},
		{"a ship within its limit", meta.Database{SourceInterval: time.Minute, MaxSilence: 7 * day}, []report{stored(6 * day)}, 0, "late, 0 bytes"},
		{"a ship beyond its limit", meta.Database{SourceInterval: time.Minute, MaxSilence: 7 * day}, []report{stored(8 * day)}, 0, "silent, 0 bytes"},
		{"a short MAX_SILENCE", meta.Database{SourceInterval: time.Minute, MaxSilence: time.Minute}, []report{stored(20 * time.Minute)}, 0, "connected, 0 bytes"},
		{"retired", meta.Database{SourceInterval: time.Minute, NoReplicate: true}, []report{stored(day)}, 0, ""},
		{"a dropped pipe without an interval", meta.Database{}, []report{stored(day)}, 0, "late, 0 bytes"},
		{"an idle site without an interval, after a restart", meta.Database{SourceIsSite: true}, []report{stored(11 * time.Minute)}, 0, "late, 0 bytes"},
		{"a lost site without an interval", meta.Database{SourceIsSite: true}, []report{stored(2 * time.Hour)}, 0, "silent, 0 bytes"},
		{"a full batch on a thin link", meta.Database{SourceInterval: time.Second}, []report{stored(17 * time.Minute)}, 0, "late, 0 bytes"},
		{"only rows are refused", site, []report{refused(time.Minute, true, other), request(0, 0, nil)}, 0, "refused, 10 bytes"},
		{"refused, then accepted by the other host", site, []report{refused(time.Minute, true, other), accepted(time.Second)}, 0, "connected, 0 bytes"},
		{"refused again", site, []report{refused(time.Minute, true, other), accepted(5 * time.Minute)}, 0, "refused, 0 bytes"},
		{"refused rows were skipped", site, []report{refused(day, true, other), request(0, 0, nil)}, 0, "connected, 10 bytes"},
		{"refused at its first contact", meta.Database{}, []report{refused(0, false, other)}, 0, "refused, 0 bytes"},
		{"a second source is refused", site, []report{refused(time.Minute, false, other), second(0, nil)}, 0, "refused, 10 bytes"},
		{"a corrected password", site, []report{refused(time.Minute, false, login), request(2, 0, nil)}, 0, "connected, 10 bytes"},
		{"a suspended table", site, []report{refused(time.Minute, true, conflict), accepted(0)}, 0, "refused, 0 bytes"},
		{"a resolved conflict", site, []report{refused(time.Minute, true, conflict), resynced}, 0, "connected, 0 bytes"},
		{"the other host has a newer report", site, []report{reported(0), reported(time.Minute, "HOST_DOWN")}, 0, "connected, 20 bytes, ok"},
		{"a silent site keeps its report", site, []report{reported(day, "HOST_DOWN")}, 0, "silent, 10 bytes, critical"},
		{"replaced by a site without health", site, []report{reported(day), second(0, nil)}, 0, "connected, 20 bytes"},
		{"no pipe", meta.Database{}, nil, 0, ""},
		{"one vgroup has a backlog", site, []report{ofTwo(2, 0, none), ofTwo(3, time.Minute, hour)}, 0, "connected, 20 bytes, lag 3660"},
		{"one vgroup resyncs", site, []report{ofTwo(2, 0, none), ofTwo(3, time.Minute, nil)}, 0, "connected, 20 bytes"},
		{"a vgroup from before a split", site, []report{request(4, 0, none), request(2, day, hour)}, 0, "connected, 20 bytes, lag 0"},
		{"both vgroups call", site, []report{ofTwo(2, 0, none), ofTwo(3, time.Minute, none)}, 0, "connected, 20 bytes, lag 60"},
		{"one vgroup has missed a contact", site, []report{ofTwo(2, 0, none), ofTwo(3, 45*time.Minute, none)}, 0, "late, 20 bytes, lag 2700"},
		{"one vgroup is silent", site, []report{ofTwo(2, 0, none), ofTwo(3, 2*time.Hour, none)}, 0, "silent, 20 bytes, lag 7200"},
		{"one vgroup is silent, after a restart of the hub", site, []report{ofTwo(2, 0, none), storedOf(3, 2*time.Hour)}, 0, "silent, 10 bytes"},
		{"one vgroup is idle, after a restart of the hub", site, []report{ofTwo(2, 0, none), storedOf(3, time.Minute)}, 0, "connected, 10 bytes"},
		{"one vgroup is silent, before the first handshake", meta.Database{SourceInterval: time.Minute, SourceVgroups: 2}, []report{storedOf(2, 0), storedOf(3, 2*time.Hour)}, 0, "silent, 0 bytes"},
		{"one vgroup has never called", site, []report{ofTwo(2, 0, none)}, 0, "silent, 10 bytes"},
		{"both successors of a split call", site, []report{ofTwo(4, 0, none), ofTwo(5, 0, none), ofTwo(2, day, none), storedOf(2, day)}, 0, "connected, 30 bytes, lag 0"},
		{"a second source has a backlog", site, []report{request(2, 0, none), second(time.Minute, hour)}, 0, "connected, 20 bytes, lag 3660"},
		{"a replaced source", site, []report{request(2, 0, none), second(day, hour)}, 0, "connected, 20 bytes, lag 0"},
		{"the backlog went to the other host", site, []report{request(2, time.Minute, hour), request(2, 0, none)}, 0, "connected, 20 bytes, lag 0"},
	} {
		c.db.Name = "d"
		s := newClusterStatus(&meta.View{Databases: []meta.Database{c.db}}, c.reports)
		s.started = noon.Add(-time.Minute)
		if c.previous > 0 {
			s.previous = []client.IncomingDatabase{{Database: "d", LastContact: noon.Add(-c.previous)}}
		}
		got := ""
		for _, x := range s.incoming(noon) {
			got += fmt.Sprintf("%s, %d bytes", x.State, x.Bytes)
			if x.Health.Level != "" {
				got += ", " + x.Health.Level
			}
			if x.LagSeconds != nil {
				got += fmt.Sprint(", lag ", *x.LagSeconds)
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestWorstSiteComesFirst(t *testing.T) {
	var view meta.View
	var r report
	add := func(name string, ago, lag time.Duration, codes ...string) {
		view.Databases = append(view.Databases, meta.Database{Name: name, SourceInterval: time.Minute})
		at := noon.Add(-ago)
		r.Contacts = append(r.Contacts, contact{Database: name, At: at, Lag: &lag, Health: checkedHealth(&replication.Health{Alarms: codes}, at)})
	}
	add("ok", 0, 0)
	add("backlog", 0, 5*time.Hour)
	add("late", 45*time.Minute, 0)
	add("warning", 0, 0, "ASYNC")
	add("silent", 2*time.Hour, 0)
	add("critical", 0, 0, "ASYNC", "HOST_DOWN")
	s := newClusterStatus(&view, []report{r})
	sites := s.incoming(noon)
	var got []string
	for _, x := range sites {
		got = append(got, x.Database)
	}
	for _, f := range s.healthFindings(sites) {
		got = append(got, string(f.Code))
	}
	if want := "[critical silent warning late backlog ok SITE_CRITICAL SITE_WARNING SITE_WARNING]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestHubKeepsOneHealthForEachSite(t *testing.T) {
	view := &meta.View{Databases: []meta.Database{
		{Name: "history", SourceInterval: time.Minute, Created: noon.Add(-time.Hour)},
		{Name: "plant", SourceInterval: time.Minute, Created: noon.Add(-2 * time.Hour)},
	}}
	sent := func(database, account string, cluster id.Cluster, minutesAgo time.Duration, codes ...string) contact {
		at := noon.Add(-minutesAgo * time.Minute)
		health := checkedHealth(&replication.Health{Alarms: codes}, at)
		return contact{Database: database, Account: account, Stream: op.StreamID{Source: cluster}, At: at, Health: health}
	}

	for _, c := range []struct {
		name     string
		contacts []contact
		want     string
	}{
		{"one fault", []contact{sent("history", "ship7", 7, 0, "FAULTY"), sent("plant", "ship7", 7, 1, "FAULTY")},
			"[history critical plant critical database plant (FAULTY)]"},
		{"reported by the newer database only", []contact{sent("history", "ship7", 7, 0, "FAULTY"), sent("plant", "ship7", 7, 20)},
			"[history critical plant critical database plant (FAULTY)]"},
		{"repaired while a database is idle", []contact{sent("history", "ship7", 7, 20, "FAULTY"), sent("plant", "ship7", 7, 0)},
			"[history ok plant ok]"},
		{"another account claims the cluster", []contact{sent("history", "ship7", 7, 20, "FAULTY"), sent("plant", "thief", 7, 0)},
			"[history critical plant ok database history (FAULTY)]"},
		{"two clusters share an account", []contact{sent("history", "fleet", 7, 20, "FAULTY"), sent("plant", "fleet", 8, 0)},
			"[history critical plant ok database history (FAULTY)]"},
		{"two sites share a database", []contact{sent("plant", "ship7", 7, 20, "FAULTY"), sent("plant", "ship8", 8, 0, "ASYNC")},
			"[plant critical history  database plant (FAULTY) database plant (ASYNC)]"},
		{"a contact without an account", []contact{sent("history", "", 7, 20, "FAULTY"), sent("plant", "", 7, 0)},
			"[history critical plant ok database history (FAULTY)]"},
	} {
		describe := func(s clusterStatus) string {
			var got []string
			rows := s.incoming(noon)
			for _, row := range rows {
				got = append(got, row.Database, row.Health.Level)
			}
			for _, f := range s.healthFindings(rows) {
				got = append(got, f.Object)
			}
			return fmt.Sprint(got)
		}
		s := newClusterStatus(view, []report{{Contacts: c.contacts}})
		s.started = noon
		if got := describe(s); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}

		if c.contacts[0].Database != c.contacts[1].Database {
			s.previous, s.reports = s.incoming(noon), nil
			if got := describe(s); got != c.want {
				t.Errorf("%s, after the receiving host has failed: got %s, want %s", c.name, got, c.want)
			}
		}
	}
}

func TestSiteReportsNoEffectBeforeItsCause(t *testing.T) {
	for age, want := range map[time.Duration]string{0: "[]", time.Minute: "[ASYNC]"} {
		async := alarm.Alarm{Finding: alarm.Finding{Code: alarm.Async}, Level: alarm.Warning, Since: time.Now().Add(-age)}
		if got := fmt.Sprint(healthFor(meta.Pipe{NoRemovals: true}, []alarm.Alarm{async}).Alarms); got != want {
			t.Errorf("ASYNC for %v: got %s, want %s", age, got, want)
		}
	}
}

func TestHealthOfASiteIsNotTrusted(t *testing.T) {
	codes := slices.Repeat([]string{"<script>", "\x1b[2J", "DISK_FULL"}, 1000)
	for _, version := range []string{"1\n", `"} 1`, strings.Repeat("1", 41)} {
		h := checkedHealth(&replication.Health{Version: version, Alarms: append(codes, "FAULTY")}, noon)
		if got, want := fmt.Sprint(h.Version, h.Alarms, h.Level), "unknown[DISK_FULL UNKNOWN]critical"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestSiteOmitsTheOutageThatHasJustEnded(t *testing.T) {
	raised := func(code alarm.Code, object string) alarm.Alarm {
		return alarm.Alarm{Finding: alarm.Finding{Code: code, Object: object}, Level: code.Level()}
	}
	h := healthFor(meta.Pipe{Name: "hub", NoRemovals: true}, []alarm.Alarm{
		raised(alarm.PipeStopped, "pipe hub"), raised(alarm.PipeInterrupted, "pipe b"), raised(alarm.PipeInterrupted, "pipe c"), raised(alarm.SyncRecover, "dnode 2"),
	})
	if got := fmt.Sprint(h.Alarms); got != "[PIPE_INTERRUPTED]" {
		t.Errorf("got %s, want only the code of the other pipes", got)
	}
}

func TestRefusalDoesNotAffectAnotherSite(t *testing.T) {
	view := &meta.View{
		Databases: []meta.Database{{Name: "a", SourceIsSite: true}, {Name: "b", SourceIsSite: true}, {Name: "local"}, {Name: "restored", SourceIsSite: true}},
		Users: []meta.User{
			{Name: "a", Enabled: true, Grants: []meta.Grant{{Database: "a", Upload: true}}},
			{Name: "b", Enabled: true, Grants: []meta.Grant{{Database: "b", Upload: true}}},
		},
	}
	for _, c := range []struct{ user, database, want string }{
		{"a", "a", "[a]"}, {"a", "", "[a]"}, {"a", "b", "[a]"}, {"a", "missing", "[a]"}, {"stranger", "", "[restored]"},
	} {
		if got := fmt.Sprint(Refusal{Database: c.database}.affected(view, c.user)); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
