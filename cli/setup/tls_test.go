package setup

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/invite"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// An older backup has no list of names.
func TestRebuildKeepsTheHostsOfAnOldBackup(t *testing.T) {
	d := &draft{text: "firstEp x.plant.test\nfqdn x.plant.test\n"}
	lost := invite.Offer{
		Hosts: map[string]string{"a.plant.test:6030": "", "b.plant.test:6030": ""},
		Files: map[string][]byte{"tlsCAKey": nil},
	}
	if err := keepOldNames(d, lost); err != nil || d.config.TLSNames != "a.plant.test,b.plant.test" {
		t.Errorf("got tlsNames %q and %v, want both old hosts", d.config.TLSNames, err)
	}
}

// A host that joined with a token is not in the configuration of the first one.
func TestNewCACoversAllMembers(t *testing.T) {
	config := conf.Config{FQDN: "a.plant.test", FirstEp: "a.plant.test:6030", DataDir: t.TempDir()}
	view := &meta.View{NextDnode: 3, Dnodes: []meta.Dnode{{ID: 2, EndPoint: "c.plant.test:6030"}}}
	if err := record.SaveView(config.DataDir, view); err != nil {
		t.Fatal(err)
	}
	ca, err := newCA(config)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"a.plant.test": true, "c.plant.test": true, "b.plant.test": false} {
		if _, err := ca.Issue([]string{name}, time.Now()); (err == nil) != want {
			t.Errorf("issue for %s: %v, want success: %t", name, err, want)
		}
	}
}
