package meta

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/literal"
)

// parse returns the value with the given fields; see package literal. Later texts override earlier ones.
func parse[T any](t *testing.T, texts ...string) *T {
	t.Helper()
	x := new(T)
	for _, text := range texts {
		if err := literal.Parse(text, x); err != nil {
			t.Fatal(err)
		}
	}
	return x
}

// trueOf returns the names of the results that are true. Names and results alternate.
func trueOf(pairs ...any) string {
	var names []string
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1].(bool) {
			names = append(names, pairs[i].(string))
		}
	}
	return strings.Join(names, " ")
}

func found[T any](_ T, ok bool) bool { return ok }

// twoSites has two voters in the east and one in the west. The others cannot hold voting replicas.
const twoSites = `Dnodes:[{ID:1 UUID:@a Labels:{Site:east Rack:r}} {ID:2 UUID:@b Labels:{Site:east}} {ID:3 UUID:@c Labels:{Site:west}} ` +
	`{ID:4 UUID:@d Dropping:true Labels:{Site:north}} {ID:5 UUID:@e Learner:true} {ID:6 UUID:@f Dropped:true EndPoint:f} {ID:7 EndPoint:g}]`

func TestHosts(t *testing.T) {
	v := parse[View](t, twoSites)
	expect.Equal(t, v.EligibleHosts(), []id.Host{1, 2, 3})
	expect.Equal(t, v.Sites(), []string{"east", "west"})
	expect.Equal(t, v.DataHosts(), 5)
	expect.Equal(t, trueOf("dropped", found(v.DnodeAt("f")), "new", found(v.DnodeAt("g"))), "new")
	expect.Equal(t, trueOf("dropped", found(v.DnodeOf(id.UUID{'f'})), "zero", found(v.DnodeOf(id.UUID{}))), "dropped")
	expect.Equal(t, trueOf("1 3", v.HostsSplitEvenly([]id.Host{1, 3}), "1 2", v.HostsSplitEvenly([]id.Host{1, 2}), "1 5", v.HostsSplitEvenly([]id.Host{1, 5})), "1 3")
	for sites, want := range map[[2]string]bool{{"east", "west"}: false, {"", "west"}: true, {"", "east"}: false} {
		v.Dnodes[1].Labels.Site, v.Dnodes[2].Labels.Site = sites[0], sites[1]
		expect.Equal(t, found(v.DnodeWithoutSite()), want, sites)
	}
}

func TestLeaderRank(t *testing.T) {
	for placement, want := range map[string]string{ // of dnodes 1 to 4
		"Drain:{Dnode:1}":                                                  "0000",
		"Placement:{primary_site:east}":                                    "0023",
		"Placement:{primary_site:east} Drain:{Dnode:1}":                    "3023",
		"Placement:{primary_site:east} Drain:{Site:west}":                  "0033",
		"Placement:{rules:[{dc:east role:follower}]}":                      "1103",
		"Placement:{rules:[{dc:east rack:r role:follower}]}":               "1003",
		"Placement:{rules:[{dnode:2 role:voter} {dc:east role:follower}]}": "1003",
	} {
		v, got := parse[View](t, twoSites, placement), ""
		for _, d := range v.Dnodes[:4] {
			got += fmt.Sprint(v.LeaderRank(d))
		}
		expect.Equal(t, got, want, placement)
	}
}

func TestMembers(t *testing.T) {
	v := parse[View](t, twoSites)
	for fields, want := range map[string]string{
		"Dnode:1 UUID:@a":                           "data voter",
		"Dnode:1 UUID:@a Joining:true":              "data changing",
		"Dnode:1 UUID:@a Leaving:true":              "changing",
		"Dnode:1 UUID:@x":                           "data voter lost leaves",
		"Dnode:4 UUID:@d":                           "data voter leaves",
		"Dnode:5 UUID:@e":                           "data voter leaves",
		"Dnode:5 UUID:@e Joining:true Learner:true": "",
		"Dnode:6 UUID:@f":                           "data voter lost leaves",
		"Dnode:9":                                   "data voter lost leaves",
		"Witness:true UUID:@w":                      "witness",
		"Witness:true UUID:@w Leaving:true":         "changing",
	} {
		m := *parse[Member](t, fields)
		g := Group{Members: []Member{m}}
		expect.Equal(t, trueOf("data", len(g.DataMembers()) == 1, "voter", len(g.DataVoters()) == 1, "witness", found(g.Witness()),
			"changing", m.Changing(), "lost", v.DirectoryLost(m), "leaves", v.MustLeave(m)), want, fields)
		expect.Equal(t, found(g.MemberByUUID(m.UUID)) && found(g.MemberOnDnode(m.Dnode)), !m.Witness, fields)
		expect.Equal(t, found(g.MemberByUUID(id.UUID{'z'})) || found(g.MemberOnDnode(8)), false, fields)
	}
}

