package query

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/status"
)

func (*testHost) Overview() status.Overview { return status.Overview{} }

func TestUndelete(t *testing.T) {
	l := newSampleLeader(t)
	l.engine.config.DropGrace = time.Hour
	l.view.Level = level.Second
	l.script(t, `
		UNDELETE FROM st => 0x2603
		DELETE FROM st WHERE site = 'mill' AND ts < NOW - 1h => 1
		DELETE FROM st WHERE ts > NOW - 365d => 3
		UNDELETE FROM st ID 5 => 0x2603
		PURGE DELETE FROM st => 0x0118
		DROP TABLE w => 0
		UNDELETE FROM st => 0x0118
		UNDROP TABLE w => 0
		UNDELETE FROM st => 1
		SELECT SUM(v) FROM st => 13
		UNDELETE FROM st => 1
		UNDELETE FROM st => 0x2603
		DELETE FROM tank => 2
		PURGE DELETE FROM tank => 0
		UNDELETE FROM tank => 0x2603`)
}

func TestUndeleteSurvivesLostResponses(t *testing.T) {
	g, l := withTrash(t)
	g.view.Level = level.Second
	l.mustRun(t, "DELETE FROM tank WHERE ts < NOW - 1h; DELETE FROM tank; UNDELETE FROM tank")
	l.script(t, "SELECT v FROM tank => 2")
}

// Version 0.1.0 cannot apply a DELETE that has a grace period.
func TestDeleteIsFinalDuringUpgrade(t *testing.T) {
	g, l := withTrash(t)
	g.engine.config.DropGrace = time.Hour
	g.view.Level = level.First
	l.mustRun(t, "DELETE FROM tank; DELETE FROM st")
	l.script(t, fmt.Sprintf("UNDELETE FROM st => 0x%04X", sql.CodeNotSupported))
	for _, r := range g.groups {
		if list := r.v.Deletions(""); len(list) > 0 {
			t.Errorf("got %v, want no records", list)
		}
	}
}

func FuzzDeletesRequest(f *testing.F) {
	f.Add([]byte(`{"Action":"restore","Table":"st","Progress":{"Table":1,"From":-1}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		g, l := withTrash(t)
		g.view.Level = level.Second
		l.mustRun(t, "DELETE FROM st")
		for group := range g.groups {
			_, _ = g.engine.handleDeletes(t.Context(), group, body) // it must not panic
		}
	})
}
