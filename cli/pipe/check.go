package pipe

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file drives tnode pipe check. It reads both clusters, passes the data to a comparison
// (compare.go), and prints the findings. With --fix, it runs the safe remedies and compares again.
// A remedy is a statement that removes a difference. It is safe if it removes no data and grants no
// privilege. In every array of two, side 0 is the source and side 1 is the sink.

// clusterPair is two clusters that are compared.
type clusterPair struct {
	sides     [2]*cluster
	pipes     []pipe   // pipes between them, in both directions
	databases []string // empty means all databases, users and settings
	anyOrder  bool     // a different column order is only a note
}

// Check compares the source with the sinks of the pipes in ids, or with t.Sink if that has hosts.
// The clusters need not be joined by a pipe. If fix is true, Check runs the safe remedies and
// compares again. It prints the findings and returns the worst verdict.
func (t *Tool) Check(ctx context.Context, ids, databases []string, fix bool) (Verdict, error) {
	pairs, err := t.openPairs(ctx, ids, databases)
	if err != nil {
		return 0, err
	}

	worst, all := Equal, newTable("source", "sink", "verdict", "subject", "description", "at", "statement", "alternative")
	for _, p := range pairs {
		t.flush(ctx, p.pipes, databases)
		method := "This reads all rows, with the same rate limit as a backup."
		if slices.ContainsFunc(p.pipes, pipe.leadsToHub) {
			method = "The hub may have more tables, columns and rows."
		}
		fmt.Fprintf(t.Log, "Comparing %s with %s. %s\n", p.sides[0].name, p.sides[1].name, method)
		findings, err := p.compare(ctx, nil)
		if err == nil && fix {
			findings, err = t.fix(ctx, p, findings)
		}
		if err != nil {
			return 0, err
		}

		for i, f := range findings {
			worst = max(worst, f.verdict)
			at := ""
			if f.statement != "" {
				at = p.sides[f.side].name
			}
			all.add(p.sides[0].name, p.sides[1].name, f.verdict.String(), f.subject, f.description, at, f.statement, f.alternative)
			if !t.JSON {
				t.printFinding(f, p, i > 0 && f.subject == findings[i-1].subject && f.description == findings[i-1].description)
			}
		}
	}

	if t.JSON {
		t.print(all)
	}
	return worst, nil
}

