package vnode

import (
	"errors"
	"os"
	"testing"

	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// Restored rows are repaired even though an earlier DELETE covers their time range.
func TestRestoredRowsAreFetched(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		write(p, p.a, op.Delete{Table: "t1", Range: block.Range{}.OrAllTime()})
		restore(p, p.a, insertInto("t1", 1, 2, 3))
		catchUp(p, p.b, p.log)
		flushNow(p, p.a)
		modifyFile(p, rowFiles(p, p.a)[1], flipAt(10))
		must(p, p.read("t1", block.Range{}))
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
				if err := p.read(table, block.Range{}); !errors.Is(err, fault.ErrDamaged) {
					p.Fatalf("got %v, want ErrDamaged", err)
				}
				write(p, p.a, op.Delete{Table: table, Range: block.Range{}.OrAllTime()})
				must(p, p.read(table, block.Range{}))
				for range 2 { // the DELETE is the last statement, and then it is not
					flushAndCompact(p, p.a)
					p.kill()
					must(p, p.read(table, block.Range{}))
					restore(p, p.a, insertInto(table, 1, 2, 3))
				}
			})
		})
	}
}

// A file system that fails every request does not prove that rows are lost. Clients and the other
// replica get fault.ErrDiskFailure.
func TestFailingFileSystemIsNotDataLoss(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		p.partitioned = true
		dir := p.a.current.Load().dir
		must(p, os.Rename(dir, dir+".away"))
		if err := p.read("t0", block.Range{}); !errors.Is(err, fault.ErrDiskFailure) || errors.Is(err, fault.ErrDamaged) {
			p.Errorf("got %v, want ErrDiskFailure", err)
		}
		modifyFile(p, rowFiles(p, p.b)[0], flipAt(100))
		if _, err := p.b.Digest(p.Context()); err == nil || p.b.Damage().Reason != fault.ErrDiskFailure.Error() {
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
		if err := p.read("t1", block.Range{}); err == nil || p.a.Damage().SnapshotBlocked {
			p.Errorf("before a snapshot is requested: got %v, %+v", err, p.a.Damage())
		}
		if _, err := p.a.Snapshot(); err == nil || !p.a.Damage().SnapshotBlocked {
			p.Errorf("after a snapshot is requested: got %v, %+v", err, p.a.Damage())
		}
	})
}
