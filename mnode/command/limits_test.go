package command

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

// TestLimits checks that a command may reach each limit, and is rejected one above it.
func TestLimits(t *testing.T) {
	text := func(n int) string { return strings.Repeat("x", n) }
	names := func(n int) (list []string) {
		for i := range n {
			list = append(list, fmt.Sprint(i))
		}
		return list
	}
	pipe := func(name string, c PipeChange) Command {
		c.Hosts = append(c.Hosts, "x")
		return CreatePipe{Name: name, Change: c}
	}
	withGroups := func(v *meta.View, n int) { // the groups of d, and placeholders
		for len(v.Groups) < n {
			v.Groups = append(v.Groups, meta.Group{ID: v.NextGroup})
			v.NextGroup++
		}
	}
	rollup := func(v *meta.View, existing int, owner string) Command {
		v.Databases[0].Rollups = slices.Repeat([]meta.Rollup{{Owner: owner}}, existing)
		return CreateRollup{Rollup: meta.Rollup{Name: "r", Owner: owner, Source: sql.TableName{Database: "d", Name: "s"}, Target: sql.TableName{Database: "d", Name: "t"}}}
	}
	for name, c := range map[string]struct {
		limit int
		reach func(v *meta.View, n int) Command // prepares v, and returns a command that reaches n
	}{
		"user name":   {maxUser, func(_ *meta.View, n int) Command { return CreateUser{Name: text(n), Hash: testHash} }},
		"end point":   {meta.MaxEndPoint, func(_ *meta.View, n int) Command { return CreateDnode{EndPoint: text(n-2) + ":1"} }},
		"setting":     {maxSettingBytes, func(_ *meta.View, n int) Command { return SetSetting{Value: text(n)} }},
		"pipe name":   {sql.MaxDatabaseName, func(_ *meta.View, n int) Command { return pipe(text(n), PipeChange{}) }},
		"pipe's list": {maxPipeDatabases, func(_ *meta.View, n int) Command { return pipe("p", PipeChange{Databases: names(n)}) }},
		"sink hosts":  {meta.MaxSinkHosts, func(_ *meta.View, n int) Command { return pipe("p", PipeChange{Hosts: names(n - 1)}) }},
		"sink bytes": {maxSinkBytes, func(_ *meta.View, n int) Command {
			return pipe("p", PipeChange{User: "u", Password: text(n - len("http://xu"))})
		}},
		"queued bytes":  {maxDefinitionBytes, func(_ *meta.View, n int) Command { return Define{Database: "d", Text: meta.SQL(text(n))} }},
		"rollups":       {maxRollups, func(v *meta.View, n int) Command { return rollup(v, n-1, meta.Root) }},
		"owned rollups": {maxAccountRollups, func(v *meta.View, n int) Command { return rollup(v, n-1, "u") }},
		"views": {maxViews, func(v *meta.View, n int) Command {
			v.Trash = []meta.TrashedDatabase{{Database: meta.Database{Views: make([]meta.SQLView, n-1)}}}
			return CreateView{Database: "d", View: meta.SQLView{Name: "v"}}
		}},
		"view bytes": {maxViewBytes, func(v *meta.View, n int) Command {
			v.Databases[0].Views = []meta.SQLView{{Name: "a", Query: meta.SQL(text(n - 1))}, {Name: "v", Query: "replaced"}}
			return CreateView{Database: "d", View: meta.SQLView{Name: "v", Query: "x"}, OrReplace: true}
		}},
		"rules": {maxRules, func(_ *meta.View, n int) Command {
			return SetPlacement{meta.Placement{Rules: slices.Repeat([]meta.Rule{{Dnode: 1, Role: meta.Voter}}, n)}}
		}},
		"ended terms": {maxEnded, func(_ *meta.View, n int) Command {
			return NoteFailover{meta.Failover{Name: consensus.Leadership{Group: 1, Term: 1}, To: 1, Ended: make([]consensus.Leadership, n)}}
		}},
		"dnodes": {maxDnodes, func(v *meta.View, n int) Command {
			v.Dnodes = make([]meta.Dnode, n-1)
			return CreateDnode{EndPoint: "b:1"}
		}},
		"databases": {maxDatabases, func(v *meta.View, n int) Command {
			v.Databases = make([]meta.Database, n-1)
			return onFirstDnode("e", "")
		}},
		"definitions": {maxDefinitions, func(v *meta.View, n int) Command {
			v.Definitions = make([]meta.Definition, n-1)
			return Define{Database: "d"}
		}},
		"share of definitions": {maxDefinitions / 2, func(v *meta.View, n int) Command {
			v.Definitions = slices.Repeat([]meta.Definition{{Account: "u"}}, n-1)
			return Define{Database: "d", Account: "u"}
		}},
		"groups": {maxGroups, func(v *meta.View, n int) Command { withGroups(v, n-2); return onFirstDnode("e", "") }},
		"groups, placed again": {maxGroups, func(v *meta.View, n int) Command {
			withGroups(v, n-1)
			return PlaceGroup{Group: 2, Epoch: v.Groups[1].Epoch, Hosts: []id.Host{1}}
		}},
		"groups, split": {maxGroups, func(v *meta.View, n int) Command {
			withGroups(v, n-4)
			v.Databases[0].Ready = true
			return SplitDatabase{Name: "d", Vgroups: 4, Hosts: [][]id.Host{{1}, {1}, {1}, {1}}}
		}},
		"skips": {maxSkips, func(v *meta.View, n int) Command {
			v.Pipes, v.Skips = []meta.Pipe{{Name: "p"}}, make([]meta.Skip, n-1)
			return SkipEntries{meta.Skip{Pipe: "p", First: 1, Last: 1}}
		}},
		"leases": {maxLeases, func(v *meta.View, n int) Command {
			v.Leases = make([]lease.Record, n-1)
			return SwapLease{Name: "l", Term: 1, Holder: lease.Holder{Session: 1, User: meta.Root}}
		}},
		"share of leases": {maxLeases / 4, func(v *meta.View, n int) Command {
			v.Users = append(v.Users, meta.User{Name: "u"})
			v.Leases = slices.Repeat([]lease.Record{{Holder: lease.Holder{User: "u"}}}, n-1)
			return SwapLease{Name: "d.l", Term: 1, Holder: lease.Holder{Session: 1, User: "u"}}
		}},
	} {
		for _, n := range []int{c.limit, c.limit + 1} {
			v, _ := newCluster()
			err := c.reach(v, n).apply(v, t0).Error()
			expect.Equal(t, err == nil, n == c.limit, name, n, err)
		}
	}
}

