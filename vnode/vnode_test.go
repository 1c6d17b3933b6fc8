package vnode

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func TestWriteAndScan(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "d1", Columns: tableColumns(sensorColumns...)})
	if r := write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d1", Rows: numbers(20, 2.5, 2, 10, 1.5, 1)}}}); r.Rows != 2 {
		t.Errorf("got %d rows, want 2", r.Rows)
	}
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d1", Rows: numbers(20, 9, 9)}}})
	wantLines(t, scanText(t, v, scanRequest{Table: "d1"}), "d1 10 1.5 1", "d1 20 9 9")
	wantLines(t, scanText(t, v, scanRequest{Table: "d1", Descending: true, Columns: []string{"n"}, Limit: 1}), "d1 20 9")
}

func TestSuperTable(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	tags := []col.Column{{Name: "site", Type: col.TypeVarchar, Length: 8}, {Name: "floor", Type: col.TypeInt}}
	write(t, v, op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: tags})
	north, south := col.Value{Type: col.TypeVarchar, Text: "north"}, col.Value{Type: col.TypeVarchar, Text: "south"}
	write(t, v, op.CreateChild{Name: "b", Using: op.Using{Stable: "st", TagNames: []string{"site"}, Tags: []col.Value{north}}})
	write(t, v, op.Insert{Tables: []op.TableRows{
		{Table: "b", Rows: numbers(1, 1, 1)},
		{Table: "a", Rows: numbers(2, 2, 2), Using: &op.Using{Stable: "st", Tags: []col.Value{south, {Type: col.TypeInt, Int: 3}}}},
	}})
	wantLines(t, scanText(t, v, scanRequest{Table: "st"}), "a 2 2 2", "b 1 1 1")
	onlyNorth := func(t *catalog.Table) bool { return t.Tags()[0] == north }
	wantLines(t, scanText(t, v, scanRequest{Table: "st", Tables: onlyNorth}), "b 1 1 1")

	write(t, v, addColumn("st", true, col.Column{Name: "s", Type: col.TypeVarchar, Length: 4}))
	write(t, v, alterPumps(sql.AlterDrop, false, "v"))
	wantLines(t, scanText(t, v, scanRequest{Table: "b"}), "b 1 1 NULL")
	write(t, v, op.SetTags{Table: "b", Names: []string{"floor"}, Tags: []col.Value{{Type: col.TypeInt, Int: 5}}})
	if got := v.Table("b").Tags(); got[0] != north || got[1].Int != 5 {
		t.Errorf("got tags %v", got)
	}

	write(t, v, op.Trash{Name: "a"})
	if _, err := v.Write(t.Context(), op.Statement{Op: op.Trash{Name: "a"}}); !errors.Is(err, fault.ErrNoTable) {
		t.Errorf("got %v, want %v", err, fault.ErrNoTable)
	}
	write(t, v, op.Trash{Stable: true, Name: "st"})
	if tables, stables := v.Counts(); tables != 0 || stables != 0 {
		t.Errorf("got %d tables and %d super tables, want none", tables, stables)
	}
}

func TestStatementErrors(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "d1", Columns: tableColumns(sensorColumns...)})
	old := numbers(0, 1, 1)
	old.Timestamps[0] -= int64(3651 * 24 * time.Hour / time.Millisecond)
	long := col.NewRows([]col.Column{{Name: "s", Type: col.TypeVarchar}}, 1)
	long.Timestamps = append(long.Timestamps, testNow.UnixMilli())
	long.Columns[0].AppendBytes([]byte("too long"))
	write(t, v, op.CreateTable{Name: "texts", Columns: tableColumns(col.Column{Name: "s", Type: col.TypeVarchar, Length: 4})})
	for _, c := range []struct {
		name string
		op   op.Op
		want error
	}{
		{"unknown table", op.Insert{Tables: []op.TableRows{{Table: "d2", Rows: numbers(1, 1, 1)}}}, fault.ErrNoTable},
		{"unknown super table", op.CreateChild{Name: "c", Using: op.Using{Stable: "st"}}, fault.ErrNoStable},
		{"exists", op.CreateTable{Name: "d1", Columns: tableColumns(sensorColumns...)}, fault.ErrTableExists},
		{"too old", op.Insert{Tables: []op.TableRows{{Table: "d1", Rows: old}}}, fault.ErrOutOfRange},
		{"too long", op.Insert{Tables: []op.TableRows{{Table: "texts", Rows: long}}}, fault.ErrTooLong},
		{"unknown column", op.Insert{Tables: []op.TableRows{{Table: "d1", Rows: long}}}, fault.ErrNoColumn},
		{"no columns", op.CreateTable{Name: "x", Columns: tableColumns()}, fault.ErrBadStatement},
		{"column twice", addColumn("d1", false, sensorColumns[0]), fault.ErrColumnExists},
		{"drop of a missing super table", op.Trash{Stable: true, Name: "st"}, fault.ErrNoStable},
	} {
		if _, err := v.Write(t.Context(), op.Statement{Op: c.op}); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, err, c.want)
		}
	}
	if r := write(t, v, op.CreateTable{Name: "d1", Columns: tableColumns(sensorColumns...), IfNotExists: true}); !r.Existed {
		t.Errorf("got %+v, want an existing table", r)
	}
}

