package main

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// joinClusters returns a settled world with the clusters A to D, the table p, and pipes such as "AB BC".
func joinClusters(t *testing.T, pipes string) *world {
	w := newWorld(nil)
	t.Cleanup(w.close)
	for _, name := range "ABCD" {
		mustDo(t, w, fmt.Sprintf("cluster %c 1 3650 0s", name))
	}
	mustDo(t, w, "create A p a")
	for p := range strings.FieldsSeq(pipes) {
		mustDo(t, w, fmt.Sprintf("pipe %c %c", p[0], p[1]))
	}
	shipAll(t, w)
	return w
}

func mustDo(t *testing.T, w *world, steps string) {
	t.Helper()
	for _, x := range parse(steps) {
		w.do(x)
	}
	if w.failed() {
		t.Fatal(w.failure.Load())
	}
}

// shipAll runs all streams until they send only handshakes. Unlike "settle", it assumes no limit of three clusters.
func shipAll(t *testing.T, w *world) {
	t.Helper()
	for range maxRounds {
		before := w.acts
		w.now += roundInterval
		for _, p := range w.pipes() {
			mustDo(t, w, fmt.Sprint("ship ", p.source.name, " ", p.sink.name))
		}
		if w.acts == before {
			return
		}
	}
	t.Fatal("the streams do not become quiescent")
}

// A row of A arrives once for each path that visits no cluster twice.
func TestCopiesOfOneRow(t *testing.T) {
	for name, c := range map[string]struct {
		pipes string
		want  map[string]int64 // by receiving cluster
	}{
		"pair":         {"AB BA", map[string]int64{"A": 0, "B": 1}},
		"triangle":     {"AB BA AC BC", map[string]int64{"A": 0, "B": 1, "C": 2}},
		"ring":         {"AB BC CD DA", map[string]int64{"A": 0, "B": 1, "C": 1, "D": 1}},
		"later ring":   {"AB BC CD DB", map[string]int64{"B": 1, "C": 1, "D": 1}},
		"mesh of four": {"AB AC AD BA BC BD CA CB CD DA DB DC", map[string]int64{"A": 0, "B": 5, "C": 5, "D": 5}},
	} {
		t.Run(name, func(t *testing.T) {
			w := joinClusters(t, c.pipes)
			mustDo(t, w, "insert A p p 5 1 255")
			shipAll(t, w)

			got := map[string]int64{}
			for _, p := range w.pipes() {
				got[p.sink.name] += p.link.shipped
			}
			if !maps.Equal(got, c.want) {
				t.Errorf("got the copies %v, want %v", got, c.want)
			}
		})
	}
}

// At level 5, B > C left out the rows of A, and only listed A in its stream checkpoint.
func TestOmittedRowsAreSentByOneResync(t *testing.T) {
	w := joinClusters(t, "AB BC")
	mustDo(t, w, "insert A p p 5 1 255\nship A B\nstop B C")
	relay := w.cluster("B")
	p, g := relay.pipeTo(w.cluster("C")), relay.groups[0]

	omission := p.link.sent[len(p.link.sent)-1]
	omission.Payload = nil
	omission.Count = p.sink.groups[0].master.StreamCheckpoint(omission.Stream).Count
	omission.Position = op.PositionOf(g.log[len(g.log)-1])
	omission.Omitted = []id.Cluster{w.cluster("A").origin}
	must(p.link.arrive(omission))

	// The resync is interrupted at its start. "settle" checks that C has the row.
	mustDo(t, w, "start B C\nlose B C request 0\nship B C\nelect B 0\nsettle")

	resyncStart := g.master.RetentionPin(p.Number).ResyncStart
	mustDo(t, w, "elect B 0\ninsert A p p 6 1 255\nsettle")
	if again := g.master.RetentionPin(p.Number).ResyncStart; again != resyncStart {
		t.Errorf("the stream has resynced at %v, and again at %v", resyncStart, again)
	}
}