func TestCheckEndPoint(t *testing.T) {
	for endPoint, valid := range map[string]bool{"a:1": true, "[::1]:1": true, ":1": false, "a:": false, "a": false, "a b:1": false} {
		expect.Equal(t, CheckEndPoint(endPoint) == nil, valid, endPoint)
	}
}

func TestListsAreBounded(t *testing.T) {
	v, run := newCluster()
	for i := range meta.MaxSources + 1 {
		run(NoteFailover{meta.Failover{Name: consensus.Leadership{Group: 1, Term: id.Term(i + 1)}, To: 1}})
		run(NoteBlackout{meta.Blackout{From: t0.Add(time.Duration(i)), Until: t0.Add(time.Hour)}})
		run(AddSources{Database: "d", Clusters: []id.Cluster{id.Cluster(i)}})
	}
	expect.Equal(t, len(v.Blackouts), meta.MaxFailovers)
	expect.Equal(t, v.Failovers[0].Name.Term, meta.MaxSources+2-meta.MaxFailovers)
	expect.Equal(t, len(v.Databases[0].Sources), meta.MaxSources)

	// An account that holds half of a list loses its own oldest element instead.
	for list, want := range map[string]int{"abb": 1, "aabb": 2, "aaabb": 0} {
		expect.Equal(t, evictionIndex(strings.Split(list, ""), "b", strings.Clone), want, list)
	}
}

