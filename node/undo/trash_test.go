package undo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/node/backup"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/node/status"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// Grants that outlived a dropped table would apply to the next table of that name.
func TestDropRemovesGrantsFirst(t *testing.T) {
	l := newGateway(t)
	l.mustRun(t, "GRANT READ ON d.tank TO joe")
	l.execErr = errors.New("no mnode")
	if _, err := l.run("DROP TABLE tank"); err == nil {
		t.Error("DROP succeeded without the mnode")
	}
	l.script(t, "SELECT COUNT(*) FROM tank => 2")
}

func TestRetriedUndropRestoresGrants(t *testing.T) {
	l := newGateway(t)
	l.mustRun(t, "GRANT READ ON d.tank TO joe; DROP TABLE tank; UNDROP TABLE tank")
	l.wantGrants(t, "d.tank")
}

func TestUndropAs(t *testing.T) {
	l := newHost(t)
	l.script(t, `
		DELETE FROM tank WHERE ts < NOW - 1h => 1
		CREATE TABLE empty (ts TIMESTAMP, v INT) => 0
		DROP TABLE tank, t, empty => 0
		INSERT INTO t USING st TAGS ('new', 9) VALUES (NOW, 7) => 1
		ALTER STABLE st ADD COLUMN extra INT => 0
		ALTER STABLE st DROP TAG line => 0
		UNDROP TABLE t AS t => 0x0603
		UNDROP TABLE t AS w => 0x0603
		UNDROP TABLE t AS st => 0x0603
		UNDROP TABLE d.t AS other.t2 => 0x0118
		UNDROP TABLE t ID 5 AS t2 => 0x2603
		UNDROP TABLE d.t AS d.t2 => 2
		SELECT tbname, site, v FROM st WHERE site <> 'mill' AND extra IS NULL ORDER BY v => t2 quay 3, t2 quay 4, t new 7
		UNDROP TABLE tank AS tank2 => 1
		SELECT v, note FROM tank2 => 2 b
		UNDROP TABLE empty AS empty2 => 0
		SELECT COUNT(*) FROM empty2 => 0
		UNDROP TABLE tank => 0
		SELECT v, note FROM tank => 2 b`)
}

// dropLarge drops a table "large" whose rows fill three batches.
func dropLarge(t *testing.T, l *testHost) {
	var values strings.Builder
	for i := range 2*scan.BatchRows + 1 {
		fmt.Fprintf(&values, "(%d, %d)", time.Now().Truncate(time.Hour).UnixMilli()+int64(i), i%2)
	}
	l.mustRun(t, "CREATE TABLE large (ts TIMESTAMP, v INT); INSERT INTO large VALUES "+values.String()+"; DROP TABLE large")
}

func TestUndropAsCopiesInBatches(t *testing.T) {
	l := newHost(t)
	dropLarge(t, l)
	l.script(t, `
		UNDROP TABLE large AS back => 8193
		SELECT COUNT(*), SUM(v) FROM back => 8193 4096`)
}

// atPage calls do before the nth page of the trash is read.
func (h *testHost) atPage(n int, do func() error) {
	h.onForward = func(_ context.Context, method string) error {
		if method != rpc.MethodReadTrash {
			return nil
		}
		if n--; n != 0 {
			return nil
		}
		return do()
	}
}

func TestUndropAsStopsIfTheCopyIsDropped(t *testing.T) {
	l := newGateway(t)
	dropLarge(t, l)
	var written bool
	l.onForward = func(_ context.Context, method string) error {
		written = written || method == backup.MethodRestore
		if written && method == route.MethodSuperTable {
			l.onForward = nil
			l.mustRun(t, "DROP TABLE back")
		}
		return nil
	}
	l.script(t, "UNDROP TABLE large AS back => 0x03D3 not exist")
}

func TestInterruptedUndropAsWarns(t *testing.T) {
	for want, interrupt := range map[string]func(*testHost){
		"not in the trash": func(g *testHost) { g.mustRun(t, "PURGE TABLE large") },
		"nearly full": func(g *testHost) {
			g.overview.Dnodes = make([]status.DnodeRow, 1)
			g.overview.Dnodes[0].ID, g.overview.Dnodes[0].Findings = 1, []alarm.Finding{{Code: alarm.DiskNearlyFull}}
			g.overview.Groups = []status.GroupRow{{Database: "d", Members: []status.MemberRow{{Dnode: 1, Role: consensus.RoleMaster}}}}
		},
	} {
		l := newHost(t)
		dropLarge(t, l)
		l.atPage(2, func() error {
			interrupt(l)
			return nil
		})
		_, err := l.run("UNDROP TABLE large AS back")
		if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.Contains(got, "repeat the UNDROP") {
			t.Errorf("got %s, want %q and a warning about the copy", got, want)
		}
	}
}

func TestUndropAsAtCatalogLimit(t *testing.T) {
	l := newGateway(t)
	l.onForward = func(_ context.Context, method string) error {
		if method == backup.MethodRestore {
			return fault.ErrCatalogFull
		}
		return nil
	}
	l.script(t, `
		DROP TABLE tank => 0
		UNDROP TABLE tank AS back => 0x03B1`)
}

func TestUndropStableRefusesManyNamesInUse(t *testing.T) {
	l := newGateway(t)
	children := func(stable string) string {
		var text strings.Builder
		for i := range 5 * maxDisplaced {
			fmt.Fprintf(&text, " c%d USING %s TAGS (1)", i, stable)
		}
		return fmt.Sprintf("CREATE STABLE %s (ts TIMESTAMP, v INT) TAGS (n INT); CREATE TABLE%s", stable, text.String())
	}
	l.mustRun(t, children("first")+"; DROP STABLE first; "+children("second"))
	l.script(t, `
		UNDROP STABLE first => 0x0603
		DROP STABLE second => 0
		UNDROP STABLE first => 0
		UNDROP STABLE first => 0x2603`)
}

func FuzzTrashMessages(f *testing.F) {
	f.Add([]byte(`{"Table":"t","Dropped":1,"From":{"Table":2,"Time":3},"Frame":{"Kind":3,"Payload":"AAAA"}}`))
	f.Fuzz(func(_ *testing.T, body []byte) {
		methodReadTrash.DecodeRequest(body)
		var page trashPage
		if json.Unmarshal(body, &page) == nil {
			page.Frame.Tables()
		}
	})
}