// printFinding prints f with its remedies. If repeated is true, the previous finding had the same
// text, and only the remedies are printed.
func (t *Tool) printFinding(f finding, p clusterPair, repeated bool) {
	if !repeated {
		fmt.Fprintf(t.Out, "%-9s  %s: %s\n", f.verdict, f.subject, f.description)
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

// openPairs connects to the clusters to compare, and returns one pair for each distinct sink.
func (t *Tool) openPairs(ctx context.Context, ids, databases []string) (pairs []clusterPair, _ error) {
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
		if slices.ContainsFunc(pairs, func(seen clusterPair) bool { return p.hasSink(seen.sides[1]) }) {
			continue
		}
		sink, err := t.openSink(ctx, p)
		if err != nil {
			return nil, err
		}
		if sink.id == source.id {
			return nil, fmt.Errorf("%s and %s belong to the same cluster: -t needs a host of another cluster", source.name, sink.name)
		}

		forward, failed := source.pipesTo(ctx, sink)
		if failed == nil && slices.ContainsFunc(forward, pipe.leadsToHub) { // its account cannot list the hub's pipes
			pairs = append(pairs, clusterPair{sides: [2]*cluster{source, sink}, pipes: forward, databases: databases})
			continue
		}
		reverse, err := sink.pipesTo(ctx, source)
		if err = cmp.Or(failed, err, StartOptions{Databases: databases}.checkDatabasesExist(ctx, source, sink)); err != nil {
			return nil, err
		}
		pairs = append(pairs, clusterPair{[2]*cluster{source, sink}, slices.Concat(forward, reverse), databases, t.AnyOrder})
	}
	return pairs, nil
}

// onBoth calls ask for both sides concurrently.
func onBoth[T any](p clusterPair, ask func(*cluster) (T, error)) (answers [2]T, _ error) {
	var errs [2]error
	var all sync.WaitGroup
	for i, c := range p.sides {
		all.Go(func() { answers[i], errs[i] = ask(c) })
	}
	all.Wait()
	return answers, cmp.Or(errs[:]...)
}

// compare compares the two sides. done lists the remedies that --fix has just run.
func (p clusterPair) compare(ctx context.Context, done []remedy) ([]finding, error) {
	if slices.ContainsFunc(p.pipes, pipe.leadsToHub) {
		return p.compareWithHub(ctx, done)
	}
	sides, err := onBoth(p, func(c *cluster) (inventory, error) { return c.readInventory(ctx) })
	if err != nil {
		return nil, err
	}

	// The forward pipes come first, so the first and the last pipe have different sources exactly
	// if replication runs in both directions.
	bothDirections := len(p.pipes) > 0 && p.pipes[0].source != p.pipes[len(p.pipes)-1].source
	c := &comparison{sides: sides, done: done, hasPipe: len(p.pipes) > 0, anyOrder: p.anyOrder, mirror: len(p.pipes) == 0 || bothDirections}
	names := p.databases
	if len(names) == 0 {
		names = keysOf(sides[0].databases, sides[1].databases)
		streams, err := readStreams(ctx, p.pipes, nil)
		if err != nil {
			return nil, err
		}
		c.findApart(streams)
		c.compareSettings()
		c.compareUsers()
	}

	for _, db := range names {
		if err := p.compareDatabase(ctx, c, db); err != nil {
			return nil, err
		}
	}

	for i, f := range c.findings {
		// A resync would stop at a column with two types, so --fix must not start one.
		if c.typeConflict && f.resync {
			c.findings[i].safe = false
		}
	}
	err = p.listSkips(ctx, c, names)
	return c.findings, err
}

// compareDatabase adds the findings about db to c. It samples the streams before and after it reads
// the contents, to detect writes that were in transit meanwhile.
func (p clusterPair) compareDatabase(ctx context.Context, c *comparison, db string) (err error) {
	var t streamSamples
	if t.before, err = readStreams(ctx, p.pipes, []string{db}); err != nil {
		return err
	}
	for _, f := range t.before {
		t.pipes[slices.Index(p.sides[:], f.source)] = f.name
	}
	// A side's database should exist on the other side if a pipe ships it. Without any pipe, the
	// sink is expected to have all databases of the source.
	wanted := [2]bool{t.pipes[0] != "" || len(p.pipes) == 0, t.pipes[1] != ""}
	first := len(c.findings)
	if !c.compareDatabase(db, wanted) {
		return nil
	}
	oldest, recent := checksumBounds(time.Now(), c.sides[0].databases[db], c.sides[1].databases[db])
	sideContents, err := onBoth(p, func(side *cluster) (contents, error) { return side.readContents(ctx, db, oldest, recent) })
	if err != nil {
		return err
	}
	if t.after, err = readStreams(ctx, p.pipes, []string{db}); err != nil {
		return err
	}
	if resyncFailed := c.compareContents(db, sideContents, t); resyncFailed {
		return p.explain(ctx, c, db, t.pipes)
	}

	// A remedy would change a database that may be the sink's own. compareContents has named the sink's reason.
	if slices.ContainsFunc(t.after, databaseStreams.neverAccepted) {
		for i := first; i < len(c.findings); i++ {
			c.findings[i].remedy = remedy{}
		}
	}
	return nil
}

// listSkips adds a note for each skipped task (one batch of a stream). The checksums determine
// whether its rows are still missing.
func (p clusterPair) listSkips(ctx context.Context, c *comparison, databases []string) error {
	for _, pipe := range p.pipes {
		rows, err := pipe.source.query(ctx, "SHOW REPLICATION SKIPS")
		if err != nil {
			return err
		}
		for _, r := range rows {
			if r["pipe"] == pipe.name && slices.Contains(databases, r["db_name"]) {
				c.add(Note, "pipe "+pipe.name, remedy{}, "task %s of %s was SKIPPED at %s: %s",
					r["task"], r["db_name"], pipe.source.name, r["reason"])
			}
		}
	}
	return nil
}

// fix runs the safe remedies, waits for the pipes, and returns the remaining findings.
func (t *Tool) fix(ctx context.Context, p clusterPair, findings []finding) ([]finding, error) {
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

	replicated, err := readStreams(ctx, p.pipes, p.databases)
	for _, f := range replicated {
		if f.worst()["status"] != paused { // restart it, or it finds a new database only at its next retry
			err = cmp.Or(err, f.source.exec(ctx, (&sql.SwitchPipe{Name: f.name, Databases: []string{f.database}}).String()))
		}
	}
	if err == nil && len(replicated) > 0 {
		err = t.awaitCaughtUp(ctx, p.pipes, p.databases)
	}
	if err != nil {
		fmt.Fprintln(t.Log, err) // the comparison below reports the outcome
	}
	return p.compare(ctx, done)
}