// A group is uneven unless each site has half of its present voters and of its future ones (S1, S2).
func TestGroups(t *testing.T) {
	const a, b, c, lost = "{Dnode:1 UUID:@a}", "{Dnode:2 UUID:@b}", "{Dnode:3 UUID:@c}", "{Dnode:3 UUID:@x}"
	for _, test := range []struct {
		replica      int
		fields, want string
	}{
		{2, "Members:[" + a + " " + c + "]", "stable comparable"},
		{2, "Members:[" + a + " " + b + "]", "stable uneven comparable"},
		{1, "Members:[" + a + "]", "stable uneven"},
		{3, "Members:[" + a + " " + c + "]", "uneven comparable"},
		{4, "Members:[" + a + " " + c + "]", "comparable"},
		{2, "Members:[" + a + " " + c + "] State:0", ""},
		{2, "Members:[" + a + " " + c + "] Move:{Number:1 Hosts:[2 3]}", "stable moving comparable"},
		{2, "Members:[" + a + " " + c + "] Move:{Number:1 Hosts:[1 2]} State:2", "uneven"},
		{2, "Members:[" + a + " " + lost + "]", "comparable"},
		{2, "Members:[" + a + " " + lost + " {Dnode:2 UUID:@b Joining:true}]", "uneven comparable"},
		{3, "Members:[" + a + " " + c + "] ID:1", "stable"},
	} {
		v := parse[View](t, twoSites, fmt.Sprintf("Databases:[{Name:d Groups:[2] Options:{Replica:%d}}]", test.replica))
		g := *parse[Group](t, "ID:2 Database:d State:1", test.fields)
		v.Groups = []Group{g}
		expect.Equal(t, trueOf("stable", v.MembersStable(g), "uneven", v.UnevenAcrossSites(g), "moving", v.AnyGroupMoving(), "comparable", len(v.ComparableGroups()) == 1), test.want, test)
	}
}

// TestVgroups checks the table at the top of view_databases.go.
func TestVgroups(t *testing.T) {
	v := parse[View](t, "Databases:[{Name:d Groups:[2] Split:{Phase:1 Groups:[3] Round:7}} {Name:e Groups:[6] Options:{Replica:2}}] Trash:[{Name:d Groups:[4] Options:{Replica:3}}] LastDefinition:8",
		"Groups:[{ID:1} {ID:2 Database:d} {ID:3 Database:d} {ID:4 Database:d} {ID:5 Database:d State:2} {ID:6 Database:e}]")
	for i, want := range []string{"", "listed serves", "listed hidden", "trash", "", "serves"} {
		g := v.Groups[i]
		v.Groups[i].Members = []Member{{Dnode: 1}}
		listed := found(find(v.Vgroups("d"), func(o Group) bool { return o.ID == g.ID }))
		expect.Equal(t, trueOf("listed", listed, "serves", v.Serves(g), "trash", v.InTrash(g.ID), "hidden", v.SplitMessage(g) != ""), want, g.ID)
	}
	expect.Equal(t, len(v.Vgroups("")), 3)
	expect.Equal(t, v.Vnodes(1), 4)
	expect.Equal(t, v.DesiredReplicas(v.Groups[3]), 3)
	db := v.Databases[0]
	expect.Equal(t, trueOf("7", v.SealExpired(db, 7), "8", v.SealExpired(db, 8), "9", v.SealExpired(db, 9)), "8")
	for scope, want := range map[Scope]bool{{}: true, {Database: "d"}: true, {Database: "e"}: false, {Group: 2}: true, {Database: "d", Group: 3}: false} {
		expect.Equal(t, scope.Includes(v.Groups[1]), want, scope)
	}
}

func TestDatabaseName(t *testing.T) {
	v := parse[View](t, "Databases:[{Name:Both} {Name:both} {Name:gone} {Name:lower}] DroppedNames:[Gone old]")
	for name, want := range map[string]string{"Both": "Both", "Lower": "lower", "Gone": "Gone", "Old": "old", "New": "New", "INFORMATION_SCHEMA": "information_schema"} {
		expect.Equal(t, v.DatabaseName(name), want)
	}
}

