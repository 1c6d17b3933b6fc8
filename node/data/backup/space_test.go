package backup

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/outcome"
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
		f := outcome.Coded(checkSpace(o, "both"))
		if !strings.Contains(f.Text, "dnode 2 is nearly full") || (&client.Error{Code: int(f.Code)}).Temporary() {
			t.Errorf("%s: got %+v, want a final refusal that names dnode 2", code, f)
		}
		for _, database := range []string{"first", "behind"} {
			if err := checkSpace(o, database); err != nil {
				t.Errorf("%s: the restore of %s stops: %v", code, database, err)
			}
		}
	}
}
