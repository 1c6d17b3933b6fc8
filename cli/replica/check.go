package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file drives tnode replica check. It reads both clusters, passes the data to a comparison
// (compare.go), and prints the findings. With --fix, it runs the safe remedies and compares again.
// A remedy is a statement that removes a difference. In every array of two, side 0 is the source
// and side 1 is the sink.

// pair is two clusters that are compared.
type pair struct {
	sides     [2]*cluster
	pipes     []pipe   // pipes between them, in both directions
	databases []string // empty means all databases, users and settings
	anyOrder  bool
}

// Check compares the source with the sinks of the pipes in ids, or with t.Sink if that has hosts.
// The clusters need not be joined by a pipe. If fix is true, Check runs the safe remedies and
// compares again. It prints the findings and returns the worst verdict.
func (t *Tool) Check(ctx context.Context, ids, databases []string, fix bool) (Verdict, error) {
	pairs, err := t.pairs(ctx, ids, databases)
	if err != nil {
		return 0, err
	}
	worst, all := Equal, newTable("source", "sink", "verdict", "subject", "description", "at", "statement", "alternative")
	for _, p := range pairs {
		fmt.Fprintf(t.Log, "Comparing %s with %s. This reads all rows, with the same rate limit as a backup.\n", p.sides[0].name, p.sides[1].name)
		findings, err := p.compare(ctx, nil)
		if err == nil && fix {
			findings, err = t.fix(ctx, p, findings)
		}
		if err != nil {
			return 0, err
		}
		for i, f := range findings {
			at := ""
			if worst = max(worst, f.verdict); f.statement != "" {
				at = p.sides[f.side].name
			}
			if all.add(p.sides[0].name, p.sides[1].name, f.verdict.String(), f.subject, f.what, at, f.statement, f.alternative); !t.JSON {
				t.printFinding(f, p, i > 0 && f.subject == findings[i-1].subject && f.what == findings[i-1].what)
			}
		}
	}
	if t.JSON {
		t.print(all)
	}
	return worst, nil
}

func (t *Tool) printFinding(f finding, p pair, repeated bool) {
	if !repeated {
		fmt.Fprintf(t.Out, "%-9s  %s: %s\n", f.verdict, f.subject, f.what)
	}
	if label := "run manually"; f.statement != "" {
		if f.safe {
			label = "--fix tries"
		}
		fmt.Fprintf(t.Out, "%13s%s at %s: %s;\n", "", label, p.sides[f.side].name, f.statement)
	}
	if f.alternative != "" {
		fmt.Fprintf(t.Out, "%13sor, if that was intended, at %s: %s;\n", "", p.sides[1-f.side].name, f.alternative)
	}
}

func (t *Tool) pairs(ctx context.Context, ids, databases []string) (pairs []pair, _ error) {
	source, chosen, err := t.outgoingPipes(ctx)
	if err == nil && (len(ids) > 0 || len(t.Sink.Hosts) == 0) {
		chosen, err = pick(chosen, ids)
	}
	if err != nil {
		return nil, err
	}
	if len(t.Sink.Hosts) > 0 {
		chosen = []pipe{{urls: t.Sink.Hosts}}
	}
	for _, p := range chosen {
		if slices.ContainsFunc(pairs, func(seen pair) bool { return p.hasSink(seen.sides[1]) }) {
			continue
		}
		sink, err := t.sinkOf(ctx, p)
		if err != nil {
			return nil, err
		}
		if sink.id == source.id {
			return nil, fmt.Errorf("%s and %s belong to the same cluster: -t needs a host of another cluster", source.name, sink.name)
		}
		forward, failed := source.pipesTo(ctx, sink)
		reverse, err := sink.pipesTo(ctx, source)
		if err = cmp.Or(failed, err, StartOptions{Databases: databases}.findDatabases(ctx, source, sink)); err != nil {
			return nil, err
		}
		pairs = append(pairs, pair{[2]*cluster{source, sink}, slices.Concat(forward, reverse), databases, t.AnyOrder})
	}
	return pairs, nil
}

// onBoth calls ask for both sides concurrently.
func onBoth[T any](p pair, ask func(*cluster) (T, error)) (answers [2]T, _ error) {
	var errs [2]error
	var all sync.WaitGroup
	for i, c := range p.sides {
		all.Go(func() { answers[i], errs[i] = ask(c) })
	}
	all.Wait()
	return answers, cmp.Or(errs[:]...)
}

// compare compares the two sides. done lists the remedies that --fix has just run.
func (p pair) compare(ctx context.Context, done []remedy) ([]finding, error) {
	sides, err := onBoth(p, func(c *cluster) (inventory, error) { return c.inventory(ctx) })
	if err != nil {
		return nil, err
	}
	c := &comparison{sides: sides, done: done, joined: len(p.pipes) > 0, anyOrder: p.anyOrder, mirror: len(p.pipes) == 0 || p.pipes[0].source != p.pipes[len(p.pipes)-1].source}
	names := p.databases
	if len(names) == 0 {
		names = keysOf(sides[0].databases, sides[1].databases)
		c.settings()
		c.users()
	}
	for _, db := range names {
		if err := p.compareDatabase(ctx, c, db); err != nil {
			return nil, err
		}
	}
	for i, f := range c.findings {
		if c.conflict && strings.HasPrefix(f.statement, resyncPrefix) {
			c.findings[i].safe = false
		}
	}
	err = p.listSkips(ctx, c, names)
	return c.findings, err
}