func TestDefinitionsAndPipes(t *testing.T) {
	v := parse[View](t, "Cluster:{ID:7} Databases:[{Name:d SchemaOwner:{Cluster:8}} {Name:e} {Name:log SchemaOwner:{Cluster:8}} {Name:off Unpiped:true}] Pipes:[{Name:p All:true}]",
		"Definitions:[{Number:1 Database:e}] Refused:[{Number:2 Err:{Code:1}}]")
	for name, want := range map[string]string{"d": "pipes piped", "e": "pipes pending owned", "log": "owned", "off": "owned", "unknown": "owned"} {
		expect.Equal(t, trueOf("pipes", len(v.PipesOf(name)) > 0, "piped", v.Piped(name), "pending", v.HasPendingDefinition(name), "owned", v.OwnsSchema(name)), want, name)
	}
	for number, want := range []string{"", "unfinished", "refused"} {
		unfinished, refusal := v.DefinitionState(uint64(number))
		expect.Equal(t, trueOf("unfinished", unfinished, "refused", refusal != nil), want)
	}
	for fields, want := range map[string]string{
		"All:true": "d runs any", "Databases:[audit]": "audit runs any", "Stopped:true": "", "Stopped:true Except:[d]": "runs any", "Except:[d]": "any",
	} {
		p := parse[Pipe](t, fields)
		expect.Equal(t, trueOf("d", p.Selects("d"), "audit", p.Selects("audit"), "runs", p.Runs("d"), "any", p.RunsAny()), want, fields)
	}
	odd := Pipe{All: true, Databases: []string{"*", "a,b", "c"}}
	expect.Equal(t, odd.DatabaseList(), "*,`*`,`a,b`,c")
	expect.Equal(t, ParseDatabaseList(odd.DatabaseList()), odd)

	all, one := Skip{First: 5, Last: 6}, Skip{Table: "t", First: 5, Last: 6}
	expect.Equal(t, trueOf("4", all.Covers("t", 4), "5", all.Covers("t", 5), "6", one.Covers("t", 6), "7", one.Covers("t", 7), "u", one.Covers("u", 5)), "5 6")

	sink := KnownSink{URLs: map[id.Host]string{0: strings.Repeat("x", maxSinkURL+1)}}
	expect.Equal(t, sink.Bounded(), KnownSink{})
	for n := range id.Host(MaxSinkHosts + 1) {
		sink.URLs[n+1] = strings.Repeat("x", maxSinkURL)
	}
	expect.Equal(t, len(sink.Bounded().URLs), MaxSinkHosts)
	expect.Equal(t, trueOf("same", sink.Equal(sink), "URLs", sink.Equal(KnownSink{}), "cluster", sink.Equal(KnownSink{1, sink.URLs})), "same")
}

func TestOrders(t *testing.T) {
	owners := []SchemaOwner{{Term: 9}, {Cluster: 1, Created: 2}, {Cluster: 2, Created: 2}, {Cluster: 1, Created: 1}, {Cluster: 1, Created: 3, Term: 1}}
	views := []*View{{Index: 8}, {Index: 9}, {Index: 1, History: History{Number: 1}}}
	for i := range owners {
		for j := 1; j < len(owners); j++ {
			expect.Equal(t, owners[i].Supersedes(owners[j]), i > j, i, j)
		}
	}
	for i := range views {
		for j := range views {
			expect.Equal(t, views[i].After(views[j]), i > j, i, j)
		}
	}
	first := History{Number: 1, Origin: 1}
	expect.Equal(t, first.Later(History{Number: 1, Origin: 2}), first)
	expect.Equal(t, first.Later((&View{History: first}).NextHistory()).Number, 2)
	restored := RestoreMark{Restored: true, RestoreID: 1}
	expect.Equal(t, trueOf("same", restored.Matches(RestoreMark{RestoreID: 1}), "other", restored.Matches(RestoreMark{}), "cleared", RestoreMark{RestoreID: 1}.Matches(RestoreMark{})), "same cleared")
}

