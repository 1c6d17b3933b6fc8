package vnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

func peerOf(v *Vnode) Peer {
	return func(_ context.Context, request []byte) ([]byte, error) { return v.RepairData(request) }
}

func flushNow(t testing.TB, v *Vnode) { must(t, v.current.Load().store.Flush(t.Context())) }

func catchUp(t testing.TB, v *Vnode, l *testLog) {
	_, err := v.Apply(l.Entries[v.Applied():])
	must(t, err)
}

func rowFiles(t testing.TB, v *Vnode) []string {
	paths, err := filepath.Glob(filepath.Join(v.current.Load().dir, "*.rows"))
	must(t, err)
	return paths
}

// flipAt returns a function that flips a bit at an offset. A negative offset counts from the end.
func flipAt(at int) func([]byte) []byte {
	return func(b []byte) []byte { b[(at+len(b))%len(b)] ^= 1; return b }
}

func flipLastPage(b []byte) []byte {
	return flipAt(-9 - int(binary.LittleEndian.Uint32(b[len(b)-8:])))(b)
}

func wantSame(t testing.TB, v, reference *Vnode) {
	t.Helper()
	if got, want := mustDigest(t, v), mustDigest(t, reference); got != want {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// wantHealthy runs all pending compactions and repairs. It then checks that the files of v are
// undamaged, and that v has the same rows as reference.
func wantHealthy(t testing.TB, v, reference *Vnode) {
	t.Helper()
	flushAndCompact(t, v)
	v.current.Load().repair(t.Context()) // repair the damage that compaction has found
	flushAndCompact(t, v)
	if must(t, v.Scrub(t.Context(), 0, noThrottle)); v.Damage().Problem != "" {
		t.Fatalf("still damaged: %+v", v.Damage())
	}
	wantSame(t, v, reference)
}

// replicaPair is two replicas with the child tables t0, t1, ... of st. a is the leader, and has
// them in one file of two pages. b has them in two files, with different blocks.
type replicaPair struct {
	*testing.T
	a, b        *Vnode
	log         *testLog
	partitioned bool // a cannot reach b
}

// t0 has pairRows rows, more than one repair response holds; the others have 20. Each half of t0 fills whole blocks.
const pairTables, pairRows = 70, 10 * block.TargetRows

// pairImage holds the files and the log of a new replicaPair. Writing them takes longer than most tests.
var pairImage struct {
	once    sync.Once
	a, b    fstest.MapFS
	entries []consensus.Entry
}

func writePairImage(t *testing.T) {
	p := &replicaPair{T: t, b: openTest(t, testConfig(t.TempDir()), nil)}
	p.a, p.log = leader(t, testConfig(t.TempDir()))
	write(t, p.a, op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}})
	for half := range 2 {
		p.insert(0, half*pairRows/2, pairRows/2)
		for i := 1; i < pairTables; i++ {
			p.insert(i, half*10, 10)
		}
		catchUp(t, p.b, p.log)
		flushNow(t, p.b)
	}
	filesOf := func(v *Vnode) fstest.MapFS {
		flushNow(t, v)
		dir, files := os.DirFS(v.cfg.Dir), fstest.MapFS{}
		paths, err := fs.Glob(dir, "*/*")
		must(t, err)
		for _, path := range paths {
			content, err := fs.ReadFile(dir, path)
			must(t, err)
			files[path] = &fstest.MapFile{Data: content}
		}
		return files
	}
	pairImage.a, pairImage.b, pairImage.entries = filesOf(p.a), filesOf(p.b), p.log.Entries
}

