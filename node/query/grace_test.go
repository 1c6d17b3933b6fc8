package query

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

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

// A leader parses the text that it is sent. A vgroup records that same text.
func TestDeleteIsSentWithoutDatabaseQualifiers(t *testing.T) {
	l := newSampleLeader(t)
	l.engine.config.DropGrace = time.Hour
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
