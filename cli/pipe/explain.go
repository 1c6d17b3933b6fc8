package pipe

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file explains why a database still differs after tnode pipe check --fix has resynced it.
// Checksums do not identify the table, so it compares the tables one by one to find a cause and a
// remedy. In every array of two, side 0 is the source cluster and side 1 is the sink.
//
// A resync sends the other cluster the data that it lacks. This file only reads from the clusters,
// and appends findings to the caller's comparison (compare.go).

// tableSet describes the tables of a database on one side.
type tableSet struct {
	tables map[string]tableInfo // of every kind, by name
	trash  map[string]bool      // dropped tables that UNDROP can restore
}

// tableInfo holds the properties of one table that are compared.
type tableInfo struct {
	stable string // the super table; empty unless this is a child table
	rows   int
	tags   string  // "name=value, ...", sorted
	fields []field // nil for a child table
}

// readTables reads the tables of db. It counts only rows with timestamps at or after oldest.
func (c *cluster) readTables(ctx context.Context, db string, oldest int64) (map[string]tableInfo, error) {
	defined, err := c.readDefinitions(ctx, db)
	r, all := reader{c, err}, map[string]tableInfo{}
	rows, tags, inDatabase := map[string]int{}, map[string][]string{}, " WHERE db_name = "+literal(db)
	for name, fields := range defined {
		all[name] = tableInfo{fields: fields}
		count := fmt.Sprintf("SELECT tbname, COUNT(*) AS n FROM %s.%s WHERE %s >= %d GROUP BY tbname",
			quoted(db), quoted(name), quoted(fields[0].name), oldest)
		for _, t := range r.queryRows(ctx, count) {
			rows[t["tbname"]] = t.count("n")
		}
	}
	for _, t := range r.queryRows(ctx, "SELECT * FROM information_schema.ins_tags"+inDatabase) {
		tags[t["table_name"]] = append(tags[t["table_name"]], t["tag_name"]+"="+t["tag_value"])
	}
	for _, t := range r.queryRows(ctx, "SELECT * FROM information_schema.ins_tables"+inDatabase) {
		name := t["table_name"]
		slices.Sort(tags[name])
		all[name] = tableInfo{t["stable_name"], rows[name], strings.Join(tags[name], ", "), defined[name]}
	}
	return all, r.err
}

// readTableSet is like readTables, and also reads the trash.
func (c *cluster) readTableSet(ctx context.Context, db string, oldest int64) (tableSet, error) {
	tables, err := c.readTables(ctx, db, oldest)
	r, all := reader{c, err}, tableSet{tables, map[string]bool{}}
	for _, t := range r.queryRows(ctx, "SHOW "+quoted(db)+".DROPPED TABLES") {
		all.trash[t["name"]] = true
	}
	return all, r.err
}

// explain adds the reasons why a database still differs after a resync.
func (p clusterPair) explain(ctx context.Context, c *comparison, db string, pipeFrom [2]string) error {
	oldest, _ := checksumBounds(time.Now(), c.sides[0].databases[db], c.sides[1].databases[db])
	sides, err := onBoth(p, func(side *cluster) (tableSet, error) { return side.readTableSet(ctx, db, oldest) })
	if err == nil {
		c.explainTables(db, sides, pipeFrom)
	}
	return err
}

// explainTables adds a finding for each table that differs, up to maxTables. pipeFrom[side] is the
// name of the pipe that leaves that side, or empty if there is none.
func (c *comparison) explainTables(db string, sides [2]tableSet, pipeFrom [2]string) {
	sinkOnlyAdvice, earlierFindings := c.adviceForSinkOnlyData(db, pipeFrom), len(c.findings)
	for _, name := range keysOf(sides[0].tables, sides[1].tables) {
		fix, why := c.explainTable(db, name, sides, pipeFrom, sinkOnlyAdvice)
		if why != "" && len(c.findings) < earlierFindings+maxTables {
			c.add(Differs, "table "+db+"."+name, fix, "%s", why)
		}
	}
	if len(c.findings) == earlierFindings {
		c.add(Differs, "rows of "+db, remedy{}, "all tables have the same tags and numbers of rows, "+
			"so the sink has newer values or columns of its own, "+
			"or a replicated DROP COLUMN that the source lacks (checksums do not identify the table); %s", sinkOnlyAdvice)
	}
}