func withReplicaPair(t *testing.T, test func(*replicaPair)) {
	pairImage.once.Do(func() { writePairImage(t) })
	synctest.Test(t, func(t *testing.T) {
		p := &replicaPair{T: t, log: &testLog{Entries: slices.Clone(pairImage.entries)}}
		open := func(files fs.FS, peers func() []Peer) *Vnode {
			cfg := testConfig(t.TempDir())
			cfg.Peers = peers
			must(t, os.CopyFS(cfg.Dir, files))
			return openTest(t, cfg, p.log)
		}
		p.a = open(pairImage.a, func() []Peer {
			if p.partitioned {
				return nil
			}
			return []Peer{peerOf(p.b)}
		})
		p.b = open(pairImage.b, func() []Peer { return []Peer{peerOf(p.a)} })
		p.log.Replica = p.a
		lead(t, p.a)
		test(p)
	})
}

func (p *replicaPair) insert(table, from, n int) {
	rows, using := testrows.Noisy(n), &op.Using{Stable: "st", Tags: []col.Value{{Type: col.TypeInt}}}
	for i := range rows.Timestamps {
		rows.Timestamps[i] = testNow.UnixMilli() + int64(from+i)
	}
	write(p, p.a, op.Insert{Tables: []op.TableRows{{Table: fmt.Sprint("t", table), Using: using, Rows: rows}}})
}

// kill restarts a without a flush, and replays the log.
func (p *replicaPair) kill() {
	p.a.Abandon()
	must(p, p.a.Close())
	p.a = openTest(p, p.a.cfg, p.log)
	p.log.Replica = p.a
	catchUp(p, p.a, p.log)
	lead(p, p.a)
}

func (p *replicaPair) read(table string, span block.Range) error {
	return scanRows(p, p.a, scanRequest{Table: table, Range: span}, func(*catalog.Table, *col.Rows) error { return nil })
}

var corruptions = map[string]func([]byte) []byte{
	"block":   flipAt(150_000),
	"page":    flipLastPage,
	"list":    flipAt(-10),
	"sectors": func(b []byte) []byte { clear(b[len(b)-40_000 : len(b)-500]); return b },
	"half":    func(b []byte) []byte { return b[:len(b)/2] },
	"file":    nil,
}

func (p *replicaPair) corrupt(what string) {
	if path := rowFiles(p, p.a)[0]; corruptions[what] == nil {
		must(p, os.Remove(path))
	} else {
		modifyFile(p, path, corruptions[what])
	}
}

// Lost rows are fetched with their versions, so a later partial write and a DELETE still apply.
func TestLostRowsAreFetched(t *testing.T) {
	for what := range corruptions {
		t.Run(what, func(t *testing.T) {
			withReplicaPair(t, func(p *replicaPair) {
				write(p, p.a, op.Insert{Tables: []op.TableRows{{Table: "t69", Rows: onlyColumn(1, numbers(3, 0, 77))}}})
				write(p, p.a, op.Delete{Table: "st", Stable: true, Range: block.Range{From: 1, To: testNow.UnixMilli() + 2}})
				p.corrupt(what)
				must(p, p.read("st", block.Range{}))
				if catchUp(p, p.b, p.log); p.a.Damage().Problem == "" {
					p.Error("no damage is reported")
				}
				wantSame(p, p.a, p.b)
				p.partitioned = true
				wantHealthy(p, p.a, p.b)
				if p.kill(); p.a.cfg.Disk.Repaired() != 1 {
					p.Errorf("%d files were repaired, want 1", p.a.cfg.Disk.Repaired())
				}
				wantSame(p, p.a, p.b)
			})
		})
	}
}

// A scan that resumes after a repair neither repeats nor omits a row.
func TestReadersResumeAfterRepair(t *testing.T) {
	for _, req := range []scanRequest{{}, {Descending: true}, {Limit: pairRows - 7}} {
		withReplicaPair(t, func(p *replicaPair) {
			p.corrupt("block")
			p.corrupt("page")
			req.Table, req.Columns = "st", []string{}
			if got, want := scanText(p, p.a, req), scanText(p, p.b, req); !slices.Equal(got, want) {
				p.Errorf("%+v: got %d rows, want %d, and the same", req, len(got), len(want))
			}
		})
	}
	withReplicaPair(t, func(p *replicaPair) {
		p.corrupt("page")
		if n, err := p.a.CountRowsToDelete(p.Context(), op.Delete{Table: "st", Range: block.Range{}.OrAllTime()}); err != nil || n != mustDigest(p, p.b).Rows {
			p.Errorf("counted %d rows, %v", n, err)
		}
	})
}