func (p pair) compareDatabase(ctx context.Context, c *comparison, db string) (err error) {
	var t traffic
	if t.before, err = streamsOf(ctx, p.pipes, []string{db}); err != nil {
		return err
	}
	for _, f := range t.before {
		t.pipes[slices.Index(p.sides[:], f.source)] = f.name
	}
	if !c.database(db, [2]bool{t.pipes[0] != "" || len(p.pipes) == 0, t.pipes[1] != ""}) {
		return nil
	}
	oldest, recent := bounds(time.Now(), c.sides[0].databases[db], c.sides[1].databases[db])
	has, err := onBoth(p, func(side *cluster) (contents, error) { return side.contents(ctx, db, oldest, recent) })
	if err != nil {
		return err
	}
	if t.after, err = streamsOf(ctx, p.pipes, []string{db}); err != nil {
		return err
	}
	if resyncFailed := c.contents(db, has, t); resyncFailed {
		return p.explain(ctx, c, db, t.pipes)
	}
	return nil
}

// listSkips adds a note for each skipped task. The checksums determine whether its rows are still
// missing.
func (p pair) listSkips(ctx context.Context, c *comparison, databases []string) error {
	for _, pipe := range p.pipes {
		rows, err := pipe.source.query(ctx, "SHOW REPLICATION SKIPS")
		if err != nil {
			return err
		}
		for _, r := range rows {
			if r["pipe"] == pipe.name && slices.Contains(databases, r["db_name"]) {
				c.add(Note, "pipe "+pipe.name, remedy{}, "task %s of %s was SKIPPED at %s: %s", r["task"], r["db_name"], pipe.source.name, r["reason"])
			}
		}
	}
	return nil
}

// fix runs the safe remedies, waits for the pipes, and returns the remaining findings.
func (t *Tool) fix(ctx context.Context, p pair, findings []finding) ([]finding, error) {
	var done []remedy
	for _, f := range findings {
		if !f.safe || slices.Contains(done, f.remedy) {
			continue
		}
		if err := p.sides[f.side].exec(ctx, f.statement); err != nil {
			return nil, err
		}
		done = append(done, f.remedy)
		fmt.Fprintf(t.Log, "Done at %s: %s;\n", p.sides[f.side].name, f.statement)
	}
	if len(done) == 0 {
		return findings, nil
	}
	flows, err := streamsOf(ctx, p.pipes, p.databases)
	for _, f := range flows {
		if f.worst()["status"] != paused { // restart it, or it finds a new database only at its next retry
			err = cmp.Or(err, f.source.exec(ctx, (&sql.SwitchPipe{Name: f.name, Databases: []string{f.database}}).String()))
		}
	}
	if err == nil && len(flows) > 0 {
		err = t.await(ctx, p.pipes, p.databases)
	}
	if err != nil {
		fmt.Fprintln(t.Log, err) // the comparison below reports the outcome
	}
	return p.compare(ctx, done)
}

// Checksums show only that a database differs. If it still does after a resync, the code below
// compares its tables one by one to find the cause and a remedy.

// tableSet describes the tables of a database on one side.
type tableSet struct {
	tables map[string]tableInfo // of every kind, by name
	trash  map[string]bool
}

type tableInfo struct {
	stable string // empty unless it is a child table
	rows   int
	tags   string  // sorted by name
	fields []field // nil for a child table
}

// readTables reads the tables of db. It counts only rows with timestamps at or after oldest.
func (c *cluster) readTables(ctx context.Context, db string, oldest int64) (tableSet, error) {
	defined, err := c.definitions(ctx, db)
	r, all := reader{c, err}, tableSet{map[string]tableInfo{}, map[string]bool{}}
	rows, tags, inDatabase := map[string]int{}, map[string][]string{}, " WHERE db_name = "+literal(db)
	for name, fields := range defined {
		all.tables[name] = tableInfo{fields: fields}
		count := fmt.Sprintf("SELECT tbname, COUNT(*) AS n FROM %s.%s WHERE %s >= %d GROUP BY tbname", quoted(db), quoted(name), quoted(fields[0].name), oldest)
		for _, t := range r.rows(ctx, count) {
			rows[t["tbname"]] = t.count("n")
		}
	}
	for _, t := range r.rows(ctx, "SELECT * FROM information_schema.ins_tags"+inDatabase) {
		tags[t["table_name"]] = append(tags[t["table_name"]], t["tag_name"]+"="+t["tag_value"])
	}
	for _, t := range r.rows(ctx, "SELECT * FROM information_schema.ins_tables"+inDatabase) {
		name := t["table_name"]
		slices.Sort(tags[name])
		all.tables[name] = tableInfo{t["stable_name"], rows[name], strings.Join(tags[name], ", "), defined[name]}
	}
	for _, t := range r.rows(ctx, "SHOW "+quoted(db)+".DROPPED TABLES") {
		all.trash[t["name"]] = true
	}
	return all, r.err
}

