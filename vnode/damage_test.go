package vnode

import (
	"testing"
)

// Restored rows have the stamp of the DELETE before them, which has not erased them.
func TestRestoredRowsAreFetched(t *testing.T) {
	withTwins(t, func(p *twins) {
		write(p, p.a, Delete{Table: "t1", Range: Range{}.whole()})
		restore(p, p.a, abroad(-60, insertInto("t1", 1, 2, 3)))
		catchUp(p, p.b, p.log)
		flushNow(p, p.a)
		change(p, rowFiles(p, p.a)[1], flipAt(10))
		must(p, p.read("t1", Range{}))
		wantSound(p, p.a, p.b)
	})
}
