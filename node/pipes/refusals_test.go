package pipes

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func TestWhatEndsARefusal(t *testing.T) {
	stream, later := op.StreamID{Source: 7, Group: 2}, noon.Add(1)
	login := Refusal{Failure: replication.Failure{Login: true}}
	conflict := Refusal{Failure: replication.Failure{Table: "t"}, Rows: true}
	for _, c := range []struct {
		name    string
		refusal Refusal
		contact contact
		ends    bool
	}{
		{"a login, by any stream", login, contact{Database: "d", At: later}, true},
		{"a login, by another database", login, contact{Database: "e", At: later}, false},
		{"a login, at the same time", login, contact{Database: "d", At: noon}, false},
		{"a handshake, by a contact", Refusal{}, contact{Stream: stream, At: later}, true},
		{"a handshake, by another stream", Refusal{}, contact{Database: "d", At: later}, false},
		{"rows, by a heartbeat", Refusal{Rows: true}, contact{Stream: stream, At: later}, false},
		{"rows, by rows", Refusal{Rows: true}, contact{Stream: stream, Accepted: later}, true},
		{"a table, by the rows of others", conflict, contact{Stream: stream, At: later, Accepted: later}, false},
		{"a table, by a resync", conflict, contact{Stream: stream, Resynced: later}, true},
	} {
		r := c.refusal
		r.Database, r.Stream, r.At = "d", stream, noon
		if got := r.endedBy(c.contact); got != c.ends {
			t.Errorf("%s: ends: %t, want %t", c.name, got, c.ends)
		}
	}
}

func TestWhichRefusalsRaiseAnAlarm(t *testing.T) {
	login := Refusal{Failure: replication.Failure{Login: true}}
	lifetime := connectedFor(meta.Database{}) + time.Minute
	for _, c := range []struct {
		name    string
		db      meta.Database
		refusal Refusal
		age     time.Duration
		raises  bool
	}{
		{"an ordinary pipe", meta.Database{}, Refusal{}, 0, false},
		{"a pipe with an interval", meta.Database{SourceInterval: time.Minute}, Refusal{}, 0, true},
		{"a login", meta.Database{}, login, 0, true},
		{"a login of a retired site", meta.Database{NoReplicate: true}, login, 0, false},
		{"a request of a retired site", meta.Database{NoReplicate: true}, Refusal{Site: true}, 0, true},
		{"a site that may still retry", meta.Database{}, Refusal{Site: true}, lifetime, true},
		{"a site that has stopped trying", meta.Database{}, Refusal{Site: true}, lifetime + 1, false},
		{"a site that retries rarely", meta.Database{}, Refusal{Site: true, Interval: time.Hour}, lifetime + 1, true},
	} {
		c.db.Name, c.refusal.Database, c.refusal.At = "d", "d", noon
		s := newClusterStatus(&meta.View{Databases: []meta.Database{c.db}}, []report{{Refusals: []Refusal{c.refusal}}})
		if found := s.refusalFindings(noon.Add(c.age)); (len(found) == 1) != c.raises {
			t.Errorf("%s: got %v, want an alarm: %t", c.name, found, c.raises)
		}
	}
}
