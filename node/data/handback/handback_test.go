package handback

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// The position of the standby's last entry.
const (
	lastIndex id.Index = 10
	lastTerm  id.Term  = 2
)

// The histories that a replica can have after the boot.
var (
	undecided   = terms.History{{Term: lastTerm, First: 2, Last: lastIndex - 1}}
	committed   = terms.History{{Term: lastTerm, First: 2, Last: lastIndex}, {Term: 3, First: lastIndex + 1, Last: 20}}
	overwritten = terms.History{{Term: lastTerm, First: 2, Last: lastIndex - 1}, {Term: 3, First: lastIndex, Last: 20}}
	snapshotted = terms.History{{Term: lastTerm, First: 2, Last: lastIndex - 1}, {Term: 3, First: 20, Last: 20}}
)

// history implements Groups for a replica that has applied the entries that it describes. If it is nil, no replica runs.
type history struct {
	terms.History
	firstTerm id.Term
}

func (h *history) Read(context.Context, id.Group) error { return nil }

func (h *history) Status(id.Group) (consensus.Status, bool) {
	if h.History == nil {
		return consensus.Status{}, false
	}
	last := h.History[len(h.History)-1].Last
	return consensus.Status{Commit: last, Applied: last, Terms: h.History, FirstTerm: h.firstTerm}, true
}

// A pair is a standby that has booted, and a master that lacks the standby's last entry. It implements Host for both.
type pair struct {
	t    *testing.T
	dir  string
	view *meta.View
	log  bytes.Buffer

	standby *vnode.Vnode
	wal     *waltest.MemoryLog
	own     history
	service *Service

	masters  map[id.Group]*vnode.Vnode
	theirs   history
	refusal  error // if not nil, the result of each call
	calls    int
	voterErr error // if not nil, the result of each question to the other voter
}

func (p *pair) Started() <-chan struct{} { return nil }
func (p *pair) Self() id.UUID            { return id.UUID{1} }
func (p *pair) View() *meta.View         { return p.view }

func (p *pair) Vnode(g id.Group) (*vnode.Vnode, bool) { return p.masters[g], p.masters[g] != nil }

func (p *pair) Forward(ctx context.Context, g id.Group, _ string, body []byte) ([]byte, error) {
	p.calls++
	if p.refusal != nil {
		return nil, p.refusal
	}
	master := &Service{Config: Config{Host: p, Groups: &p.theirs}}
	_, serve := Method.Serve(master.Serve)
	return serve(ctx, p.Self(), g, body)
}

func (p *pair) Ask(ctx context.Context, _ id.UUID, g id.Group, _ string, body []byte) ([]byte, error) {
	if p.voterErr != nil {
		return nil, p.voterErr
	}
	_, serve := MethodRemembers.Serve((&Service{Config: Config{Groups: &p.theirs}}).ServeRemembers)
	return serve(ctx, p.Self(), g, body)
}

// newPair returns a pair with the table p. The standby's last entry, in the log of g, has the statement last.
func newPair(t *testing.T, g id.Group, last op.Op) *pair {
	p := &pair{t: t, dir: t.TempDir(), wal: waltest.NewMemoryLog(), own: history{History: undecided}, theirs: history{History: overwritten}}
	members := []meta.Member{{Dnode: 1, UUID: p.Self()}, {Dnode: 2, UUID: id.UUID{2}}}
	p.view = &meta.View{
		Dnodes:    []meta.Dnode{{ID: 1, UUID: p.Self()}, {ID: 2, UUID: id.UUID{2}}},
		NextGroup: 9,
		Groups:    []meta.Group{{ID: id.Mnode, Members: members}, {ID: vtest.Group, Database: "d", Members: members}},
		Databases: []meta.Database{{Name: "d", Groups: []id.Group{vtest.Group}}},
	}
	p.view.Cluster.ID = vtest.Cluster

	master, _ := replica.Leader(t, vnode.Config{Group: vtest.Group})
	standby, entries := replica.Leader(t, vnode.Config{Group: vtest.Group})
	p.masters, p.standby = map[id.Group]*vnode.Vnode{vtest.Group: master}, standby
	vtest.WriteEach(t, master, vtest.CreatePumps, vtest.Pump(0, 9, 9))
	vtest.WriteEach(t, standby, vtest.CreatePumps, vtest.Pump(0, 9, 9), last)

	p.wal.Do([]wal.Op{
		{Group: g, Start: &wal.Position{Index: lastIndex - 1, Term: lastTerm}, Hard: &wal.HardState{Term: lastTerm, Commit: lastIndex - 1}},
		{Group: g, Entries: []wal.Entry{{Index: lastIndex, Term: lastTerm, Data: entries.Entries[len(entries.Entries)-1].Data}}},
	})
	p.boot()
	return p
}

