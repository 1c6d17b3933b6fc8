package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// layouts lists the topologies of a run. Each pipe is written as its source and its sink.
var layouts = []struct{ name, pipes string }{
	{"one-way", "AB"},
	{"one-way", "AB"},
	{"pair", "AB BA"},
	{"pair", "AB BA"},
	{"pair", "AB BA"},
	{"relay", "AB BC"},
	{"ring", "AB BC CA"},
	{"chain", "AB BA BC CB"},
	{"mesh", "AB BA BC CB AC CA"},
}

// Verbs are repeated in proportion to their weight. A run uses all usual verbs and a random subset
// of the others, because most bugs need many steps of a few kinds.
const (
	usualVerbs = "insert insert insert insert insert insert create ship ship act act act"
	otherVerbs = "create child twice restore harm tag delete delete drop trash trash undrop undrop purge add add modify remove rename " +
		"slow spread amid race race mistake fail lose late wait settle notify elect restart powercut snapshot cut outage backup rollback recover split stop unpipe"
	// resyncVerbs make streams compare all rows, which hides shipping bugs. A third of the runs
	// exclude them.
	resyncVerbs = "harm rename mistake undrop cut outage rollback recover split unpipe"
	// interleavedVerbs can run while another step is in progress.
	interleavedVerbs = "insert twice create child tag delete drop trash undrop purge add modify remove rename spread act ship late cut expire"
	// expiryVerbs are added to every fourth run, in which the children of s are series.
	expiryVerbs = "expire expire expire age delete child ttl amid settle"
)

// themes are sets of verbs that interfere with each other. Half of the runs favor one theme.
var themes = []string{
	"trash undrop delete", "add remove rename", "drop create race", "trash undrop add remove", "amid slow act", "tag rename trash",
	"rollback wait", "fail lose race", "unpipe remove drop", "trash undrop create restore", "harm delete split",
	"outage elect lose", "outage rollback wait",
}

// seriesNames gives two children the names of series.
var seriesNames = strings.NewReplacer("s1", fmt.Sprintf("t_%032d", 1), "s2", fmt.Sprintf("t_%032d", 2))

// generator generates the script of a seed. It uses few names, so that statements collide.
type generator struct {
	*rand.Rand
	clusters, pipes, verbs []string
	tables                 []string // p: plain; s: super table; sN: its children
	conflicts              bool     // a name may get two types, or be two kinds of table
	// oneWriter sends all statements to A, so that one-way sinks must equal it.
	oneWriter bool
	sites     []string // in a star, the clusters that take statements and lose data
	expiry    bool     // rows and series expire
	lines     []string
}

func generate(seed uint64) (_ script, layout string) {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 19)), clusters: []string{"A", "B"}, verbs: strings.Fields(usualVerbs)}
	if seed%8 == 3 {
		return g.star(), "star"
	}
	l := layouts[g.IntN(len(layouts))]
	if g.pipes, g.conflicts = strings.Fields(l.pipes), g.IntN(4) == 0; strings.Contains(l.pipes, "C") {
		g.clusters = append(g.clusters, "C")
	}
	g.tables = strings.Fields(g.pick("p", "s s1", "s s1 s2 s3", "p s s1 s2", "p q s s1 s2 u u1"))
	g.oneWriter = g.IntN(3) == 0
	share := 2 + g.IntN(6)
	for verb := range strings.FieldsSeq(otherVerbs) {
		if g.IntN(10) < share {
			g.verbs = append(g.verbs, verb)
		}
	}
	if g.IntN(2) == 0 {
		g.verbs = append(g.verbs, slices.Repeat(strings.Fields(g.pick(themes...)), 3)...)
	}
	if g.IntN(3) == 0 {
		g.verbs = slices.DeleteFunc(g.verbs, func(verb string) bool { return slices.Contains(strings.Fields(resyncVerbs), verb) })
	}
	keepDays := []string{"3650", "3650", "100"}
	if g.expiry = seed%4 == 0; g.expiry {
		keepDays = []string{"3650", "3650", "240", "240", "100"}
		g.verbs = append(g.verbs, strings.Fields(expiryVerbs)...)
	}
	for _, c := range g.clusters {
		g.add("cluster", c, g.pick("1", "1", "2", "2", "3"), g.pick(keepDays...), g.pick("0s", "0s", "0s", "3ms", "-2s", "20s", "-25m", "40m"))
		for _, t := range g.tables {
			if len(t) == 1 && (c == "A" || !g.oneWriter && g.IntN(3) == 0) {
				g.add("create", c, t, g.fields(t))
			}
		}
	}
	g.steps(g.IntN(12))
	for _, i := range g.Perm(len(g.pipes)) {
		g.add("pipe", g.pipes[i][:1], g.pipes[i][1:])
		g.steps(g.IntN(3))
		if seed%5 == 1 { // the later pipes find earlier removals
			g.statement(g.pick("trash", "delete", "remove"), g.pipes[i][:1])
			g.add("wait", "1s")
		}
	}
	if g.IntN(4) > 0 {
		g.add("settle")
	}
	g.steps(20 + g.IntN(60))
	text := strings.Join(g.lines, "\n")
	if g.expiry {
		text = seriesNames.Replace(text)
	}
	return parse(text), l.name
}

