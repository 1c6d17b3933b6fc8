package pipe

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/replication"
)

func TestUploadAdmitsOnlyItsDatabaseWithoutRemovals(t *testing.T) {
	s := newSink()
	s.view.Users = []meta.User{
		{Name: "ship7", Grants: []meta.Grant{{Database: "d", Upload: true}}},
		{Name: "ship8", Grants: []meta.Grant{{Database: "other", Upload: true}}},
		{Name: "writer", Grants: []meta.Grant{{Database: "d", Read: true, Write: true}}},
	}
	h := &handler{rights: access.New(s, nil, time.Minute, discardLog), host: s, log: discardLog}
	for _, c := range []struct {
		user       string
		noRemovals bool
		want       string
	}{
		{"ship7", true, "group 2 has no master"},       // it was admitted
		{"ship7", false, "tnode pipe start --as-site"}, // GRANT REPLICATE would let the site delete at the hub
		{"ship8", true, "has no UPLOAD on d"},
		{"writer", true, "has no UPLOAD on d"},
	} {
		body := fmt.Appendf(nil, `{"Database":"d","Options":{"Precision":"ms"},"Group":2,"Stream":{"Source":1,"Sink":2},"NoRemovals":%t}`, c.noRemovals)
		for name, run := range map[string]method{"handshake": h.handshake, "deliver": h.deliver} {
			if _, err := run(t.Context(), access.Session{User: c.user, Pipe: true}, body, 0); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s of %+v: got %v", name, c, err)
			}
		}
	}
}

func TestDatabaseHasOneSource(t *testing.T) {
	type request = replication.HandshakeRequest
	restored := meta.RestoreMark{RestoreID: 1} // and then accepted with REPLICATE 1
	for name, c := range map[string]struct {
		request
		admitted bool
	}{
		"the same site":         {request{Cluster: 7, NoRemovals: true}, true},
		"another site":          {request{Cluster: 8, NoRemovals: true}, false},
		"a replacement":         {request{Cluster: 8, NoRemovals: true, Merge: true}, true},
		"a standby of the site": {request{Cluster: 8, NoRemovals: true, Sources: []id.Cluster{7}}, true},
		"another restored site": {request{Cluster: 8, NoRemovals: true, Mark: restored}, false},
		"a restored mirror":     {request{Cluster: 8, Mark: restored}, true},
	} {
		s := newSink()
		s.view.Cluster.ID, s.view.Databases[0].Sources = 2, []id.Cluster{7}
		c.Database, c.Stream.Source = "d", c.Cluster
		err := (&handler{rights: s, host: s}).admitSource(t.Context(), access.Session{}, c.request, replication.HandshakeResponse{})
		if c.admitted && err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if !c.admitted && !strings.Contains(fmt.Sprint(err), "already has another source") {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
}
