package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// changeLog appends the entries that change returns to a vgroup's log on a stopped host.
func changeLog(t *testing.T, p *process, vgroup string, change func(*wal.Log, wal.GroupState) []wal.Entry) {
	t.Helper()
	data := filepath.Join(p.Dir, "data")
	files, err := wal.DirFS(filepath.Join(data, "wal"))
	if err != nil {
		t.Fatal(err)
	}
	log, err := wal.Open(files, wal.OptionsFor(data))
	if err != nil {
		t.Fatal(err)
	}
	for _, g := range log.Groups() {
		if fmt.Sprint(g.Group) == vgroup {
			err = log.Append([]wal.Op{{Group: g.Group, Entries: change(log, g)}})
		}
	}
	if err := errors.Join(err, log.Flush(), log.Sync(), log.Close(), programs.AwaitReleased(data)); err != nil {
		t.Fatal(err)
	}
}

// appendGarbage appends an entry that cannot be applied.
func appendGarbage(t *testing.T, p *process, vgroup string) (index id.Index) {
	t.Helper()
	changeLog(t, p, vgroup, func(_ *wal.Log, g wal.GroupState) []wal.Entry {
		index = g.Last.Index + 1
		return []wal.Entry{{Index: index, Term: g.Last.Term, Data: []byte{0}}}
	})
	return index
}

// TestSkipEntry checks that the alarm gives the command that makes both replicas skip an entry that
// cannot be applied.
func TestSkipEntry(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	vgroup, hosts := writeCubes(t, c, "d", 2), []*process{a, b}
	awaitInSync(t, c)
	for _, p := range hosts { // frozen first, so that neither takes over and the logs stay equal
		p.Freeze()
	}
	var index id.Index
	for _, p := range hosts {
		p.StopWith(syscall.SIGKILL)
		index = appendGarbage(t, p, vgroup)
	}
	a.Start()
	b.Start()
	awaitServing(t, a)
	onA, command := dial(t, a), fmt.Sprintf("skip-entry --vgroup %s --entry %d", vgroup, index)
	await(t, "the alarms of both replicas give the command", func() bool {
		return strings.Count(strings.Join(column(t, query(t, onA, "SHOW ALARMS"), "action"), " "), "tnode "+command) == 2
	})
	for _, p := range hosts {
		mustRunTnode(t, append(strings.Fields(command), "-c", p.Conf)...)
		p.StopWith(syscall.SIGTERM)
		p.Start()
		awaitServing(t, p)
	}
	awaitInSync(t, c)
	wantCubes(t, c, "d")
	query(t, c, "INSERT INTO d.t VALUES (1700000000002, 1)")
	checkSameDigests(t, c, a, b, cubeRows+1)
}
