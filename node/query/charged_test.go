package query

import (
	"context"
	"fmt"
	"runtime"
	"runtime/metrics"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/test/support/hostile"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// liveBytes collects garbage, and returns the size of all objects and stacks.
func liveBytes() int64 {
	runtime.GC()
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() + samples[1].Value.Uint64())
}

// usage is the memory of a statement at one moment.
type usage struct{ allocated, charged int64 }

// excess is positive if the charge is too low. Go rounds an object up by as much as a quarter.
func (u usage) excess() int64 { return u.allocated - u.charged*5/4 - 512<<10 }

// measure runs a statement on the first of two engines that share one CPU slot. It takes that slot
// for each measurement, so that the statement stands still. It returns the usage with the highest excess.
func measure(t *testing.T, e, other *Engine, statement string) (usage, error) {
	return measureCall(t, e, other, func() (*Result, error) {
		return e.Run(t.Context(), access.Session{User: "root", Database: "d"}, []byte(statement))
	})
}

// measureCall is like measure for any call that starts a query.
func measureCall(t *testing.T, e, other *Engine, start func() (*Result, error)) (worst usage, err error) {
	before := liveBytes()
	observe := func() {
		now := usage{liveBytes() - before, e.memory.Held() + other.memory.Held()}
		if now.charged > 0 && now.excess() > worst.excess() {
			worst = now
		}
	}
	ctx, cancel := context.WithCancel(e.cpu.Begin(t.Context(), "observer"))
	var running sync.WaitGroup
	var result *Result
	running.Go(func() {
		defer cancel()
		result, err = start()
	})
	for pause := time.Millisecond / 2; cpu.Yield(ctx) == nil; pause += pause / 2 {
		observe()
		cpu.Release(ctx)
		loop.Pause(ctx, pause)
	}
	if running.Wait(); err == nil {
		ctx = context.WithoutCancel(ctx)
		cpu.Yield(ctx)
		observe()
		cpu.Release(ctx)
		result.Close()
	}
	return worst, err
}

// TestMemoryIsCharged compares the real heap with the charged bytes, for statements that are generated
// from the grammar and the function table. If it fails for new code, allocate with package alloc.
func TestMemoryIsCharged(t *testing.T) {
	sample.SkipBulk(t)
	const instances = 64
	host, e := newHostPair(t, 0, 0)
	e.cpu = cpu.NewScheduler(1)
	host.other.cpu = e.cpu
	for _, statement := range hostile.Setup(2000) {
		run(t, e, statement)
	}
	check := func(name string, statements []string) {
		t.Run(name, func(t *testing.T) {
			valid := 0
			for _, statement := range statements {
				worst, err := measure(t, e, host.other, statement)
				for try := 0; try < 3 && worst.excess() > 0; try++ { // a cache may have grown
					worst, err = measure(t, e, host.other, statement)
				}
				if worst.excess() > 0 {
					t.Errorf("%d KiB allocated and %d KiB charged: %.80s ... %s", worst.allocated>>10, worst.charged>>10, statement, statement[max(0, len(statement)-60):])
				}
				if err == nil {
					valid++
				}
			}
			if held := e.memory.Held() + host.other.memory.Held(); valid == 0 || held != 0 {
				t.Errorf("%d statements were valid, and %d bytes are still charged", valid, held)
			}
		})
	}
	check("grammar", hostile.OfGrammar(instances))
	for _, f := range expr.Functions() {
		check(f.Name, hostile.OfFunction(f, instances))
	}
}

// A scan holds all blocks that overlap in decoded form, and each has a buffer for every column.
func TestOverlappingBlocksAreCharged(t *testing.T) {
	const columns, blocks, rows = 2000, 28, 2
	_, e := newHostPair(t, 16<<20, 0)
	var definition strings.Builder
	for i := range columns {
		fmt.Fprintf(&definition, ", c%d BIGINT", i)
	}
	for _, table := range []string{"separate", "overlapping"} {
		run(t, e, "CREATE TABLE "+table+" (ts TIMESTAMP"+definition.String()+")")
		for block := range int64(blocks) {
			statement := "INSERT INTO " + table + " VALUES "
			for row := range int64(rows) {
				offset := block*rows + row
				if table == "overlapping" {
					offset = row*blocks + block
				}
				statement += fmt.Sprintf("(%d%s)", start+offset, strings.Repeat(", 1", columns))
			}
			run(t, e, statement)
		}
	}
	run(t, e, "SELECT * FROM separate")
	run(t, e, "SELECT c1 FROM overlapping")
	if _, _, err := queryAll(t, e, "SELECT * FROM overlapping"); !isNoMemory(err) {
		t.Errorf("got %v, want an out-of-memory error", err)
	}
}

// This is TestMemoryIsCharged for many databases, each of which has a column of its own.
func TestPatternMemoryIsCharged(t *testing.T) {
	sample.SkipBulk(t)
	const databases = 200
	h, e := newHostPair(t, 0, 0)
	e.cpu = cpu.NewScheduler(1)
	h.other.cpu = e.cpu
	for i := range databases {
		h.addDatabase(t, fmt.Sprint("ship", i), fmt.Sprintf("CREATE STABLE $.pumps (ts TIMESTAMP, flow INT, c%d INT) TAGS (hall INT)", i),
			"INSERT INTO $.p1 USING $.pumps TAGS (1) VALUES (NOW, 1, 2)")
	}
	const all = "SELECT * FROM `*`.pumps"
	for _, statement := range []string{
		"SELECT dbname, LAST(*) FROM `*`.pumps PARTITION BY dbname",
		"SELECT ts, flow FROM `*`.pumps ORDER BY ts",
		"EXPLAIN " + all + strings.Repeat(" UNION ALL "+all, 31),
	} {
		worst, err := measure(t, e, h.other, statement)
		for try := 0; try < 3 && worst.excess() > 0; try++ { // a cache may have grown
			worst, err = measure(t, e, h.other, statement)
		}
		if err != nil || worst.excess() > 0 || e.memory.Held() != 0 {
			t.Errorf("%.80s: %d KiB allocated, %d KiB charged, and %d bytes still held: %v", statement, worst.allocated>>10, worst.charged>>10, e.memory.Held(), err)
		}
	}
	statement := all
	for i := range maxPatternMatches / databases {
		statement += fmt.Sprintf(" UNION ALL SELECT * FROM `*`.t%d", i)
	}
	if _, _, err := queryAll(t, e, statement); code(err) != errcode.Invalid {
		t.Errorf("too many matches: got %v", err)
	}
}
