package node

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

func TestRestoreStopsAtANearlyFullDisk(t *testing.T) {
	for _, code := range []alarm.Code{alarm.DiskNearlyFull, alarm.DiskFull} {
		o := status.Overview{
			Dnodes: []status.DnodeRow{{ID: 1}, {ID: 2, Findings: []alarm.Finding{{Code: code}}}},
			Groups: []status.GroupRow{
				{Database: "both", Members: []status.MemberRow{{Dnode: 1, Role: consensus.RoleMaster}, {Dnode: 2, Role: consensus.RoleSlave}}},
				{Database: "first", Members: []status.MemberRow{{Dnode: 1, Role: consensus.RoleMaster}}},
				{Database: "behind", Members: []status.MemberRow{{Dnode: 1, Role: consensus.RoleMaster}, {Dnode: 2}}},
			},
		}
		_, err := backupService{overview: func() status.Overview { return o }}.Restore(t.Context(), access.Session{}, backup.RestoreRequest{Database: "both"})
		f := api.Describe(err)
		if !strings.Contains(f.Text, "dnode 2 is nearly full") || (&client.Error{Code: int(f.Code)}).Temporary() {
			t.Errorf("%s: got %+v, want a final refusal that names dnode 2", code, f)
		}
		for _, database := range []string{"first", "behind"} {
			if d := o.ShortOfSpace(database); d != 0 {
				t.Errorf("%s: dnode %d stops the restore of %s", code, d, database)
			}
		}
	}
}