// An attempt waits for the report of its host's previous process, and for an exclusive attempt on the same part.
func TestJobs(t *testing.T) {
	v := parse[View](t, "Definitions:[{ID:1 Delete:{Now:1}} {ID:2}] Jobs:[{ID:1 Running:[{Dnode:1 Boot:1}]} {ID:2 Running:[{Dnode:1 Boot:1} {Dnode:1 Boot:1 Part:5}] Expired:[{Dnode:3 Boot:3 Part:6}] Parked:why}]")
	for a, want := range map[Attempt]string{
		{Dnode: 1, Boot: 1, Part: 5}: "", {Dnode: 1, Boot: 9}: "delete other", {Dnode: 2, Boot: 2}: "delete",
		{Dnode: 2, Boot: 2, Part: 5}: "other", {Dnode: 2, Boot: 2, Part: 6}: "", {Dnode: 3, Boot: 9, Part: 7}: "other",
	} {
		expect.Equal(t, trueOf("delete", v.Blocks(1, a), "other", v.Blocks(2, a)), want, a)
	}
	expect.Equal(t, v.ParkedJobs(), v.Jobs[1:])
	for kind, want := range map[JobKind]bool{JobSchema: true, JobPipe: true, JobRollup: true, JobDelete: false} {
		expect.Equal(t, kind.Retries(), want, kind)
	}
	for _, fields := range []string{"Text:same", "Database:d", "Table:t", "Group:2", "Kind:k", "Delete:{Now:1}"} {
		expect.Equal(t, parse[Work](t, fields).Repeats(Work{}), fields == "Text:same", fields)
	}
}

func TestSettingsWith(t *testing.T) {
	host := id.UUID{'a'}
	for _, c := range []struct {
		name           string
		stored         Setting
		previous, file map[string]string
		want           string
	}{
		{"a first file adds nothing", Setting{}, nil, map[string]string{"x": "file"}, ""},
		{"a first file replaces nothing", Setting{Value: "sql"}, nil, map[string]string{"x": "file"}, "sql"},
		{"unchanged line", Setting{Value: "sql"}, map[string]string{"x": "file"}, map[string]string{"x": "file"}, "sql"},
		{"changed line", Setting{Value: "sql"}, map[string]string{"x": "old"}, map[string]string{"x": "file"}, "file"},
		{"removed line", Setting{"old", host}, map[string]string{"x": "old"}, nil, ""},
		{"removed after a command", Setting{Value: "old"}, map[string]string{"x": "old"}, nil, "old"},
		{"removed after another file", Setting{"new", id.UUID{'b'}}, map[string]string{"x": "old"}, nil, "new"},
	} {
		v := &View{}
		if c.stored.Value != "" {
			v.Settings = map[string]Setting{"x": c.stored}
		}
		if c.previous != nil {
			v.Files = map[id.UUID]map[string]string{host: c.previous}
		}
		expect.Equal(t, v.SettingsWith(host, c.file)["x"].Value, c.want, c.name)
	}
}

func TestTextsForOperators(t *testing.T) {
	for fields, want := range map[string]string{"": "arbitrator", "Dnode:2": "2", "Site:east": "--site east"} {
		d := parse[Drain](t, fields)
		expect.Equal(t, d.Argument(), want)
		expect.Equal(t, strings.Contains(strings.SplitN(d.ConflictMessage(), " has ", 2)[0], strings.TrimPrefix(want, "--")), true, d.ConflictMessage())
	}
	expect.Equal(t, Labels{Site: "east"}.String()+" "+Labels{Rack: "r"}.String(), "dc=east rack=r")
	paused := Failover{Cause: consensus.CauseFrozen, From: 1, To: 2, StalledFor: time.Second}
	expect.Equal(t, paused.Info(), "dnode 1 was paused for 1.0 s")
	expect.Equal(t, Failover{Cause: consensus.CauseDiskHung, From: 1}.Info(), "the disk of dnode 1 hung")
	expect.Equal(t, FailoverIndex([]Failover{{Name: consensus.Leadership{Term: 2}}, paused}, paused.Name), 1)
}

func TestSmallQueries(t *testing.T) {
	v := parse[View](t, "Arbitrator:{UUID:@w} Spare:{UUID:@w} Databases:[{Name:d} {Name:e DegradeAfter:1s}] Balance:{Round:{Number:1}}",
		"Groups:[{ID:2 Difference:{Replicas:[1 2]} Members:[{Replica:1 Dnode:1} {Replica:2 Dnode:2} {Replica:3 Dnode:3}]}]")
	round := v.Balance.Round
	expect.Equal(t, trueOf("spare", v.HasSpare(), "round", round.InProgress(), "automatic", round.Automatic(), "on 3", found(v.GroupOn(3)), "on 4", found(v.GroupOn(4)),
		"align", Definition{}.IsAlign()), "round on 3")
	expect.Equal(t, v.TwoCopyDatabases(), v.Databases[1:])
	expect.Equal(t, v.Groups[0].DifferingHosts(), []id.Host{1, 2})
	expect.Equal(t, Definition{Table: "t"}.AllTables(), []string{"t"})
}
