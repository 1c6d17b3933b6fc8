package query

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/node/status"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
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

// Two hosts may read the same time, and so may one host that restarts with a wrong clock.
func TestDeletesAtTheSameTimeStayApart(t *testing.T) {
	for table, rows := range map[string]int{"st": 4, "tank": 2} {
		l := newSampleLeader(t)
		l.view.Level = level.Second
		now := hlc.At(time.Now())
		l.engine.config.DropGrace = time.Hour
		l.engine.config.GraceClock = func() (time.Duration, hlc.Timestamp) { return 0, now }
		for range 2 {
			l.engine = withCluster(l.engine, l)
			l.mustRun(t, "DELETE FROM "+table)
		}
		l.script(t, fmt.Sprintf("UNDELETE FROM %s => 0\nUNDELETE FROM %[1]s => %d", table, rows))
	}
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
	l.script(t, fmt.Sprintf("UNDELETE FROM st => 0x%04X", errcode.NotSupported))
	for _, r := range g.groups {
		if list := r.v.Deletions(""); len(list) > 0 {
			t.Errorf("got %v, want no records", list)
		}
	}
}

// A leader parses the text that it is sent, and version 0.1.0 rejects db.table.column. A vgroup
// records that same text.
func TestDeleteIsSentWithoutDatabaseQualifiers(t *testing.T) {
	l := newSampleLeader(t)
	l.engine.config.DropGrace = time.Hour
	l.view.Level = level.Second
	l.script(t, `
		DELETE FROM st WHERE other.st.site = 'mill' => 0x2602
		DELETE FROM st WHERE d.tank.site = 'mill' => 0x2602
		DELETE FROM d.st WHERE`+"`d`"+`.st.site IN ('mill', 'd.st') AND D /* . */ . st.ts < NOW - 1h => 1
		DELETE FROM tank WHERE d.tank.ts < NOW - 1h => 1
		SELECT v FROM st ORDER BY v => 3, 4, 6`)
	texts := map[string]bool{}
	for _, r := range l.groups {
		for _, deletion := range r.v.Deletions("") {
			texts[strings.Join(strings.Fields(deletion.Text), " ")] = true
		}
	}
	want := map[string]bool{
		"DELETE FROM d.st WHERE st.site IN ('mill', 'd.st') AND st.ts < NOW - 1h": true,
		"DELETE FROM tank WHERE tank.ts < NOW - 1h":                               true,
	}
	if !maps.Equal(texts, want) {
		t.Errorf("got %v, want %v", texts, want)
	}
}

func FuzzDeletesRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 100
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
