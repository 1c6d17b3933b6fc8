package e2e

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// compareReplicas runs a comparison, and returns the status after it.
func compareReplicas(t *testing.T, p *process) (s *client.Status) {
	t.Helper()
	c := dial(t, p)
	query(t, c, "ALTER CLUSTER COMPARE REPLICAS")
	await(t, "the comparison ends", func() bool {
		var err error
		s, err = c.Status(t.Context(), p.HTTP)
		return err == nil && !s.Comparing
	})
	return s
}

// repeatInsert returns a new entry that repeats the INSERT of "valve open" with another value.
func repeatInsert(t *testing.T, log *wal.Log, g wal.GroupState, value string) []wal.Entry {
	entries, err := log.Entries(g.Group, g.Start.Index+1, g.Last.Index+1, 1<<30)
	for _, e := range entries {
		if !bytes.Contains(e.Data, []byte("valve open")) {
			continue
		}
		d := unpack.Checked(bytes.ReplaceAll(e.Data, []byte("valve open"), []byte(value)))
		header := op.DecodeEntryHeader(&d)
		header.First++
		data := op.AppendEntryHeader(nil, header)
		for range header.Count {
			kind, _, body := op.DecodeStatement(&d)
			data = op.AppendStatement(data, kind, op.StatementID{}, body)
		}
		return []wal.Entry{{Index: g.Last.Index + 1, Term: g.Last.Term, Data: data}}
	}
	t.Fatalf("the log lacks the INSERT: %v", err)
	return nil
}

// TestReplicasDiffer changes a value in one host's log before it is applied, as faulty memory would.
func TestReplicasDiffer(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	vgroup := writeCubes(t, c, "d", 2)
	query(t, c, "CREATE TABLE d.notes (ts TIMESTAMP, note VARCHAR(20))")
	awaitInSync(t, c)
	passed := compareReplicas(t, a).ComparisonPassed
	_, metrics, _ := httpRequest(a, http.MethodGet, "/metrics", "", "", "")
	if _, out := runTnode(t, "status", "-h", a.HTTP); !strings.Contains(out, "comparison of replicas passed") || strings.Contains(metrics, "tnode_comparison_pass_time_seconds 0") {
		t.Fatalf("the status or the metrics do not show that the comparison passed:\n%s", out)
	} else if !strings.Contains(out, "through all days takes 1 d\n") {
		t.Errorf("the status does not show how long a round takes:\n%s", out)
	}

	query(t, c, "INSERT INTO d.notes VALUES (1700000000000, 'valve open')")
	checkSameDigests(t, c, a, b, cubeRows+1)
	a.Freeze() // so that neither takes over, and the logs stay equal
	b.Freeze()
	for p, value := range map[*process]string{a: "valve open", b: "valve shut"} {
		p.StopWith(syscall.SIGKILL)
		changeLog(t, p, vgroup, func(log *wal.Log, g wal.GroupState) []wal.Entry { return repeatInsert(t, log, g, value) })
	}
	a.Start()
	b.Start()
	awaitServing(t, a)
	awaitServing(t, b)
	awaitInSync(t, c)
	if got := compareReplicas(t, a).ComparisonPassed; !got.Equal(passed) {
		t.Fatalf("the comparison of different replicas passed at %v", got)
	}
	for _, p := range []*process{a, b} {
		awaitInSync(t, c)
		p.StopWith(syscall.SIGTERM)
		p.Start()
		awaitServing(t, p)
	}
	await(t, "the alarm names the table after the restarts", func() bool {
		alarms := fmt.Sprint(query(t, c, "SHOW ALARMS").Data)
		return strings.Contains(alarms, "REPLICAS_DIFFER") && strings.Contains(alarms, "table notes")
	})
	awaitCell(t, dial(t, a), "SHOW ALARMS", "code", "REPLICAS_DIFFER")
	checkTnodeFails(t, "REPLICAS_DIFFER", "safe", "-h", a.HTTP, "2")
	checkTnodeFails(t, "REPLICAS_DIFFER", "drill", "-h", a.HTTP)

	query(t, c, "INSERT INTO d.notes VALUES (1700000000000, 'valve open')")
	awaitInSync(t, c)
	if got := compareReplicas(t, a).ComparisonPassed; !got.After(passed) {
		t.Error("the comparison did not pass after the row was written again")
	}
	await(t, "the alarm clears", func() bool { return !strings.Contains(activeAlarms(t, c), "REPLICAS_DIFFER") })
}
