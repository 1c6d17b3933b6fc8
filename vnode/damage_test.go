package vnode

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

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

// A late row amid the other replica's rows is lost with them. Accepting the loss keeps all of that replica's
// rows, whether it has received a partial snapshot or still waits for a complete one.
func TestAcceptLossKeepsReadableRows(t *testing.T) {
	for _, partial := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			a := newAbsence(t, testConfig(t.TempDir()))
			write(t, a.stays, a.rows(100, 2, absenceHistory()*rowsPerTick/2))
			old := block.Range{From: testNow.UnixMilli(), To: a.damageLeader(flipAt(-10))}
			want, err := a.rowsIn(a.away, old)
			must(t, err)
			if err := a.stays.AcceptLoss(t.Context()); err == nil {
				t.Fatal("the loss was accepted although the other replica may still catch up")
			}
			if partial {
				a.install()
				flushAndCompact(t, a.away)
				a.away.current.Load().repair(t.Context())
			} else if _, err := a.stays.Snapshot(); err == nil {
				t.Fatal("a complete snapshot was sent despite the damage")
			}
			must(t, a.stays.AcceptLoss(t.Context()))
			time.Sleep(repairBackoff)
			for _, v := range []*Vnode{a.stays, a.away} {
				if got, err := a.rowsIn(v, old); err != nil || !slices.Equal(got, want) {
					t.Errorf("partial %t: got %d rows, %v, want %d", partial, len(got), err, len(want))
				}
			}
		})
	}
}

func TestAcceptLossNeedsTheOtherReplica(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		must(p, p.b.Close())
		p.corrupt("block")
		if p.read("t0", block.Range{}) == nil || p.a.AcceptLoss(p.Context()) == nil {
			p.Fatal("the rows are readable, or were given up")
		}
		p.b = openTest(p, p.b.cfg, nil)
		must(p, p.a.AcceptLoss(p.Context()))
		wantHealthy(p, p.a, p.b)
	})
}

// Files that disappear under a running replica are found without a read, and are written again.
func TestRemovedFilesAreRepaired(t *testing.T) {
	for _, pattern := range []string{"*.rows", "*.records", "store.manifest", ".."} {
		withReplicaPair(t, func(p *replicaPair) {
			paths, err := filepath.Glob(filepath.Join(p.a.current.Load().dir, pattern))
			must(p, err)
			must(p, os.RemoveAll(paths[0]))
			must(p, p.a.CheckFiles(p.Context()))
			flushAndCompact(p, p.a)
			p.a.current.Load().repair(p.Context())
			flushAndCompact(p, p.a)
			p.a.Abandon()
			must(p, p.a.Close())
			p.partitioned = true
			wantSame(p, openTest(p, p.a.cfg, nil), p.b)
		})
	}
}