// explainTable returns why one table differs, or "" if it does not or its super table is the cause.
//
// A resync has just sent all data through each pipe. If the receiving side still lacks a table, a
// column or rows, a newer DROP or DELETE there must be hiding them. If no pipe leads to the side
// that lacks them, they were never sent.
func (c *comparison) explainTable(db, name string, sides [2]tableSet, pipeFrom [2]string, sinkOnlyAdvice string) (fix remedy, why string) {
	source, inSource := sides[0].tables[name]
	sink, inSink := sides[1].tables[name]
	table := quoted(db) + "." + quoted(name)
	missingSide := slices.Index([]bool{inSource, inSink}, false) // -1 if both sides have the table
	schemaTable := cmp.Or(source.stable, name)                   // a child table has the fields of its super table

	// droppedField is the index of a column or tag that the sink lacks despite a pipe to it, or -1.
	droppedField := slices.IndexFunc(sides[0].tables[schemaTable].fields, func(f field) bool {
		return pipeFrom[0] != "" &&
			!slices.ContainsFunc(sides[1].tables[schemaTable].fields, func(g field) bool { return f.name == g.name })
	})
	superTable := cmp.Or(source.stable, sink.stable)
	sinkLacksRows := source.rows > sink.rows && pipeFrom[0] != ""
	sourceLacksRows := sink.rows > source.rows && pipeFrom[1] != ""
	lacksRowsDespitePipe := sinkLacksRows || sourceLacksRows

	switch {
	case missingSide >= 0 && superTable != "" && !sides[missingSide].has(superTable): // its super table is reported
	case missingSide >= 0:
		fix, why = c.explainMissing(table, missingSide, sides[missingSide].trash[name], pipeFrom[1-missingSide] != "", sinkOnlyAdvice)
	case droppedField >= 0 && source.stable != "": // its super table is reported
	case droppedField >= 0:
		why = "the sink has a replicated DROP or RENAME of " + source.fields[droppedField].name + " that the source lacks. " +
			"To clear it, run at the source " +
			renameStatement(db, name, source.fields[droppedField]) + ", and rename it back"
	case lacksRowsDespitePipe:
		why = c.formatBoth(fmt.Sprint(source.rows, " rows"), fmt.Sprint(sink.rows, " rows")) +
			": the side with fewer rows has a replicated DELETE that is newer than the missing rows. " +
			"Export the missing rows and insert them again"
	case source.rows != sink.rows:
		why = c.formatBoth(fmt.Sprint(source.rows, " rows"), fmt.Sprint(sink.rows, " rows")) +
			": the sink has rows that the source lacks; " + sinkOnlyAdvice
	case source.tags != sink.tags:
		why = c.formatBoth("tags ("+source.tags+")", "("+sink.tags+")") +
			": the sink's tags are newer. Set the right values at the source with ALTER TABLE " + table + " SET TAG"
	}
	return fix, why
}

// adviceForSinkOnlyData returns advice for data that only the sink has.
func (c *comparison) adviceForSinkOnlyData(db string, pipeFrom [2]string) string {
	const merge = "there is no reverse pipe, and --fix removes nothing. " +
		"If the sink is right, merge both sides with tnode pipe start --both. If the source is right, "
	switch {
	case pipeFrom[1] != "":
		return "check again; if the difference remains, write the right data again"
	case c.sides[1].shipped[db]: // a DROP there would be replicated, and hide the source's table
		return merge + "write its values again, and back up and DELETE the rows that only the sink has"
	}
	return merge + "back up the sink, DROP the table there and run --fix again"
}

func (s tableSet) has(table string) bool {
	_, ok := s.tables[table]
	return ok
}

// explainMissing explains why a side lacks a table. hasPipe is true if a pipe leads to that side.
// sinkOnlyAdvice is the advice to give if none does.
func (c *comparison) explainMissing(table string, side int, inTrash, hasPipe bool, sinkOnlyAdvice string) (remedy, string) {
	here, other := c.sides[side].host, c.sides[1-side].host
	switch {
	case !hasPipe:
		return remedy{}, "only at " + other + ": " + sinkOnlyAdvice
	case inTrash:
		return remedy{side: side, statement: "UNDROP TABLE " + table},
			"in the trash at " + here + ", and a resync does not undo a replicated DROP"
	}
	return remedy{}, fmt.Sprintf("hidden at %s by a replicated DROP that %s lacks. To clear it, take a backup of %[2]s, "+
		"make sure that its dropGrace is not 0, and run there: DROP TABLE %s; UNDROP TABLE %[3]s", here, other, table)
}