func (g *generator) pick(from ...string) string { return from[g.IntN(len(from))] }
func (g *generator) add(words ...any)           { g.lines = append(g.lines, fmt.Sprintln(words...)) }
func (g *generator) drawConflict() bool         { return g.conflicts && g.IntN(6) == 0 }

func (g *generator) steps(n int) {
	for range n {
		g.step(g.pick(g.verbs...))
	}
}

func (g *generator) step(verb string) {
	c, pipe := g.pick(g.clusters...), strings.Join(strings.Split(g.pick(g.pipes...), ""), " ")
	if g.sites != nil && slices.Contains([]string{"rollback", "recover", "expire"}, verb) {
		c = g.pick(g.sites...)
	}
	switch verb {
	case "forge":
		g.add(verb, pipe, g.pick("a", "b", "c"))
	case "trickle":
		g.trickle(pipe)
	case "settle", "age":
		g.add(verb)
	case "wait":
		g.add(verb, g.pick("1s", "6s", "11s", "11s", "11m", "2h", "72h"))
	case "amid":
		for !slices.Contains(strings.Fields(interleavedVerbs), verb) {
			verb = g.pick(g.verbs...)
		}
		g.step(verb)
		g.postpone(g.IntN(8))
	case "race":
		g.race(pipe)
	case "outage":
		g.outage(pipe)
	case "mistake":
		g.mistake(pipe)
	case "harm":
		g.statement(g.pick("delete", "delete", "drop", "trash", "remove"), c)
		g.lines[len(g.lines)-1] = fmt.Sprint("harm ", c, " ", g.lines[len(g.lines)-1])
	case "fail":
		g.add(verb, pipe[2:], 1+g.IntN(4))
		g.add("ship", pipe)
	case "slow", "spread", "backup", "split", "expire":
		g.add(verb, c)
	case "rollback", "recover":
		g.around(fmt.Sprint("backup ", c), fmt.Sprint(verb, " ", c))
	case "stop":
		g.around("stop "+pipe, "start "+pipe)
	case "unpipe":
		g.around("unpipe "+pipe, g.pick("pipe ", "pipe ", "ship ")+pipe)
	case "notify", "elect", "restart", "powercut", "snapshot", "cut":
		g.add(verb, c, g.IntN(3))
	case "ship":
		g.add(verb, pipe)
	case "act":
		g.add(verb, pipe, g.IntN(3), 1+g.IntN(5), g.pick("1", "2", "99"))
	case "lose":
		g.add(verb, pipe, g.pick("request", "answer"), g.IntN(4))
	case "late":
		g.add(verb, pipe, g.IntN(5))
	default:
		g.statement(verb, c)
	}
}

// postpone makes the last step run in the middle of a later one.
func (g *generator) postpone(places int) {
	last := &g.lines[len(g.lines)-1]
	*last = fmt.Sprint("amid ", places, " ", *last)
}

// race makes the delivery of a statement race with a statement on the same table at the sink, or
// with a duplicate delivery.
func (g *generator) race(pipe string) {
	all, verbs := g.tables, strings.Fields("insert insert insert insert drop trash undrop delete add remove")
	g.tables = []string{g.pick(all...)}
	g.add("ship", pipe)
	if g.statement(g.pick(verbs...), pipe[:1]); g.IntN(4) == 0 {
		g.add("late", pipe, 0)
	} else {
		g.statement(g.pick(verbs...), pipe[2:])
	}
	g.postpone(2 + g.IntN(4))
	g.add("ship", pipe)
	g.tables = all
}

