package query

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
)

func TestInsertByTbname(t *testing.T) {
	newSampleLeader(t).script(t, `
		INSERT INTO st (v, tbname, ts, line) VALUES (7, 'x', NOW, 3) (8, 't', NOW + 1h, 9) (9, 'x', NOW + 1h, 4) => 3
		SELECT tbname, line, v FROM st WHERE v > 6 ORDER BY v => x 3 7, t 1 8, x 3 9
		INSERT INTO st (tbname, ts) VALUES ('y', NOW) ('', NOW) => 0x2617
		INSERT INTO st (tbname, ts) VALUES ('y', NOW) ('tank', NOW) => 0x061D
		INSERT INTO st (tbname, ts, site) VALUES ('y', NOW, 'too long') => 0x2653
		INSERT INTO tank (tbname, ts) VALUES ('y', NOW) => 0x2602
		INSERT INTO st VALUES (NOW, 1) => 0x0200
		INSERT INTO st (ts, site) VALUES (NOW, 1) => 0x0200
		DESCRIBE y => 0x2603`)
}

func TestInsertByTbnameChecksEachTable(t *testing.T) {
	l := newTestHost(t, newSampleLeader(t))
	l.view.Users = append(l.view.Users, meta.User{Name: "u", Grants: []meta.Grant{{Database: "d", Table: "t", Of: "st", Write: true}}})
	for table, allowed := range map[string]bool{"t": true, "w": false, "fresh": false, "tank": false} {
		statement := "INSERT INTO d.st (tbname, ts) VALUES ('t', NOW) ('" + table + "', NOW)"
		_, err := withCluster(l.engine, caughtUp{l}).Run(t.Context(), access.Session{User: "u"}, []byte(statement))
		if allowed && err != nil || !allowed && code(err) != errcode.Denied {
			t.Errorf("%s: got %v", table, err)
		}
	}
}