// The tables that one statement creates are distinct, and rows for the same table are combined.
func TestInsertSeveralTables(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}})
	using := &op.Using{Stable: "st", Tags: []col.Value{{}}}
	if _, err := v.Write(t.Context(), op.Statement{Op: op.Insert{Tables: []op.TableRows{{Table: "st", Using: using, Rows: numbers(1, 1, 1)}}}}); !errors.Is(err, fault.ErrStableExists) {
		t.Errorf("a child with the name of its super table: got %v, want %v", err, fault.ErrStableExists)
	}
	r := write(t, v, op.Insert{Tables: []op.TableRows{
		{Table: "a", Using: using, Rows: numbers(1, 1, 1, 2, 2, 2)},
		{Table: "b", Using: using, Rows: numbers(1, 3, 3)},
		{Table: "a", Using: using, Rows: numbers(1, 4, 4)},
	}})
	if r.Rows != 3 {
		t.Errorf("got %d rows, want 3", r.Rows)
	}
	wantLines(t, scanText(t, v, scanRequest{Table: "st"}), "a 1 4 4", "a 2 2 2", "b 1 3 3")
}

// Rows from another cluster keep their HLC timestamps. A later local write wins even if the other
// cluster's clock is ahead.
func TestForeignRows(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	foreign := func(ahead time.Duration, x float64) op.Op {
		return op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(1, x, 0), Origin: 9, HLCTime: hlc.At(testNow.Add(ahead))}}}
	}
	write(t, v, foreign(time.Minute, 1))
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(1, 2, 0)}}})
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), "d 1 2 0")
	write(t, v, foreign(-time.Minute, 3))
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), "d 1 2 0")
}

// Rows that carry their own version may be written again in different blocks. No row is lost.
func TestVersionedRowsWrittenTwice(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	for _, origin := range []id.Cluster{9, testCluster} {
		for _, rows := range []*col.Rows{numbers(1, 1, 1, 2, 2, 2, 3, 3, 3), numbers(1, 1, 1)} {
			write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: rows, Origin: origin, HLCTime: hlc.At(testNow)}}})
			wantLines(t, scanText(t, v, scanRequest{Table: "d"}), "d 1 1 1", "d 2 2 2", "d 3 3 3")
		}
	}
}

// A statement that is proposed twice takes effect once (R46).
func TestStatementIDs(t *testing.T) {
	dir := t.TempDir()
	v, _ := leader(t, testConfig(dir))
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	insert := func(seq uint64, x float64) op.Statement {
		return op.Statement{ID: op.StatementID{Boot: 9, Seq: seq}, Op: op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(1, x, 0)}}}}
	}
	for _, s := range []op.Statement{insert(1, 1), insert(2, 2), insert(1, 1)} {
		if r, err := v.Write(t.Context(), s); err != nil || r.Rows != 1 {
			t.Fatalf("got %+v, %v", r, err)
		}
	}
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), "d 1 2 0")
	drop := op.Statement{ID: op.StatementID{Boot: 9, Seq: 3}, Op: op.Trash{Name: "d"}}
	for range 2 {
		if _, err := v.Write(t.Context(), drop); err != nil {
			t.Fatalf("got %v, want the first result", err)
		}
	}
}

