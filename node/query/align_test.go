package query

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// alignHost is a host that leads all groups. It can omit one of them from schema changes.
type alignHost struct {
	*testHost
	piped  bool
	behind id.Group // gets no definitions; zero: all groups do
	calls  int      // Forward fails once this counts down to zero; negative: never
	sent   [][]byte // the bodies of methodAlign
}

func newAlignHost(t *testing.T) *alignHost {
	s := &alignHost{testHost: newTestHost(t, nil), calls: -1}
	s.engine = withCluster(s.engine, s)
	now := time.Now()
	s.engine.config.GraceClock = func() (time.Duration, hlc.Timestamp) { // each drop gets its own id
		now = now.Add(time.Second)
		return 0, hlc.At(now)
	}
	return s
}

func (s *alignHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	if s.calls--; s.calls == -1 {
		return nil, outcome.ErrNotRun
	}
	if method == string(methodAlign) {
		s.sent = append(s.sent, body)
	}
	return s.engine.Handlers()[method](ctx, id.UUID{}, g, body)
}

func (s *alignHost) order(ctx context.Context, g id.Group, o plan.DefinitionRequest) error {
	body, err := json.Marshal(o)
	if err == nil {
		_, err = s.engine.Handlers()[string(rpc.MethodDefine)](ctx, id.UUID{}, g, body)
	}
	return err
}

func (s *alignHost) Define(ctx context.Context, d command.Define) (err error) {
	s.defined++
	o := plan.DefinitionRequest{Number: s.defined, Floor: s.defined, Text: d.Text, Grace: d.Grace, Date: meta.Date{HLCTime: hlc.At(time.Now()), Piped: s.piped}}
	for g := range s.groups {
		if g != s.behind {
			err = errors.Join(err, s.order(ctx, g, o))
		}
	}
	return err
}

func (s *alignHost) align(ctx context.Context) error {
	groups := s.view.Databases[0].Groups
	return s.order(ctx, groups[0], plan.DefinitionRequest{Number: s.defined, Floor: s.defined, Align: groups, Date: meta.Date{HLCTime: hlc.At(time.Now()), Piped: s.piped}})
}

// stables describes the super tables of one group, with their columns in order, and those in its trash.
func (s *alignHost) stables(g id.Group) (live, trash string) {
	describe := func(st *catalog.Stable) string {
		return fmt.Sprintln(st.Name, st.Schema().Version, st.Schema().Time, st.Schema().Columns, st.Schema().Tags())
	}
	for _, st := range s.groups[g].v.Stables() {
		live += describe(st)
	}
	var list []string
	for _, t := range s.groups[g].v.Trashed() {
		if t.Stable != nil {
			list = append(list, fmt.Sprint(t.Grace, describe(t.Stable)))
		}
	}
	slices.Sort(list)
	return live, strings.Join(list, "")
}

const (
	alignBefore = "CREATE STABLE st (ts TIMESTAMP, a INT, s VARCHAR(4)) TAGS (x INT); " +
		"INSERT INTO t USING st TAGS (1) VALUES (NOW, 1, 'a') w USING st TAGS (1) VALUES (NOW, 2, 'b')"
	alignDrop     = "DROP STABLE st"
	alignUndrop   = "UNDROP STABLE st"
	alignRecreate = "DROP STABLE st; CREATE STABLE st (ts TIMESTAMP, a DOUBLE) TAGS (x BOOL)"
	alignSum      = "SELECT SUM(a) FROM st"
)

type alignCase struct {
	grace          time.Duration
	before, missed string // all vgroups have applied before, and only one has applied missed
	lost           bool   // missed has left no trace, unless the database has a pipe
	after          string // runs after the alignment
	emptyTrash     bool   // at the end
	query, want    string
}

// One vgroup has missed some statements. After the alignment it has the super tables of
// the other, wherever the first try was interrupted.
func TestAlignStables(t *testing.T) {
	for _, c := range []alignCase{
		{missed: "CREATE STABLE s2 (ts TIMESTAMP, a INT) TAGS (x INT)", query: "SELECT * FROM s2"},
		{missed: "ALTER STABLE st ADD COLUMN c INT; ALTER STABLE st ADD COLUMN b INT", query: "SELECT SUM(a), COUNT(b) FROM st", want: "3 0"},
		{missed: "ALTER STABLE st ADD TAG y INT", query: alignSum + " WHERE y IS NULL", want: "3"},
		{missed: "ALTER STABLE st MODIFY COLUMN s VARCHAR(9)", query: alignSum, want: "3"},
		{missed: "ALTER STABLE st DROP COLUMN s", query: alignSum, want: "3"},
		{missed: "ALTER STABLE st RENAME TAG x y", query: alignSum + " WHERE y = 1", want: "3"},
		{
			missed: "ALTER STABLE st DROP COLUMN a; ALTER STABLE st ADD COLUMN a DOUBLE; ALTER STABLE st ADD TAG y INT; " +
				"ALTER STABLE st DROP TAG x; ALTER STABLE st ADD TAG x INT",
			query: "SELECT COUNT(a), COUNT(s) FROM st WHERE x IS NULL", want: "0 2",
		},
		{missed: alignDrop, lost: true},
		{missed: alignRecreate, query: "SELECT * FROM st"},
		{missed: alignRecreate, after: "PURGE STABLE st", emptyTrash: true},
		{grace: time.Hour, missed: alignDrop, after: alignUndrop, query: alignSum, want: "3"},
		{grace: time.Hour, missed: alignRecreate, query: "SELECT * FROM st"},
		{grace: time.Hour, missed: alignRecreate + "; " + alignDrop, query: "SHOW STABLES"},
		{grace: time.Hour, before: alignDrop, missed: alignUndrop, query: alignSum, want: "3"},
		{grace: time.Hour, before: alignDrop, missed: alignUndrop + "; ALTER STABLE st DROP COLUMN s; " + alignDrop, after: alignUndrop, query: alignSum, want: "3"},
		{grace: time.Hour, before: alignDrop, missed: "PURGE STABLE st", after: "PURGE STABLE st", emptyTrash: true},
	} {
		for _, piped := range []bool{false, true} {
			for _, behind := range []id.Group{2, 3} {
				t.Run(fmt.Sprint(c.missed, c.grace, piped, behind), func(t *testing.T) { c.run(t, piped, behind) })
			}
		}
	}
}

