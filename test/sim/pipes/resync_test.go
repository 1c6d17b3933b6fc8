package main

import "testing"

// history gives a pair 5,000 rows of one day, and then a row that the retention pin of A does not cover yet.
const history = `
	cluster A 1 3650 0s
	cluster B 2 3650 0s
	create A p a
	insert A p p 10 5000 255
	pipe A B
	pipe B A
	settle
	insert A p p 8 1 255
	settle
	insert A p p 6 1 255
	ship A B
	insert A p p 7 1 255
	wait 1s
	ship A B
`

// outage loses the log of a row of another day. Both streams have noticed that the link is down.
const outage = `
	down A B
	down B A
	insert A p p 2 1 255
	insert B p p 4 1 255
	wait 6s
	ship A B
	ship B A
	cut A 0
	cut B 0
	cut B 1
`

// beginResync runs the stream of A until it has started a resync, which the sink does not know yet.
const beginResync = `
	up A B
	act A B 0 2 99
	act A B 0 1 99
`

// resyncBytes returns the bytes that resyncs read and send to get the pair in sync after the steps.
func resyncBytes(t *testing.T, steps string) (bytes int) {
	w := newWorld(nil)
	defer w.close()
	for _, x := range parse(history) {
		w.do(x)
	}
	for _, p := range w.pipes() {
		p.resyncBytes = 0
	}
	for _, x := range parse(steps + "\nsettle") {
		w.do(x)
	}
	if w.failed() {
		t.Fatal(w.failure.Load())
	}
	for _, p := range w.pipes() {
		bytes += p.resyncBytes
	}
	return bytes
}

func TestResyncReadsOnlyWhatIsNeeded(t *testing.T) {
	onePass := resyncBytes(t, "repair A B")
	for _, c := range []struct {
		name, steps string
		passes      int // over all rows
	}{
		{"outage", outage, 0},
		{"new leaders", outage + "elect A 0\nelect B 0\nelect B 1", 0},
		{"lost answer", "insert A p p 6 1 255\nlose A B answer 0\nwait 1s\nship A B" + outage + "powercut A 0", 0},
		{"stopped pipe", "stop A B\ninsert A p p 2 1 255\ncut A 0\nstart A B", 0},
		{"new leader before the sink knows of the resync", outage + beginResync + "elect A 0", 0},
		{"new leader during the resync", outage + beginResync + "act A B 0 3 99\nelect A 0", 0},
		{"second outage during the resync", outage + beginResync + "act A B 0 2 99" + outage + "elect A 0", 0},
		{"request of an operator, with a missing row", "create A q a\ninsert A q q 2 1 255\nrepair A B", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, least := resyncBytes(t, c.steps), c.passes*onePass
			if got <= least || got > least+onePass/4 {
				t.Errorf("the resyncs took %d bytes, want a little more than %d passes of %d", got, c.passes, onePass)
			}
		})
	}
}