// The second export succeeds, however many blocks of a file are lost.
func TestSecondExportIsRepaired(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		p.corrupt("sectors")
		for _, want := range []error{fault.ErrDamaged, nil} {
			if _, err := p.a.digest(p.Context()); !errors.Is(err, want) {
				p.Errorf("got %v, want %v", err, want)
			}
		}
	})
}

// Two damaged replicas repair each other. Only a scrub detects the damage.
func TestBothAreDamaged(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		want := mustDigest(p, p.a)
		p.corrupt("block")
		p.corrupt("page")
		modifyFile(p, rowFiles(p, p.b)[0], flipAt(100))
		for _, v := range []*Vnode{p.a, p.b} {
			go v.runStore(p.Context())
			must(p, v.Scrub(p.Context(), 0, noThrottle))
		}
		time.Sleep(5 * time.Second)
		for _, v := range []*Vnode{p.a, p.b} {
			if d := v.Damage(); d.Problem != "" || v.cfg.Disk.Repaired() != 1 || mustDigest(p, v) != want {
				p.Errorf("%d files were repaired; left: %+v", v.cfg.Disk.Repaired(), d)
			}
		}
	})
}

// One replica loses a whole file, and the other one block of it. Only that block's rows are lost.
func TestOnlyRowsDamagedOnBothAreLost(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		p.corrupt("file")
		modifyFile(p, rowFiles(p, p.b)[0], flipAt(100))
		go p.b.runStore(p.Context())
		if err := p.read("st", block.Range{}); !errors.Is(err, fault.ErrDamaged) || p.a.Damage().Ranges != 1 {
			p.Fatalf("got %v, %+v; want one range lost", err, p.a.Damage())
		}
		write(p, p.a, op.Delete{Table: "t0", Range: block.Range{From: 1, To: testNow.UnixMilli() + block.TargetRows}})
		catchUp(p, p.b, p.log)
		wantHealthy(p, p.a, p.b)
	})
}

// A replica takes no repair data from a peer that lacks entries of the damaged file, or from a peer
// that is ahead.
func TestRepairChecksAppliedIndex(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		p.insert(1, 100, 10)
		flushNow(p, p.a)
		modifyFile(p, rowFiles(p, p.a)[1], flipAt(10))
		if err := p.read("t1", block.Range{}); !errors.Is(err, fault.ErrDamaged) || !strings.Contains(p.a.Damage().Reason, "behind") {
			p.Errorf("from one that is behind: got %v, %+v", err, p.a.Damage())
		}
		modifyFile(p, rowFiles(p, p.b)[0], flipAt(100))
		if _, err := p.b.Digest(p.Context()); !errors.Is(err, fault.ErrDamaged) || !strings.Contains(p.b.Damage().Reason, "has not yet applied") {
			p.Errorf("from one that is ahead: got %v, %+v", err, p.b.Damage())
		}
		catchUp(p, p.b, p.log)
		time.Sleep(repairBackoff)
		wantHealthy(p, p.a, p.b)
	})
}

// A damaged file is kept until the fetched rows are flushed. After an earlier crash, they are
// fetched again.
func TestFileStaysUntilItsRowsAreFlushed(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		p.corrupt("block")
		must(p, p.read("t0", block.Range{}))
		for range 2 {
			p.a.current.Load().repair(p.Context())
			must(p, p.a.current.Load().store.Compact(p.Context()))
		}
		if p.kill(); p.a.Damage().Problem == "" {
			p.Error("the damage is not reported after a restart")
		}
		wantHealthy(p, p.a, p.b)
	})
}

