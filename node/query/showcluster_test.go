package query

import (
	"context"
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// threeDnodes is dnode 1 of a cluster in which dnode 2 is other, and dnode 3 is offline.
type threeDnodes struct {
	*testHost
	other *Engine
}

func (threeDnodes) Self() id.UUID { return id.UUID{1} }

func (c threeDnodes) Ask(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error) {
	if target != (id.UUID{2}) {
		return nil, errors.New("offline")
	}
	return c.other.Handlers()[method](ctx, c.Self(), g, body)
}

func (threeDnodes) Overview() status.Overview {
	members := []status.MemberRow{{Dnode: 1, Role: consensus.RoleMaster}, {Dnode: 2, Role: consensus.RoleSlave}}
	return status.Overview{Groups: []status.GroupRow{{Group: 2, Database: "d", Members: members}}}
}

func newThreeDnodes(t *testing.T) *testHost {
	l := newSampleLeader(t)
	l.view.Dnodes = []meta.Dnode{{ID: 1, UUID: id.UUID{1}}, {ID: 2, UUID: id.UUID{2}}, {ID: 3, UUID: id.UUID{3}}}
	l.engine.config.Variables = func() []conf.Variable {
		return []conf.Variable{{Name: "fqdn", Value: "b", Scope: "server", Info: "name"}}
	}
	l.engine = withCluster(l.engine, threeDnodes{l, l.engine})
	l.engine.config.Variables = func() []conf.Variable { return []conf.Variable{{Name: "fqdn", Value: "a"}} }
	return l
}

func TestVnodesAndDnodeVariables(t *testing.T) {
	l := newThreeDnodes(t)
	l.script(t, `
		SELECT dnode_id, vgroup_id, db_name, status, restored FROM information_schema.ins_vnodes => 1 2 d leader 1, 2 2 d follower 1
		SELECT dnode_id, value FROM information_schema.ins_dnode_variables => 1 a, 2 b
		SHOW DNODE 2 VARIABLES => 2 fqdn b server name
		SHOW DNODE 3 VARIABLES => 0x0118
		SHOW DNODE 4 VARIABLES => 0x0118`)
	if rows := run(t, l.engine, "SHOW VNODES ON DNODE 2"); len(rows) != 1 {
		t.Errorf("dnode 2 has the vnodes %q, want one", rows)
	}
}

func TestUseInformationSchema(t *testing.T) {
	const denied = -1
	l := newThreeDnodes(t)
	l.view.Users = append(l.view.Users, meta.User{Name: "user", Sysinfo: true, Grants: []meta.Grant{{Database: "other", Read: true}}}, meta.User{Name: "visitor"})
	for _, c := range []struct {
		user, statement string
		rows            int
	}{
		{"visitor", "USE information_schema", 0},
		{"visitor", "SHOW TABLES", len(systemTables) + len(clusterTables)},
		{"visitor", "SHOW information_schema.TABLES LIKE '%nodes'", 3},
		{"visitor", "SHOW STABLES", 0},
		{"visitor", "DESCRIBE ins_tags", 6},
		{"visitor", "SELECT * FROM ins_tables", 0},
		{"visitor", "SELECT * FROM ins_vnodes", denied},
		{"visitor", "SELECT * FROM ins_dnode_variables", denied},
		{"visitor", "SELECT * FROM d.tank", denied},
		{"visitor", "DROP TABLE ins_tables", denied},
		{"user", "SELECT * FROM ins_vnodes", 0},
		{"root", "SELECT * FROM ins_tables", 3},
	} {
		r, err := l.engine.Run(t.Context(), access.Session{User: c.user, Database: "information_schema"}, []byte(c.statement))
		rows := denied
		if err == nil {
			rows = r.Rows
			r.Close()
		}
		if rows != c.rows || err != nil && code(err) != errcode.Denied {
			t.Errorf("%s: %s: got %d rows and %v, want %d rows", c.user, c.statement, rows, err, c.rows)
		}
	}
}