// After a restart, the leader deduplicates the statement ids of the log's last 30 seconds, and no
// older ones.
func TestStatementIDsSurvive(t *testing.T) {
	cfg := testConfig(t.TempDir())
	v, l := leader(t, cfg)
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	insert := func(seq uint64, x float64) op.Statement {
		return op.Statement{ID: op.StatementID{Boot: 9, Seq: seq}, Op: op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(1, x, 0)}}}}
	}
	for seq := range uint64(3) {
		if _, err := v.Write(t.Context(), insert(seq, float64(seq))); err != nil {
			t.Fatal(err)
		}
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
	v = openTest(t, cfg, l)
	now := testNow
	v.now = func() time.Time { return now }
	l.Replica = v
	lead(t, v)
	if _, err := v.Write(t.Context(), insert(0, 0)); err != nil {
		t.Fatal(err)
	}
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), "d 1 2 0")
	const more = 32
	for seq := range uint64(more) { // a single clock jump would not expire any id
		now = now.Add(apply.DedupTTL / (more - 2))
		if _, err := v.Write(t.Context(), insert(10+seq, 7)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := v.Write(t.Context(), insert(0, 0)); err != nil {
		t.Fatal(err)
	}
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), "d 1 0 0")
	for range 2 {
		if _, err := checkpoint(v); err != nil {
			t.Fatal(err)
		}
	}
	write(t, v, noChange)
	if n := v.current.Load().DedupLen(); n != more {
		t.Errorf("got %d ids in memory, want %d", n, more)
	}
}

// A queued statement is dropped if its caller cancels, and is refused if the leader changes. A
// canceled statement that was already proposed has an unknown outcome.
func TestWaitingStatements(t *testing.T) {
	v, l := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	insert := func(x float64) op.Statement {
		return op.Statement{Op: op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(x, x, 0)}}}}
	}
	hang, hanging := make(chan struct{}), make(chan struct{})
	l.After = func(int) error { close(hanging); <-hang; return nil }
	ctx, cancel := context.WithCancelCause(t.Context())
	errs := make(chan error, 3)
	go func() { _, err := v.Write(ctx, insert(1)); errs <- err }()
	<-hanging
	l.After = nil
	gone, cancelGone := context.WithCancel(t.Context())
	cancelGone()
	if _, err := v.Write(gone, insert(2)); !errors.Is(err, context.Canceled) || errors.Is(err, consensus.ErrUnknownOutcome) {
		t.Errorf("a statement not proposed: got %v", err)
	}
	cause := errors.New("client gone")
	cancel(cause)
	if err := <-errs; !errors.Is(err, consensus.ErrUnknownOutcome) || !errors.Is(err, cause) {
		t.Errorf("a statement in flight: got %v", err)
	}
	go func() { _, err := v.Write(t.Context(), insert(3)); errs <- err }()
	for waits := false; !waits; {
		v.batcher.mu.Lock()
		waits = len(v.batcher.mu.queue) == 2
		v.batcher.mu.Unlock()
	}
	other := id.UUID{2}
	v.LeaderChanged(2, other, false)
	var notLeader *consensus.NotLeaderError
	if err := <-errs; !errors.As(err, &notLeader) || notLeader.Leader != other {
		t.Errorf("a statement of a deposed leader: got %v", err)
	}
	if _, err := v.Write(t.Context(), insert(4)); !errors.As(err, &notLeader) {
		t.Errorf("a statement at a follower: got %v", err)
	}
	close(hang)
	v.LeaderChanged(3, id.UUID{1}, true)
	write(t, v, insert(5).Op)
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), "d 1 1 0", "d 5 5 0")
}

