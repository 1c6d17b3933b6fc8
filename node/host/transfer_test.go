package host

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The mnode leader transfers leadership while it creates a database, and keeps running. The caller
// must get its response as soon as the next leader has finished, although the old leader receives
// no more reports.
func TestCreateDatabaseSurvivesLeaderTransfer(t *testing.T) {
	for n := range 8 {
		bubble(t, func(t *testing.T) {
			_, a, b := startPair(t)
			began, done := time.Now(), make(chan error, 1)
			go func() { done <- a.CreateDatabase(t.Context(), "demo", twoReplicas(3), "") }()
			time.Sleep(time.Duration(n) * 700 * time.Microsecond)
			g, _ := a.View().Group(id.Mnode)
			m, _ := g.MemberByUUID(b.Self())
			if err := a.groups.Transfer(t.Context(), id.Mnode, m.Replica); err != nil {
				t.Fatal(err)
			}
			if err := <-done; err != nil || time.Since(began) > 10*time.Second {
				t.Errorf("transferred after %d steps: %v after %v", n, err, time.Since(began))
			}
		})
	}
}
