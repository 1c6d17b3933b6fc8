package query

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/backup"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/status"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// trashGateway is a host without replicas. It loses the first response to every call, as in a
// failover, and records the commands for the mnode.
type trashGateway struct {
	*testHost
	commands  []command.Command
	execErr   error
	onForward func(method string)
	overview  status.Overview
}

func (*trashGateway) Vnode(id.Group) (*vnode.Vnode, bool) { return nil, false }

func (g *trashGateway) Overview() status.Overview { return g.overview }

func (g *trashGateway) Exec(_ context.Context, c command.Command) error {
	g.commands = append(g.commands, c)
	return g.execErr
}

func (g *trashGateway) Forward(ctx context.Context, to id.Group, method string, body []byte) ([]byte, error) {
	if g.onForward != nil {
		g.onForward(method)
	}
	handle := g.engine.Handlers()[method]
	_, _ = handle(ctx, id.UUID{}, to, body)
	return outcome.Decode(to, outcome.Encode(handle(ctx, id.UUID{}, to, body)))
}

// withTrash returns a gateway to the tables of newSampleLeader, and a host that runs statements
// through it.
func withTrash(t *testing.T) (*trashGateway, *testHost) {
	g := &trashGateway{testHost: newSampleLeader(t)}
	g.view.Level = level.Newest
	return g, &testHost{engine: newEngine(Config{Boot: 9, Zone: time.UTC, DropGrace: time.Hour}, g, slog.New(slog.DiscardHandler))}
}

// Grants that outlived a dropped table would apply to the next table of that name.
func TestDropRemovesGrantsFirst(t *testing.T) {
	g, l := withTrash(t)
	g.view.Users = append(g.view.Users, meta.User{Name: "sue", Grants: []meta.Grant{{Database: "d", Table: "tank", Read: true}}})
	g.execErr = errors.New("no mnode")
	if _, err := l.run("DROP TABLE tank"); err == nil {
		t.Error("DROP succeeded without the mnode")
	}
	l.script(t, "SELECT COUNT(*) FROM tank => 2")
}

func TestRetriedUndropRestoresGrants(t *testing.T) {
	g, l := withTrash(t)
	l.mustRun(t, "DROP TABLE tank")
	dropped := g.groups[route.ShardOf("tank", g.view.Databases[0].Groups)].v.Trashed()[0].Grace
	g.view.SavedGrants = []meta.SavedGrant{{User: "sue", Grant: meta.Grant{Database: "d", Table: "tank"}, Grace: meta.Grace(dropped)}}
	l.mustRun(t, "UNDROP TABLE tank")
	if len(g.commands) != 1 || g.commands[0].(command.ReleaseGrants).Dropped != dropped.Dropped {
		t.Errorf("got the commands %+v, want ReleaseGrants for drop %d", g.commands, dropped.Dropped)
	}
}

func TestUndropAs(t *testing.T) {
	_, l := withTrash(t)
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
	_, l := withTrash(t)
	dropLarge(t, l)
	l.script(t, `
		UNDROP TABLE large AS back => 8193
		SELECT COUNT(*), SUM(v) FROM back => 8193 4096`)
}

func TestInterruptedUndropAsWarns(t *testing.T) {
	for want, interrupt := range map[string]func(*trashGateway){
		"not in the trash": func(g *trashGateway) { g.mustRun(t, "PURGE TABLE large") },
		"not exist":        func(g *trashGateway) { g.mustRun(t, "DROP TABLE back") },
		"nearly full": func(g *trashGateway) {
			g.overview.Dnodes = make([]status.DnodeRow, 1)
			g.overview.Dnodes[0].ID, g.overview.Dnodes[0].Findings = 1, []alarm.Finding{{Code: alarm.DiskNearlyFull}}
			g.overview.Groups = []status.GroupRow{{Database: "d", Members: []status.MemberRow{{Dnode: 1, Role: consensus.RoleMaster}}}}
		},
	} {
		g, l := withTrash(t)
		dropLarge(t, l)
		checks := 0
		g.onForward = func(method string) {
			if method != route.MethodSuperTable {
				return
			}
			if checks++; checks == 2 { // after the first batch
				interrupt(g)
			}
		}
		_, err := l.run("UNDROP TABLE large AS back")
		if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.Contains(got, "repeat the UNDROP") {
			t.Errorf("got %s, want %q and a warning about the copy", got, want)
		}
	}
}

// fullGateway refuses to restore tables, like a host at its catalog limit.
type fullGateway struct{ *trashGateway }

func (g fullGateway) Forward(ctx context.Context, to id.Group, method string, body []byte) ([]byte, error) {
	if method == backup.MethodRestore {
		return outcome.Decode(to, outcome.Encode(nil, fault.ErrCatalogFull))
	}
	return g.trashGateway.Forward(ctx, to, method, body)
}

func TestUndropAsAtCatalogLimit(t *testing.T) {
	g, l := withTrash(t)
	l.engine = withCluster(l.engine, fullGateway{g})
	l.script(t, `
		DROP TABLE tank => 0
		UNDROP TABLE tank AS back => 0x03B1`)
}

// The log's time advances by a clock jump once the jump is confirmed, so the grace period of a
// shortened KEEP must include an unconfirmed jump.
func TestKeepGraceIncludesClockJump(t *testing.T) {
	const grace, jump = 20 * time.Minute, 31 * time.Minute
	e := &Engine{config: Config{DropGrace: grace, GraceClock: func() (time.Duration, hlc.Timestamp) { return jump, hlc.At(time.Now()) }}}
	parsed, err := sql.Parse("ALTER DATABASE d KEEP 5")
	if err != nil {
		t.Fatal(err)
	}
	change, err := opForDefinition(plan.DefinitionRequest{Grace: e.Grace()}, parsed)
	if set, _ := change.(op.SetKeep); err != nil || set.Grace != grace+jump {
		t.Errorf("got %+v, %v, want a grace period of %v", change, err, grace+jump)
	}
}

func TestUndropStableRefusesManyNamesInUse(t *testing.T) {
	_, l := withTrash(t)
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

func FuzzTrashMessages(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Table":"t","Dropped":1,"From":{"Table":2,"Time":3},"Frame":{"Kind":3,"Payload":"AAAA"}}`))
	f.Fuzz(func(_ *testing.T, body []byte) {
		methodReadTrash.DecodeRequest(body)
		var page trashPage
		if json.Unmarshal(body, &page) == nil {
			page.Frame.Tables()
		}
	})
}
