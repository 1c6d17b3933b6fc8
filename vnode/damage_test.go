package vnode

import (
	"errors"
	"os"
	"testing"
)

// Restored rows are repaired even though an earlier DELETE covers their time range.
func TestRestoredRowsAreFetched(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		write(p, p.a, Delete{Table: "t1", Range: Range{}.whole()})
		restore(p, p.a, insertInto("t1", 1, 2, 3))
		catchUp(p, p.b, p.log)
		flushNow(p, p.a)
		modifyFile(p, rowFiles(p, p.a)[1], flipAt(10))
		must(p, p.read("t1", Range{}))
		wantHealthy(p, p.a, p.b)
	})
}

// A damaged range that DELETE has cleared stays cleared after a restart, even if the file has other
// damaged ranges.
func TestDeletedDamageStaysClearedAfterRestart(t *testing.T) {
	for what, table := range map[string]string{"block": "t0", "page": "t69", "list": "t69", "file": "t69"} {
		t.Run(what, func(t *testing.T) {
			withReplicaPair(t, func(p *replicaPair) {
				p.partitioned = true
				p.corrupt(what)
				if err := p.read(table, Range{}); !errors.Is(err, ErrDamaged) {
					p.Fatalf("got %v, want ErrDamaged", err)
				}
				write(p, p.a, Delete{Table: table, Range: Range{}.whole()})
				must(p, p.read(table, Range{}))
				for range 2 { // the DELETE is the last statement, and then it is not
					flushAndCompact(p, p.a)
					p.kill()
					must(p, p.read(table, Range{}))
					restore(p, p.a, insertInto(table, 1, 2, 3))
				}
			})
		})
	}
}

// A file system that fails every request does not prove that rows are lost. Clients and the other
// replica get ErrDiskFailure.
func TestFailingFileSystemIsNotDataLoss(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		p.partitioned = true
		dir := p.a.current.Load().dir
		must(p, os.Rename(dir, dir+".away"))
		if err := p.read("t0", Range{}); !errors.Is(err, ErrDiskFailure) || errors.Is(err, ErrDamaged) {
			p.Errorf("got %v, want ErrDiskFailure", err)
		}
		modifyFile(p, rowFiles(p, p.b)[0], flipAt(100))
		if _, err := p.b.Digest(p.Context()); err == nil || p.b.Damage().Reason != ErrDiskFailure.Error() {
			p.Errorf("the other replica: got %v, %+v", err, p.b.Damage())
		}
		must(p, os.Rename(dir+".away", dir))
	})
}

func TestBlockedSnapshotIsReported(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		p.insert(1, 100, 10)
		flushNow(p, p.a)
		modifyFile(p, rowFiles(p, p.a)[1], flipAt(10))
		if err := p.read("t1", Range{}); err == nil || p.a.Damage().SnapshotBlocked {
			p.Errorf("before a snapshot is requested: got %v, %+v", err, p.a.Damage())
		}
		if _, err := p.a.Snapshot(); err == nil || !p.a.Damage().SnapshotBlocked {
			p.Errorf("after a snapshot is requested: got %v, %+v", err, p.a.Damage())
		}
	})
}
