package vnode

import (
	"errors"
	"os"
	"testing"
)

// A DELETE before a restore does not excuse the loss of the restored rows.
func TestRestoredRowsAreFetched(t *testing.T) {
	withTwins(t, func(p *twins) {
		write(p, p.a, Delete{Table: "t1", Range: Range{}.whole()})
		restore(p, p.a, insertInto("t1", 1, 2, 3))
		catchUp(p, p.b, p.log)
		flushNow(p, p.a)
		change(p, rowFiles(p, p.a)[1], flipAt(10))
		must(p, p.read("t1", Range{}))
		wantSound(p, p.a, p.b)
	})
}

// A range that was given up is no gap after a restart, though the file still has others.
func TestGivenUpStaysGivenUp(t *testing.T) {
	for what, table := range map[string]string{"block": "t0", "page": "t69", "list": "t69", "file": "t69"} {
		t.Run(what, func(t *testing.T) {
			withTwins(t, func(p *twins) {
				p.apart = true
				p.spoil(what)
				if err := p.read(table, Range{}); !errors.Is(err, ErrDamaged) {
					p.Fatalf("got %v, want ErrDamaged", err)
				}
				write(p, p.a, Delete{Table: table, Range: Range{}.whole()})
				must(p, p.read(table, Range{}))
				for range 2 { // the DELETE is the last statement, and then it is not
					mergeAll(p, p.a)
					p.kill()
					must(p, p.read(table, Range{}))
					restore(p, p.a, insertInto(table, 1, 2, 3))
				}
			})
		})
	}
}

// A file system that answers nothing proves no loss, to a client or to the other replica.
func TestDeadFileSystemIsNoLoss(t *testing.T) {
	withTwins(t, func(p *twins) {
		p.apart = true
		dir := p.a.current.Load().dir
		must(p, os.Rename(dir, dir+".away"))
		if err := p.read("t0", Range{}); !errors.Is(err, ErrDiskFailure) || errors.Is(err, ErrDamaged) {
			p.Errorf("got %v, want ErrDiskFails", err)
		}
		change(p, rowFiles(p, p.b)[0], flipAt(100))
		if _, err := p.b.Digest(p.Context()); err == nil || p.b.Damage().Reason != ErrDiskFailure.Error() {
			p.Errorf("the other replica: got %v, %+v", err, p.b.Damage())
		}
		must(p, os.Rename(dir+".away", dir))
	})
}

func TestRefusedCopyIsToldOf(t *testing.T) {
	withTwins(t, func(p *twins) {
		p.insert(1, 100, 10)
		flushNow(p, p.a)
		change(p, rowFiles(p, p.a)[1], flipAt(10))
		if err := p.read("t1", Range{}); err == nil || p.a.Damage().SnapshotBlocked {
			p.Errorf("the other is only behind: got %v, %+v", err, p.a.Damage())
		}
		if _, err := p.a.Snapshot(); err == nil || !p.a.Damage().SnapshotBlocked {
			p.Errorf("it asks for a copy: got %v, %+v", err, p.a.Damage())
		}
	})
}