// The damaged ranges of a lost file cover blocks of another file. The repair must not duplicate
// those blocks.
func TestRepairDuplicatesNoBlock(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		p.insert(1, 100, 1)
		p.insert(1, pairRows, 1)
		catchUp(p, p.b, p.log)
		want := countBlocks(p, p.a)
		must(p, os.Remove(rowFiles(p, p.a)[1]))
		must(p, p.read("t1", block.Range{}))
		if wantHealthy(p, p.a, p.b); countBlocks(p, p.a) != want {
			p.Errorf("got %d blocks, want %d", countBlocks(p, p.a), want)
		}
	})
}

// Without a reachable peer, the error names the lost rows, the other rows are served, and snapshots
// are refused. Each remedy clears the damage.
func TestDamageWithoutPeer(t *testing.T) {
	first := block.Range{From: testNow.UnixMilli(), To: testNow.UnixMilli() + block.TargetRows}
	for name, remedy := range map[string]func(*replicaPair){
		"the other host is back": func(p *replicaPair) { p.partitioned = false },
		"the disk is back":       func(p *replicaPair) { modifyFile(p, rowFiles(p, p.a)[0], flipAt(100)) },
		"DROP":                   func(p *replicaPair) { write(p, p.a, op.Trash{Name: "t0"}) },
		"DELETE": func(p *replicaPair) {
			cmd := op.Delete{Table: "t0", Range: first}
			_, err := p.a.CountRowsToDelete(p.Context(), cmd)
			must(p, err)
			write(p, p.a, cmd)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withReplicaPair(t, func(p *replicaPair) {
				p.partitioned = true
				modifyFile(p, rowFiles(p, p.a)[0], flipAt(100))
				for range 2 {
					err := p.read("st", block.Range{})
					if !errors.Is(err, fault.ErrDamaged) || !strings.Contains(err.Error(), "table t0 from 2026-11-21T10:00:00Z to 2026-11-21T10:00:0") {
						p.Fatalf("got %v, want table and time", err)
					}
					flushAndCompact(p, p.a)
				}
				must(p, errors.Join(p.read("t1", block.Range{}), p.read("t0", block.Range{From: first.To, To: 2 * first.To})))
				if _, err := p.a.Snapshot(); !errors.Is(err, fault.ErrDamaged) {
					p.Errorf("snapshot: got %v, want ErrDamaged", err)
				}
				remedy(p)
				catchUp(p, p.b, p.log)
				time.Sleep(rereadInterval)
				wantHealthy(p, p.a, p.b)
			})
		})
	}
}

// If a compaction is the first to read a corrupt block, it fails and does not copy the block.
func TestCompactionDetectsDamage(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		for i := range 6 {
			p.insert(1, 100+i, 1)
			flushNow(p, p.a)
		}
		p.corrupt("block")
		if err := p.a.current.Load().store.Compact(p.Context()); !errors.Is(err, fault.ErrDamaged) {
			p.Errorf("got %v, want ErrDamaged", err)
		}
		catchUp(p, p.b, p.log)
		wantHealthy(p, p.a, p.b)
	})
}

func TestVisitRepeatsNoCallbackAfterRepair(t *testing.T) {
	for _, descending := range []bool{false, true} {
		withReplicaPair(t, func(p *replicaPair) {
			p.corrupt("block")
			seen, table, rows := map[string]bool{}, 0, int64(0)
			once := func(event string, ts int64) {
				key := fmt.Sprintf("table %d: %s at %d", table, event, ts)
				if seen[key] {
					p.Errorf("%s was repeated", key)
				}
				seen[key] = true
			}
			must(p, p.a.Visit(p.Context(), scanRequest{Table: "st", Columns: []string{}, Descending: descending}.Query(p, p.a), scan.Visitor{
				Table: func(i int) block.Range { table = i; once("start", 0); return block.Range{}.OrAllTime() },
				Block: func(b *scan.Summary) bool { once("summary", b.First); return false },
				Rows:  func(r *col.Rows) error { rows += int64(r.Len()); return nil },
			}))
			if want := mustDigest(p, p.b).Rows; rows != want {
				p.Errorf("got %d rows, want %d", rows, want)
			}
		})
	}
}