// defineAll runs statements as definitions. The engine would consult the vgroup that is behind.
func (s *alignHost) defineAll(t *testing.T, ahead id.Group, statements string) {
	for text := range strings.SplitSeq(statements, "; ") {
		if strings.HasPrefix(text, "UNDROP") || strings.HasPrefix(text, "PURGE") {
			text += fmt.Sprint(" ID ", s.groups[ahead].v.Trashed()[0].Dropped)
		}
		if err := s.Define(t.Context(), command.Define{Text: meta.SQL(text), Grace: s.engine.Grace()}); err != nil {
			t.Fatal(err)
		}
	}
}

func (c alignCase) run(t *testing.T, piped bool, behind id.Group) {
	s, ahead := newAlignHost(t), 5-behind
	s.piped, s.engine.config.DropGrace = piped, c.grace
	for _, statements := range []string{alignBefore, c.before} {
		if statements != "" {
			s.mustRun(t, statements)
		}
	}
	s.behind = behind
	s.defineAll(t, ahead, c.missed)
	want, kept := s.stables(ahead)
	if live, trash := s.stables(behind); live == want && trash == kept {
		t.Fatal("the vgroups agree before the alignment")
	} else if c.lost && !piped {
		want = live
	}
	s.behind = 0
	s.defined++
	for calls := 0; ; calls++ {
		s.calls = calls
		if err := s.align(t.Context()); err == nil {
			break
		} else if outcome.Of(err) == outcome.Refused || calls > 20 {
			t.Fatalf("interrupted after %d calls: %v", calls, err)
		}
	}
	s.calls = len(s.groups) // a repeated alignment only reads the states
	if err := s.align(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.calls = -1
	s.checkAligned(t, want, kept)
	if c.after != "" {
		s.defineAll(t, ahead, c.after)
	}
	want, kept = s.stables(ahead)
	for _, body := range s.sent { // delayed duplicates
		for g := range s.groups {
			if _, err := s.engine.Handlers()[string(methodAlign)](t.Context(), id.UUID{}, g, body); err != nil {
				t.Fatal(err)
			}
		}
	}
	for g, r := range s.groups {
		if c.emptyTrash && len(r.v.Trashed()) > 0 {
			t.Errorf("the trash of vgroup %d is not empty", g)
		}
	}
	if s.checkAligned(t, want, kept); c.query == "" {
		return
	}
	if got := s.queryLines(t, c.query); got != c.want {
		t.Errorf("%s: got %q, want %q", c.query, got, c.want)
	}
}

// checkAligned checks that all groups have the live super tables want, and one trash that includes kept.
func (s *alignHost) checkAligned(t *testing.T, want, kept string) {
	t.Helper()
	_, first := s.stables(2)
	for g := range s.groups {
		if live, trash := s.stables(g); live != want || trash != first || !strings.Contains(trash, kept) {
			t.Errorf("vgroup %d has %q and the trash %q, want %q and the trash %q with %q", g, live, trash, want, first, kept)
		}
	}
}

// A plain table that holds the name of a super table goes to the trash.
func TestAlignDisplacesPlainTable(t *testing.T) {
	s := newAlignHost(t)
	s.mustRun(t, "CREATE TABLE t (ts TIMESTAMP, a INT)")
	s.behind = route.ShardOf("t", s.view.Databases[0].Groups) // it has missed DROP TABLE t, too
	s.mustRun(t, "CREATE STABLE t (ts TIMESTAMP, a INT) TAGS (x INT)")
	s.defined++
	if err := s.align(t.Context()); err != nil {
		t.Fatal(err)
	}
	if v := s.groups[s.behind].v; v.Stable("t") == nil || len(v.Trashed()) != 1 || v.Trashed()[0].Table == nil {
		t.Errorf("got the super tables %v and the trash %v, want t in both", v.Stables(), v.Trashed())
	}
}