func TestTrashIsBounded(t *testing.T) {
	// Each letter drops a database of that name. It has existed for an hour if the letter is in upper case, and
	// otherwise for a millisecond less.
	for _, c := range []struct {
		level                 level.Level
		drops, trash, refused string
	}{
		{level.Seventh, "abcdefghiJ", "abcdefghJ", "i"},
		{level.Seventh, "Abaaaaa", "Abaaa", ""},
		{level.Seventh, "Iabcdefghia", "Ibcdefgha", "i"},
		{level.Seventh, "ABCDEFGHIJKLMNOPQAa", "ABCDEFGHIJKLMNOP", "QAa"},
		{level.Seventh, "aBCDEFGHIJKLMNOPAqa", "BCDEFGHIJKLMNOPa", "Aq"},
		{level.Sixth, "Abcde", "Acde", ""},
		{level.Sixth, "ABCDEFGHIJKLMNOPQ", "BCDEFGHIJKLMNOPQ", ""},
	} {
		v, _ := newCluster()
		v.Level = c.level
		var trash, refused string
		for i, letter := range strings.Split(c.drops, "") {
			name, created, life := "db_"+strings.ToLower(letter), t0.Add(time.Duration(i)*time.Minute), time.Hour
			if strings.HasSuffix(name, letter) {
				life -= time.Millisecond
			}
			onFirstDnode(name, "").apply(v, created)
			mutableDatabase(v, name).Ready = true
			if err := (DropDatabase{Name: name, Grace: meta.Grace{Dropped: created.Add(life).UnixMilli()}}).apply(v, t0).Err; err != nil {
				refused += letter
				expect.Equal(t, strings.HasSuffix(err.Text, "DROP DATABASE "+name+" PURGE"), true, err)
				expect.Equal(t, DropDatabase{Name: name}.apply(v, t0).Err, nil, c)
			}
		}

		for _, db := range v.Trash {
			letter := strings.TrimPrefix(db.Name, "db_")
			if !isScratch(db) {
				letter = strings.ToUpper(letter)
			}
			trash += letter
		}
		expect.Equal(t, trash, c.trash, c)
		expect.Equal(t, refused, c.refused, c)
	}
}

// A directory cannot be abandoned if it has the only usable copy of a formed vgroup.
func TestCheckRestorable(t *testing.T) {
	for setup, want := range map[string]bool{
		"database d 12":                     true,
		"database d 2":                      true,
		"database d 1":                      false,
		"CreateDatabase Name:d Hosts:[[1]]": true,
		"database d 1; AddMember Group:2 Dnode:2 UUID:@b":                                     false,
		"database d 2; AddMember Group:2 Dnode:1 UUID:@a":                                     true,
		"database d 1; DropDatabase Name:d Grace:{Dropped:1}":                                 false,
		`database d 12; RestoreDnode Dnode:2; AdmitDnode EndPoint:"b:1" UUID:@x Vouched:true`: false,
	} {
		s := newScript(t)
		s.prepare("hosts b; " + setup)
		expect.Equal(t, CheckRestorable(s.v, 1) == nil, want, setup)
	}
}

func TestProhibitions(t *testing.T) {
	for _, c := range []struct{ forbids, allows Command }{
		{AlterUser{Hash: testHash}, AlterUser{}},
		{AlterUser{Account: Account{Sysinfo: new(false)}}, AlterUser{Account: Account{Sysinfo: new(true)}}},
		{SetMaxBackfill{Limit: 1}, SetMaxBackfill{}},
		{SetReadOnly{On: true}, SetReadOnly{}},
	} {
		_, first := ProhibitionOf(c.forbids)
		_, second := ProhibitionOf(c.allows)
		expect.Equal(t, first && !second, true, c)
	}
}