// outage keeps a link down until the source has lost its log, and then begins the resync. That may
// happen twice.
func (g *generator) outage(pipe string) {
	source := pipe[:1]
	g.add("ship", pipe)
	for range 1 + g.IntN(2) {
		g.add("down", pipe)
		for range 1 + g.IntN(3) {
			g.statement(g.pick("insert", "insert", "insert", "delete", "add"), source)
			g.add("ship", pipe)
		}
		for vgroup := range 3 {
			g.add("cut", source, vgroup)
		}
		g.step(g.pick("insert", "elect", "powercut", "snapshot", "lose"))
		g.add("up", pipe)
		for vgroup := range 3 {
			g.add("act", pipe, vgroup, 2, 99) // a handshake, and a batch that finds the gap
			g.add("act", pipe, vgroup, g.IntN(5), 99)
		}
	}
}

// mistake drops and undrops a table while the sink has unshipped rows of it.
func (g *generator) mistake(pipe string) {
	all := g.tables
	g.tables = []string{g.pick(all...)}
	g.statement("insert", pipe[2:])
	for _, verb := range []string{"trash", "undrop"} {
		g.statement(verb, pipe[:1])
		g.add("ship", pipe)
	}
	g.tables = all
}

// around appends the step now, and inserts the step earlier up to 15 steps before it.
func (g *generator) around(earlier, now string) {
	g.lines = append(slices.Insert(g.lines, max(0, len(g.lines)-g.IntN(16)), earlier), now)
}

func (g *generator) statement(verb, c string) {
	if g.oneWriter {
		c = "A"
	} else if g.sites != nil {
		c = g.pick(g.sites...)
	}
	name := g.pick(g.tables...)
	defined, table := name[:1], name
	if isStable(table) {
		table += "1"
	}
	if g.drawConflict() {
		defined, table = g.pick(g.tables...), g.pick(g.tables...)
	}
	switch verb {
	case "create":
		g.add(verb, c, defined, g.fields(name[:1]))
	case "child":
		g.add(verb, c, table, defined)
	case "insert", "twice", "restore":
		rows := 1 + g.IntN(3)
		if g.IntN(4000) == 0 {
			rows = 5000 // more than one row range of a comparison
		}
		slot := g.IntN(10)
		if g.expiry && g.IntN(4) > 0 { // a single current row keeps its series
			slot, rows = g.IntN(oldSlots), 1
		}
		g.add(verb, c, table, defined, slot, rows, g.pick("255", "255", "255", "1", "2", "5"))
	case "tag":
		g.add(verb, c, table, g.IntN(3))
	case "ttl": // too long to end within a run
		g.add(verb, c, g.pick("p", "s3", "u1"), g.pick("0", "1000", "2000"))
	case "delete":
		g.add(verb, c, name, g.IntN(10), 1+g.IntN(6))
	case "drop", "trash":
		g.add(verb, c, g.pick(name, table))
	case "undrop", "purge":
		g.add(verb, c, name, g.pick("0", "0", "1"))
	default:
		g.alter(verb, c, defined)
	}
}

func (g *generator) alter(verb, c, table string) {
	names := []string{"a", "b", "c", "d"}
	if isStable(table) && g.IntN(3) == 0 {
		names = []string{"x", "y", "z", "z"}
	}
	switch {
	case verb == "remove":
		g.add(verb, c, table, g.pick(names...))
	case verb == "modify":
		g.add(verb, c, table, g.field(names[3]))
	case verb == "add":
		g.add(verb, c, table, g.field(g.pick(names...)))
	case g.drawConflict():
		g.add(verb, c, table, g.pick("ts", "ts", "t2", names[3]), g.pick("ts", "t2", "t3", names[0]))
	default:
		g.add(verb, c, table, g.pick(names[:3]...), g.pick(names[:3]...))
	}
}

func isStable(name string) bool { return name == "s" || name == "u" }

// field adds a type to a name; see columnOf.
func (g *generator) field(name string) string {
	if (name == "d" || name == "z") != g.drawConflict() {
		return fmt.Sprint(name, ":", 8+g.IntN(8))
	}
	return name
}

func (g *generator) fields(table string) string {
	names := strings.Fields(g.pick("a", "a b", "a b", "b a", "a b d"))
	if isStable(table) {
		names = append(names, strings.Fields(g.pick("x", "x y", "x z"))...)
	}
	for i := range names {
		names[i] = g.field(names[i])
	}
	return strings.Join(names, " ")
}
