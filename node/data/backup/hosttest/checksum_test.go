package hosttest

import (
	"encoding/json"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// methodChecksum is the call between hosts for a page of a checksum.
const methodChecksum = "query.summary"

// FuzzChecksum checks that a page has no more rows than its vgroup, for any start position.
func FuzzChecksum(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 200
	_, e := newService(f, 3)
	f.Add([]byte(`{"Database":"d","Span":{"To":9000000000000},"From":{"Group":3,"Cursor":{"Table":1,"Begun":true}}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		_, _ = e.Handlers()[methodChecksum](t.Context(), id.UUID{}, 2, body)
		var r backup.ChecksumRequest
		if json.Unmarshal(body, &r) != nil {
			return
		}
		if page, err := e.Checksum(t.Context(), access.Session{User: "root"}, r); err == nil && page.Rows > 3 {
			t.Errorf("got %+v, want 3 rows at most", page)
		}
	})
}