// Queued statements are proposed together in one entry.
func TestBatching(t *testing.T) {
	v, l := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	hang, hanging := make(chan struct{}), make(chan struct{})
	l.After = func(n int) error {
		if n == 2 {
			close(hanging)
			<-hang
		}
		return nil
	}
	const writers = 50
	errs := make(chan error, writers+1)
	insert := func(x float64) {
		_, err := v.Write(t.Context(), op.Statement{Op: op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(x, x, 0)}}}})
		errs <- err
	}
	go insert(0)
	<-hanging
	for i := range writers {
		go insert(float64(i + 1))
	}
	for waiting := 0; waiting < writers; {
		v.batcher.mu.Lock()
		waiting = len(v.batcher.mu.queue)
		v.batcher.mu.Unlock()
	}
	close(hang)
	for range writers + 1 {
		if err := <-errs; err != nil {
			t.Fatal(err)
		}
	}
	if len(l.Entries) != 3 {
		t.Errorf("got %d entries, want 3", len(l.Entries))
	}
	if got := len(scanText(t, v, scanRequest{Table: "d"})); got != writers+1 {
		t.Errorf("got %d rows, want %d", got, writers+1)
	}
}

// Rows that are older than KEEP by the log's time are invisible, and compaction removes them.
func TestKeep(t *testing.T) {
	cfg := testConfig(t.TempDir())
	cfg.Keep = time.Hour
	v, _ := leader(t, cfg)
	now := testNow
	v.now = func() time.Time { return now }
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(0, 1, 1)}}})
	flushAndCompact(t, v)
	now = now.Add(time.Hour + time.Minute)
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), "d 0 1 1")
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(3_600_000, 2, 2)}}})
	ageTo(t, v, now)
	wantLines(t, scanText(t, v, scanRequest{Table: "d"}), "d 3600000 2 2")
	before, err := v.Digest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	flushAndCompact(t, v)
	after, err := v.Digest(t.Context())
	if err != nil || before != after {
		t.Errorf("got %+v, %v after compaction, want %+v", after, err, before)
	}
	if n := countBlocks(t, v); n != 1 {
		t.Errorf("got %d blocks, want 1", n)
	}
}

func countKeys(t testing.TB, v *Vnode, prefix byte) int {
	t.Helper()
	view := v.current.Load().OpenAll()
	defer view.Close()
	n := 0
	if err := view.Walk([]byte{prefix}, func(_, _ []byte) error { n++; return nil }); err != nil {
		t.Fatal(err)
	}
	return n
}

// The blocks and records of dropped tables are removed.
func TestDroppedTablesAreRemoved(t *testing.T) {
	cfg := testConfig(t.TempDir())
	v, l := leader(t, cfg)
	write(t, v, op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}})
	using := &op.Using{Stable: "st", Tags: []col.Value{{}}}
	for _, name := range []string{"a", "b", "c"} {
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: name, Using: using, Rows: numbers(1, 1, 1, 2, 2, 2)}}})
	}
	flushAndCompact(t, v)
	write(t, v, op.Trash{Name: "a"})
	write(t, v, op.Trash{Stable: true, Name: "st"})
	if err := v.Close(); err != nil { // the remaining garbage must be found after a restart
		t.Fatal(err)
	}
	v = openTest(t, cfg, l)
	flushAndCompact(t, v)
	if n := countBlocks(t, v) + countKeys(t, v, catalog.KeyObject); n != 0 {
		t.Errorf("got %d blocks and tables, want none", n)
	}

}

func TestAccountCannotFillTheQueue(t *testing.T) {
	cfg, account := testConfig(t.TempDir()), ""
	cfg.QueueBytes = 6400
	cfg.Account = func(context.Context) string { return account }
	v := &Vnode{cfg: cfg}
	b := newBatcher(v)
	for _, empty := range []func(){func() { b.nextEntry() }, func() { b.leaderChanged(id.UUID{}, false) }} {
		b.leaderChanged(id.UUID{1}, true)
		for _, account = range []string{"a", "b", "c"} {
			queued := 0
			for b.push(&waiter{ctx: t.Context(), statement: make([]byte, 50), done: make(chan writeResult, 1)}) == nil {
				queued++
			}
			if queued == 0 {
				t.Errorf("no room for account %s", account)
			}
		}
		if empty(); b.bytes.Used() != 0 {
			t.Errorf("the empty queue holds %d bytes", b.bytes.Used())
		}
	}
}

// checkpoint flushes a replica and returns its checkpoint.
func checkpoint(v *Vnode) (id.Index, error) {
	if err := v.current.Load().store.Flush(context.Background()); err != nil {
		return 0, err
	}
	return v.Checkpoint(context.Background())
}
