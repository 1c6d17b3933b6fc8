package mnode

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

func TestPipePasswordIsEncrypted(t *testing.T) {
	c := newPipeFixture(t, t0)
	c.Cluster.Secret = peer.Secret{1}
	alter := func(password string) Command {
		return encryptPassword(c.Cluster, AlterPipe{"ab", PipeChange{Password: password}})
	}
	want := func(password string) {
		t.Helper()
		stored, err := json.Marshal(c.View)
		var joined View // as another host receives it
		if err != nil || json.Unmarshal(stored, &joined) != nil || bytes.Contains(stored, []byte(password)) {
			t.Fatalf("got %s, %v; want a View without the password", stored, err)
		}
		if got := joined.SinkOf(joined.Pipes[0]).Password; got != password {
			t.Fatalf("got the password %q, want %q", got, password)
		}
	}
	c.mustApply(alter("first password"))
	want("first password")

	concurrent, late := alter("second password"), alter("third password")
	c.mustApply(ChangeSecret{peer.Secret{2}})
	want("first password")
	c.mustApply(concurrent, EndSecret{1})
	want("second password")
	c.mustReject(late, "retry the statement")

	c.mustApply(ChangeSecret{peer.Secret{3}}, EndSecret{2})
	recovery, err := RecoverCommand(c.View, uuidA)
	if err != nil {
		t.Fatal(err)
	}
	c.mustApply(recovery)
	want("second password")
}
