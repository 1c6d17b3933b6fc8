package hosttest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// Repeated texts are decoded as a dictionary with codes. Each file here has another dictionary, and replaces some rows
// of the earlier ones. Whatever copies the rows must get the texts, and not the codes.
func TestDictionariesSurviveEveryCopy(t *testing.T) {
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	bubble.Run(t, func(t *testing.T) {
		source, sink := testhost.Start(t), testhost.Start(t)
		source.Exec("CREATE DATABASE d VGROUPS 1", "CREATE TABLE d.t (ts TIMESTAMP, state VARCHAR(16), note NCHAR(16))")
		v, _ := source.Services(0).Cluster.Vnode(2)

		start, cells := time.Now().Add(-time.Hour).UnixMilli(), make([]string, 600)
		for file, words := range [][]string{{"run", "idle", "NULL"}, {"idle", "störung", "x", "run"}, {"only"}} {
			var values strings.Builder
			for row := 100 * file; row < len(cells)-100*file; row += 1 + file {
				state, note := words[random.IntN(len(words))], words[row/50%len(words)]
				cells[row] = state + " " + note
				fmt.Fprintf(&values, "(%d, '%s', '%s')", start+int64(row), state, note)
			}
			source.Exec("INSERT INTO d.t VALUES " + strings.ReplaceAll(values.String(), "'NULL'", "NULL"))
			must(t, v.Flush(t.Context()))
		}
		const rows = "SELECT IFNULL(state, 'NULL'), IFNULL(note, 'NULL') FROM d.t"
		want := strings.Join(cells, " ")

		progress, err := os.Create(t.TempDir() + "/progress")
		must(t, err)
		defer progress.Close()
		checkCopies := func(name string) {
			source.CheckCells(rows, want)

			dir := t.TempDir()
			must(t, backups.New(source.Client, progress).Save(t.Context(), []string{"d"}, dir))
			restored := testhost.Start(t)
			must(t, backups.New(restored.Client, progress).Restore(t.Context(), dir, backups.Selection{}))
			restored.CheckCells(rows, want)

			source.Exec(fmt.Sprintf("CREATE PIPE %s WITH SINK ('sink.node-urls'='%s')", name, sink.Hosts[0].HTTP))
			sink.AwaitCells(rows, want)
			source.Exec("DROP PIPE " + name)
		}
		checkCopies("of_files")

		sink = testhost.Start(t)
		must(t, v.FlushAndCompact(t.Context()))
		checkCopies("compacted")
	})
}
