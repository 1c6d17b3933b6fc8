package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// TestEndpointsRevealNoOtherDatabase checks the endpoints of pipes, backup and restore.
func TestEndpointsRevealNoOtherDatabase(t *testing.T) {
	t.Parallel()
	h, root := startSingle(t)
	for _, s := range []string{
		"CREATE DATABASE payroll VGROUPS 1", "CREATE DATABASE plant VGROUPS 1", "CREATE DATABASE gone VGROUPS 1",
		"CREATE USER joe PASS 'something'", "GRANT ALL ON plant.* TO joe",
		"CREATE USER mirror PASS 'something'", "GRANT REPLICATE ON plant.* TO mirror", "GRANT REPLICATE ON gone.* TO mirror", "DROP DATABASE gone",
	} {
		query(t, root, s)
	}
	call := func(user, method, path, body string) string {
		_, answer, err := httpRequest(h, method, path, user, "something", body)
		return fmt.Sprint(answer, err)
	}
	answers := func(user, db string) []string {
		sink := pipes.NewClient(meta.PipeSink{URLs: []string{"http://" + h.HTTP}, User: user, Password: "something"})
		defer sink.Close()
		stream := op.StreamID{Source: 77, Group: 2, Pipe: 1}
		_, handshakeErr := sink.Handshake(t.Context(), replication.HandshakeRequest{Stream: stream, Database: db, Options: meta.DefaultOptions()})
		_, delivered := sink.Deliver(t.Context(), replication.DeliveryRequest{Database: db, Group: 3, Delivery: delta.Delivery{Stream: stream}})
		return []string{
			fmt.Sprint(handshakeErr), fmt.Sprint(delivered),
			call(user, http.MethodPost, "/api/v1/restore/"+db, "x"), call(user, http.MethodPost, "/api/v1/backup/done", db),
		}
	}
	for _, db := range []string{"plant", "payroll", "gone", "never"} {
		for _, got := range answers("joe", db) {
			if !strings.Contains(got, "has no REPLICATE on "+db+".*") {
				t.Errorf("%s without REPLICATE: got %s", db, got)
			}
		}
	}
	if got := fmt.Sprint(answers("mirror", "plant")); strings.Contains(got, "denied") {
		t.Errorf("with REPLICATE: got %s", got)
	}
	if got := answers("mirror", "gone")[0]; !strings.Contains(got, "was dropped") {
		t.Errorf("a database that the account has replicated: got %s", got)
	}
	for want, got := range map[string]string{
		`"plant"`:              call("joe", http.MethodGet, "/api/v1/vnodes", ""),
		"no READ on *.*":       call("joe", http.MethodGet, "/api/v1/backup", ""),
		"database of vgroup 2": call("joe", http.MethodPost, "/api/v1/backup/2", ""),
	} {
		if !strings.Contains(got, want) || strings.Contains(got, "payroll") || strings.Contains(got, "gone") {
			t.Errorf("got %s, want %s and no other database", got, want)
		}
	}
}
