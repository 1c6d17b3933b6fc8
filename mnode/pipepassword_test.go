package mnode

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

func TestPipePasswordIsEncrypted(t *testing.T) {
	c := newPiped(t, t0)
	c.Cluster.Secret = peer.Secret{1}
	alter := func(password string) Command {
		return c.Cluster.encryptPassword(AlterPipe{"ab", PipeChange{Password: password}})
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
	c.do(alter("first password"))
	want("first password")

	concurrent, late := alter("second password"), alter("third password")
	c.do(ChangeSecret{peer.Secret{2}})
	want("first password")
	c.do(concurrent, EndSecret{1})
	want("second password")
	c.refuses(late, "retry the statement")

	c.do(ChangeSecret{peer.Secret{3}}, EndSecret{2})
	recovery, err := c.Survive(uuidA)
	if err != nil {
		t.Fatal(err)
	}
	c.do(recovery)
	want("second password")
}
