package pipe

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
)

// This file implements tnode pipe check for a pipe without removals. Its sink, the hub, rightly has
// tables, columns and rows that the site has removed, so checksums cannot be compared. The check only
// looks for what the hub lacks, by counting the rows of each table. It needs only READ at the hub.
//
// Rows that only the hub has can make up for rows that it lacks. Counts can therefore show that rows are
// missing, but never that none are. The verdict is Equal only after a resync, which compares the rows.

// leadsToHub reports whether the sink of p is not meant to be an exact copy.
func (p pipe) leadsToHub() bool { return p.noRemovals || p.suffix != "" }

// compareWithHub returns the findings about the databases of a site's pipe. done lists the remedies that
// --fix has just run.
func (p clusterPair) compareWithHub(ctx context.Context, done []remedy) ([]finding, error) {
	c := &comparison{done: done}
	replicated, err := readStreams(ctx, p.pipes, p.databases)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, f := range replicated {
		names = append(names, f.database)
		if err := p.compareDatabaseWithHub(ctx, c, f); err != nil {
			return nil, err
		}
	}
	for _, name := range p.databases {
		if !slices.Contains(names, name) {
			c.add(Note, "database "+name, remedy{}, "not sent to the hub, so not compared")
		}
	}
	err = p.listSkips(ctx, c, names)
	return c.findings, err
}

func (p clusterPair) compareDatabaseWithHub(ctx context.Context, c *comparison, f databaseStreams) error {
	site, hub, atHub := p.sides[0], p.sides[1], f.database+f.suffix
	siteOptions, err := site.readDatabase(ctx, f.database)
	if err != nil {
		return err
	}
	hubOptions, err := hub.readDatabase(ctx, atHub)
	if err != nil {
		return err
	}
	if hubOptions.keepMinutes < siteOptions.keepMinutes {
		c.add(Note, "database "+f.database, remedy{},
			"%s at the hub, but %s at the site: the hub does not keep older rows, and they are not compared",
			hubOptions.options["keep"], siteOptions.options["keep"])
	}

	oldest, _ := checksumBounds(time.Now(), siteOptions, hubOptions)
	t := streamSamples{before: []databaseStreams{f}}
	siteTables, err := site.readTables(ctx, f.database, oldest)
	if err != nil {
		return err
	}
	hubTables, err := hub.readTables(ctx, atHub, oldest)
	if err != nil {
		return err
	}

	// A second sample of the streams shows whether writes were in transit while the tables were read.
	if t.after, err = readStreams(ctx, []pipe{f.pipe}, []string{f.database}); err != nil {
		return err
	}
	c.compareWithHub(f, siteTables, hubTables, t)
	return nil
}

// compareWithHub adds the findings about one database. They are undecided if the pipe may be about to
// deliver what is missing.
func (c *comparison) compareWithHub(f databaseStreams, site, hub map[string]tableInfo, t streamSamples) {
	verdict, fix := Differs, remedy{statement: "REPAIR PIPE " + quoted(f.name), safe: true, resync: true}
	haltedPipe, halted := t.halted()
	if halted {
		c.add(Note, "pipe "+f.name, remedy{}, "%s", haltedPipe.describe())
	}
	resyncRunning := halted && haltedPipe.worst()["status"] == resyncing
	writesInTransit := !halted && !t.isIdle()
	if resyncRunning || writesInTransit {
		verdict = Undecided
	}

	advice := ""
	resynced := slices.Contains(c.done, fix)
	if resynced {
		advice = ", even after a resync: if it was dropped or deleted at the hub, run UNDROP or UNDELETE there"
	}
	if halted || resynced {
		// A resync cannot help while the pipe is halted, or if one has just failed to remove the difference.
		fix = remedy{}
	}

	rows, incomplete := 0, 0
	for _, name := range slices.Sorted(maps.Keys(site)) {
		rows += site[name].rows
		if why := lackAtHub(name, site[name], hub); why != "" && incomplete < maxTables {
			c.add(verdict, "table "+f.database+"."+name, fix, "%s%s", why, advice)
			incomplete++
		}
	}

	subject := "rows of " + f.database
	const counted = "the hub has at least as many rows in every table"
	switch {
	case incomplete > 0:
	case halted:
		c.add(Undecided, subject, remedy{}, "%s, but the pipe may not have sent everything", counted)
	case !resynced:
		c.add(Undecided, subject, fix, "%s, but rows that the site has deleted can hide missing ones; only a resync finds those", counted)
	default:
		c.add(Equal, subject, remedy{}, "after a resync, %s; the check covered %s of the site. "+
			"Values that were changed at the hub are not detected", counted, screen.Count(rows, "row"))
	}
}

// lackAtHub describes what the hub lacks of a table of the site. It returns "" if nothing is missing.
func lackAtHub(name string, site tableInfo, hubTables map[string]tableInfo) string {
	hub, exists := hubTables[name]
	if !exists {
		return "missing at the hub"
	}
	for _, f := range site.fields {
		if !slices.ContainsFunc(hub.fields, func(g field) bool { return f.name == g.name && f.kind == g.kind }) {
			return "the hub lacks " + f.text
		}
	}
	if hub.rows < site.rows {
		return fmt.Sprintf("%s at the site, but only %d at the hub", screen.Count(site.rows, "row"), hub.rows)
	}
	return ""
}