// explain adds the reasons why a database still differs after a resync.
func (p pair) explain(ctx context.Context, c *comparison, db string, pipes [2]string) error {
	oldest, _ := bounds(time.Now(), c.sides[0].databases[db], c.sides[1].databases[db])
	sides, err := onBoth(p, func(side *cluster) (tableSet, error) { return side.readTables(ctx, db, oldest) })
	if err == nil {
		c.explainTables(db, sides, pipes)
	}
	return err
}

// explainTables adds a finding for each table that differs, up to maxTables. pipes names the outgoing
// pipe of each side.
func (c *comparison) explainTables(db string, sides [2]tableSet, pipes [2]string) {
	own, before := c.ownDataRemedy(db, pipes), len(c.findings)
	for _, name := range keysOf(sides[0].tables, sides[1].tables) {
		a, inSource := sides[0].tables[name]
		b, inSink := sides[1].tables[name]
		table, missingSide := quoted(db)+"."+quoted(name), slices.Index([]bool{inSource, inSink}, false)
		r, why := remedy{}, ""
		defined := cmp.Or(a.stable, name)
		dropped := slices.IndexFunc(sides[0].tables[defined].fields, func(f field) bool {
			return pipes[0] != "" && !slices.ContainsFunc(sides[1].tables[defined].fields, func(g field) bool { return f.name == g.name })
		})
		switch {
		case missingSide >= 0 && a.stable+b.stable != "" && !sides[missingSide].has(a.stable+b.stable): // its super table is reported
		case missingSide >= 0:
			r, why = c.missing(table, missingSide, sides[missingSide].trash[name], pipes[1-missingSide] != "", own)
		case dropped >= 0 && a.stable != "": // its super table is reported
		case dropped >= 0:
			why = "the sink has a replicated DROP or RENAME of " + a.fields[dropped].name + " that the source lacks. To clear it, run at the source " +
				renameStatement(db, name, a.fields[dropped]) + ", and rename it back"
		case a.rows > b.rows && pipes[0] != "" || b.rows > a.rows && pipes[1] != "":
			why = c.formatBoth(fmt.Sprint(a.rows, " rows"), fmt.Sprint(b.rows, " rows")) + ": the side with fewer rows has a replicated DELETE that is newer than the missing rows. " +
				"Export the missing rows and insert them again"
		case a.rows != b.rows:
			why = c.formatBoth(fmt.Sprint(a.rows, " rows"), fmt.Sprint(b.rows, " rows")) + ": the sink has rows that the source lacks; " + own
		case a.tags != b.tags:
			why = c.formatBoth("tags ("+a.tags+")", "("+b.tags+")") + ": the sink's tags are newer. Set the right values at the source with ALTER TABLE " + table + " SET TAG"
		}
		if why != "" && len(c.findings) < before+maxTables {
			c.add(Differs, "table "+db+"."+name, r, "%s", why)
		}
	}
	if len(c.findings) == before {
		c.add(Differs, "rows of "+db, remedy{}, "all tables have the same tags and numbers of rows, so the sink has newer values or columns of its own, "+
			"or a replicated DROP COLUMN that the source lacks (checksums do not identify the table); %s", own)
	}
}

// ownDataRemedy returns advice for data that only the sink has.
func (c *comparison) ownDataRemedy(db string, pipes [2]string) string {
	const merge = "there is no reverse pipe, and --fix removes nothing. If the sink is right, merge both sides with tnode replica start --both. If the source is right, "
	switch {
	case pipes[1] != "":
		return "check again; if the difference remains, write the right data again"
	case c.sides[1].shipped[db]: // a DROP there would be replicated, and hide the source's table
		return merge + "write its values again, and back up and DELETE the rows that only the sink has"
	}
	return merge + "back up the sink, DROP the table there and run --fix again"
}

func (c tableSet) has(table string) bool {
	_, ok := c.tables[table]
	return ok
}

// missing explains why a side lacks a table. shipped is true if a pipe leads to that side.
func (c *comparison) missing(table string, side int, inTrash, shipped bool, own string) (remedy, string) {
	here, other := c.sides[side].host, c.sides[1-side].host
	switch {
	case !shipped:
		return remedy{}, "only at " + other + ": " + own
	case inTrash:
		return remedy{side: side, statement: "UNDROP TABLE " + table}, "in the trash at " + here + ", and a resync does not undo a replicated DROP"
	}
	return remedy{}, fmt.Sprintf("hidden at %s by a replicated DROP that %s lacks. To clear it, take a backup of %[2]s, "+
		"make sure that its dropGrace is not 0, and run there: DROP TABLE %s; UNDROP TABLE %[3]s", here, other, table)
}
