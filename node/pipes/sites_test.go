package pipes

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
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
	refused := func(first, last time.Duration) report {
		return report{Contacts: []contact{{Database: "d", At: noon, FirstRefused: noon.Add(-first), LastRefused: noon.Add(-last)}}}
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
		{"refused for a day", site, []report{refused(day, time.Minute)}, 0, "silent, 0 bytes"},
		{"refused, then accepted by the other host", site, []report{refused(day, time.Minute), accepted(time.Second)}, 0, "connected, 0 bytes"},
		{"refused again", site, []report{refused(day, time.Minute), accepted(5 * time.Minute)}, 0, "late, 0 bytes"},
		{"refused rows were skipped", site, []report{refused(2*day, day)}, 0, "connected, 0 bytes"},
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
			if x.LagSeconds != nil {
				got += fmt.Sprint(", lag ", *x.LagSeconds)
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