func (p *pair) open() {
	var err error
	p.service, err = Open(Config{DataDir: p.dir, Host: p, Groups: &p.own, Log: slog.New(slog.NewTextHandler(&p.log, nil))})
	vtest.Must(p.t, err)
}

func (p *pair) boot() {
	p.open()
	p.service.SaveUncommitted(p.wal)
	p.service.Opened(vtest.Group, p.standby)
}

// step runs one step after all backoffs have ended.
func (p *pair) step() {
	for _, e := range p.service.entries {
		e.retryAt = time.Time{}
	}
	p.service.step(p.t.Context())
}

// check checks the rows of table p in a master, and whether the standby still has its file.
func (p *pair) check(g id.Group, want string, hasFile bool) {
	p.t.Helper()
	expect.Equal(p.t, strings.Join(vtest.ScanText(p.t, p.masters[g], vtest.ScanRequest{Table: "p"}), ", "), want)
	_, err := os.Stat(filepath.Join(p.dir, fileName))
	expect.Equal(p.t, err == nil, hasFile, "the file exists")
}

func (p *pair) countLog(text string) int { return strings.Count(p.log.String(), text) }

const (
	withoutRow = "p 0 9 9"
	withRow    = "p 0 9 9, p 1 1 1"
)

func TestOnlyLostEntryIsHandedBack(t *testing.T) {
	for name, c := range map[string]struct {
		own, theirs terms.History
		want        string
		calls       int
	}{
		"undecided":                   {undecided, overwritten, withoutRow, 0},
		"no replica runs":             {nil, overwritten, withoutRow, 0},
		"committed":                   {committed, committed, withoutRow, 0},
		"overwritten":                 {overwritten, overwritten, withRow, 2},
		"committed before a snapshot": {snapshotted, committed, withoutRow, 1},
		"overwritten by a snapshot":   {snapshotted, overwritten, withRow, 2},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t, vtest.Group, vtest.Pump(1, 1, 1))
			p.check(vtest.Group, withoutRow, true)

			p.own.History, p.theirs.History = c.own, c.theirs
			p.step()
			p.check(vtest.Group, c.want, len(c.own) < 2)
			expect.Equal(t, p.calls, c.calls)
		})
	}
}

func TestOnlyForgettableEntryIsHandedBack(t *testing.T) {
	for name, c := range map[string]struct {
		firstTerm id.Term
		err       error
		want      string
		waits     bool
	}{
		"the voter has run ever since":  {lastTerm, nil, withoutRow, false},
		"it has restarted":              {lastTerm + 1, nil, withRow, false},
		"it does not respond":           {lastTerm, context.DeadlineExceeded, withoutRow, true},
		"it is of the previous release": {lastTerm, peer.ErrNoMethod, withRow, false},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t, vtest.Group, vtest.Pump(1, 1, 1))
			p.own.History, p.theirs.firstTerm, p.voterErr = overwritten, c.firstTerm, c.err
			p.step()
			p.check(vtest.Group, c.want, c.waits)
		})
	}
}

func TestRowsWaitForTableInTrash(t *testing.T) {
	p := newPair(t, vtest.Group, vtest.Pump(1, 1, 1))
	grace := catalog.Grace{Dropped: 1, Until: 2}
	vtest.Write(t, p.masters[vtest.Group], op.Trash{Name: "p", Grace: grace})
	p.own.History = overwritten
	p.step()
	expect.Equal(t, p.countLog("is in the trash"), 1)

	vtest.Write(t, p.masters[vtest.Group], op.Undrop{Name: "p", Dropped: grace.Dropped})
	p.step()
	p.check(vtest.Group, withRow, false)
}

// The master refuses the call for a while. Meanwhile, the standby restarts and boots.
func TestRowsWaitForMaster(t *testing.T) {
	p := newPair(t, vtest.Group, vtest.Pump(1, 1, 1))
	p.boot()
	expect.Equal(t, len(p.service.entries), 1, "after two boots")

	p.own.History, p.refusal = overwritten, peer.ErrNoMethod
	p.step()
	p.step()
	expect.Equal(t, p.countLog("is delayed"), 1)
	p.open()
	p.step()
	p.check(vtest.Group, withoutRow, true)

	p.refusal = nil
	p.step()
	p.check(vtest.Group, withRow, false)
	expect.Equal(t, p.countLog("level=WARN")+p.countLog("level=ERROR"), 0, p.log.String())
}

// The database is split while the standby is away, so the standby removes its replica as soon as it returns.
func TestRowsFollowSplit(t *testing.T) {
	p := newPair(t, vtest.Group, vtest.Pump(1, 1, 1))
	old := p.masters[vtest.Group]
	vtest.Write(t, old, vtest.AlterPumps(sql.AlterDrop, false, old.Table("p").Schema().Live()[0].Name))

	successors := []id.Group{3, 4}
	g := successors[meta.Shard("p", len(successors))]
	p.masters[g], _ = replica.Leader(t, vnode.Config{Group: g})
	split := vtest.SplitInto(old, p.masters[g])
	split.Finish(t, split.Shipper(), 1)

	p.view.Groups, p.view.Databases[0].Groups, p.own.History = p.view.Groups[:1], successors, nil
	vtest.Must(t, p.standby.Close())
	p.step()
	p.check(g, "p 0 9, p 1 1", false)
}

func TestLargeEntryTakesSeveralCalls(t *testing.T) {
	var wide op.Insert
	for i := range maxRequestBlocks + 1 {
		child := vtest.Pump(1, 1, 1).Tables[0]
		child.Table = fmt.Sprint("p", i)
		wide.Tables = append(wide.Tables, child)
	}

	p := newPair(t, vtest.Group, wide)
	p.own.History = overwritten
	p.step()
	expect.Equal(t, len(p.masters[vtest.Group].Tables()), 1+len(wide.Tables))
	expect.Equal(t, p.calls, 3)
}

func TestOtherStatementsAreOnlyLogged(t *testing.T) {
	for g, want := range map[id.Group]string{vtest.Group: "Delete p", id.Mnode: "metadata"} {
		p := newPair(t, g, op.Delete{Table: "p", Range: block.Range{}.OrAllTime()})
		p.own.History = overwritten
		p.step()
		p.check(vtest.Group, withoutRow, false)
		expect.Equal(t, p.countLog(want), 1, p.log.String())
	}
}

func TestDroppedDatabaseEndsTheWait(t *testing.T) {
	p := newPair(t, vtest.Group, vtest.Pump(1, 1, 1))
	p.view.Groups, p.view.Databases, p.own.History = nil, nil, nil
	p.step()
	p.check(vtest.Group, withoutRow, false)
}

func TestFailedSaveIsRepeated(t *testing.T) {
	p := newPair(t, vtest.Group, vtest.Pump(1, 1, 1))
	vtest.Must(t, os.RemoveAll(p.dir))
	p.boot()
	p.step()
	expect.Equal(t, p.countLog("level=WARN"), 1)

	vtest.Must(t, os.Mkdir(p.dir, 0o700))
	p.step()
	p.check(vtest.Group, withoutRow, true)
}

func TestDamagedFileDoesNotStopTheStart(t *testing.T) {
	p := newPair(t, vtest.Group, vtest.Pump(1, 1, 1))
	vtest.Must(t, os.Truncate(filepath.Join(p.dir, fileName), 20))
	p.boot()
	expect.Equal(t, p.countLog("are damaged"), 1)

	p.own.History = overwritten
	p.step()
	p.check(vtest.Group, withRow, false)
}

func exampleEntries() []*entry {
	rows := []op.LoggedRows{
		{Statement: op.StatementID{Boot: 1, Seq: 2}, Version: block.Version{HLCTime: 3, Origin: 4}, Table: "t", Created: 5, Block: []byte("one")},
		{Version: block.Oldest, Table: "p", Stable: "st", Tags: vtest.Ints(6, 7), TTLDays: 8, Created: 9, Block: []byte("two")},
	}
	return []*entry{
		{group: 2, index: 300, term: 4, database: "d", data: []byte("entry")},
		{group: 3, index: 5, term: 6, database: "e", extracted: true, rows: rows, omitted: []string{"Delete t"}},
	}
}

func TestFormats(t *testing.T) {
	s := &Service{Config: Config{DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}, entries: exampleEntries(), unsaved: true}
	s.save()
	file, err := os.ReadFile(s.path())
	vtest.Must(t, err)
	golden.CheckFormat(t, "file.golden", []byte(hex.Dump(file)))

	opened, err := Open(s.Config)
	vtest.Must(t, err)
	expect.Equal(t, encodeEntries(opened.entries), encodeEntries(s.entries))

	var messages bytes.Buffer
	for _, m := range []any{
		request{Index: 300, Term: 4}, request{Rows: op.AppendLoggedRows(nil, s.entries[1].rows)},
		response{Committed: true}, response{Written: 2, Refused: []string{"a reason"}},
	} {
		vtest.Must(t, json.NewEncoder(&messages).Encode(m))
	}
	golden.CheckFormat(t, "calls.golden", messages.Bytes())
}

// FuzzFile checks that an accepted file can be written and read again.
func FuzzFile(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(encodeEntries(exampleEntries()))
	f.Fuzz(func(t *testing.T, content []byte) {
		entries, err := decodeEntries(content)
		if err != nil {
			return
		}
		again, err := decodeEntries(encodeEntries(entries))
		vtest.Must(t, err)
		expect.Equal(t, encodeEntries(again), encodeEntries(entries))
	})
}
