package sql

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file is the text of the SQL manual. The parser uses it only to suggest keywords.

// Topic is one entry of the SQL manual. It describes a statement or a language element.
type Topic struct {
	Name   string
	Syntax string // notation: [optional], {one | of these}, ... for repetition; continuation lines are indented
	Text   string // one paragraph
	// Table, if not nil, returns a table whose first row is the header.
	Table    func() [][]string
	Examples []string
	// Unsupported lists example statements that this version refuses with errcode.NotSupported.
	Unsupported []string
}

// Grammar is the SQL reference manual. The shell's help and docs/reference/sql.md are generated from it. Tests
// check that it covers every statement and keyword of the parser, and run its examples on a host
// in this order.
var Grammar = []Topic{{
	Name:   "CREATE DATABASE",
	Syntax: "CREATE DATABASE [IF NOT EXISTS] db [option value]... [RESTORED]",
	Text: "REPLICA is the number of hosts that store each row, and VGROUPS the number of shards. " +
		"KEEP is the age at which rows expire, in days or with the unit m, h or d. " +
		"PRECISION is the unit of timestamps. Without REPLICA, each data host gets a copy, whether it is online or not, " +
		"but there are at most two copies with an arbitrator, and three without one. " +
		"The configuration keys replica and keep change the defaults. " +
		"WAL_RETENTION_SIZE is the WAL, in KB, that a vgroup retains for a pipe that is behind " +
		"(0: 8 GiB, at most a tenth of the disk; -1: no limit). " +
		"DEFAULT_POLICY is the retention policy by which clients of InfluxDB reach this database. " +
		"DEGRADE, READONLY, MAX_SILENCE, MAX_BACKFILL, CHANGES and REPLICATE have their own topics. " +
		"These options of TDengine are accepted and have no effect: DURATION, UPDATE 1, UPDATE 2, ENCRYPT_ALGORITHM 'none', " +
		strings.ToUpper(strings.Join(slices.Concat(inertOptions, ignoredDatabaseOptions), ", ")) + ".",
	Table:    optionTable,
	Examples: []string{"CREATE DATABASE plant REPLICA 1 KEEP 36500d PRECISION 'ms'"},
}, {
	Name:   "ALTER DATABASE",
	Syntax: "ALTER DATABASE db option value [option value]...",
	Text: "Sets options of CREATE DATABASE, except PRECISION and DURATION. " +
		"REPLICA and VGROUPS change while the database stays online, and SHOW TRANSACTIONS shows the progress. " +
		"A shorter KEEP hides the older rows at once, and deletes them after dropGrace, or sooner if disk space is low. " +
		"Until then, a longer KEEP brings the rows back.",
	Examples: []string{
		"ALTER DATABASE plant REPLICA 1",
		"ALTER DATABASE plant VGROUPS 2",
		"ALTER DATABASE plant KEEP 36000d",
		"ALTER DATABASE plant WAL_RETENTION_SIZE 1048576",
	},
}, {
	Name:   "ACCEPT LOSS",
	Syntax: "ALTER DATABASE db ACCEPT LOSS",
	Text: "Gives up the rows that damaged disks have lost on all replicas, " +
		"so that their time ranges can be queried again and DISK_DAMAGED clears. " +
		"Every row that any replica can read is kept. It is refused while a replica that may have the rows is offline or catching up. " +
		"It cannot be undone.",
	Examples: []string{"ALTER DATABASE plant ACCEPT LOSS"},
}, {
	Name:     "USE",
	Syntax:   "USE db",
	Text:     "Sets the default database of the shell. Over HTTP, put the database in the path: /rest/sql/db.",
	Examples: []string{"USE plant"},
}, {
	Name: "Types",
	Text: "The data types of columns and tags. Every value except a row's timestamp may be NULL.", Table: typeTable,
}, {
	Name:   "CREATE STABLE",
	Syntax: "CREATE {STABLE | TABLE} [IF NOT EXISTS] [db.]stable\n  (column TIMESTAMP, column type, ...) TAGS (tag type, ...)",
	Text: "A super table is a template for many child tables, one for each device. " +
		"They share its columns, and each has its own tag values.",
	Examples: []string{"CREATE STABLE pumps (ts TIMESTAMP, flow DOUBLE) TAGS (site VARCHAR(20))"},
}, {
	Name: "CREATE TABLE",
	Syntax: "CREATE TABLE [IF NOT EXISTS] [db.]table (column TIMESTAMP, column type, ...)\n  [TTL days]\n" +
		"CREATE TABLE {[IF NOT EXISTS] [db.]table\n  USING [db.]stable [(tag, ...)] TAGS (value, ...) [TTL days]}...",
	Text: "The first column is the key: there is no other PRIMARY KEY. Names are converted to lower case unless they are in back quotes. " +
		"A table with TTL 30 is removed once it is 30 days old and has no rows; only the database's KEEP deletes rows. " +
		"TDengine's options ENCODE, COMPRESS, LEVEL, COMMENT and SMA are accepted and have no effect.",
	Examples: []string{"CREATE TABLE notes (ts TIMESTAMP, note NCHAR(200))", "CREATE TABLE p1 USING pumps TAGS ('north')"},
}, {
	Name: "INSERT",
	Syntax: "{INSERT | IMPORT} INTO {[db.]table\n  [USING [db.]stable [(tag, ...)] TAGS (value, ...) [TTL days]]\n" +
		"  [(column, ...)] VALUES (value, ...)...}...\n" +
		"INSERT INTO [db.]stable (tbname, {tag | column}, ...) VALUES (value, ...)...",
	Text: "If a row with the same timestamp exists, the named columns are replaced, even by NULL; the others keep their values. " +
		"A text column or tag stores an unquoted number as it is written. " +
		"USING creates the table if it does not exist, and fails if the table exists and does not belong to that super table. " +
		"With tbname among the columns, each row names its child table in a case-sensitive string. " +
		"A missing table is created as by USING; an existing one keeps its tags. " +
		"A row is discarded if its local time occurs twice or never, unless it is live " +
		"(see tnode help data/tables#when-the-clocks-change), " +
		"or if rounding to the database's precision lets another row of the statement replace one of its values. " +
		"The statement then stores the other rows, returns an error, and raises SAMPLES_DISCARDED.",
	Examples: []string{
		"INSERT INTO p1 VALUES ('2026-12-22T08:00:00Z', 1.5) (NOW, 1.75)",
		"INSERT INTO p2 USING pumps TAGS ('south') (ts, flow) VALUES (NOW - 1m, 2)",
		"INSERT INTO pumps (tbname, site, ts, flow) VALUES ('p2', 'south', NOW, 3)",
	},
}, {
	Name:   "INSERT SELECT",
	Syntax: "INSERT INTO [db.]table [(column, ...)] query",
	Text: "Writes the result of a query to an existing table. The columns are matched by position, and must include the timestamp. " +
		"A value that does not fit its column, or a CAST outside an aggregate, is an error, and so are two rows with the same timestamp. " +
		"A result of more than 500,000 rows may need ORDER BY its timestamp for that check. " +
		"The statement is not atomic: after an error, the rows written so far remain. " +
		"But if it reads the table that it writes, it first checks all rows, which must then fit into statementMemory.",
	Examples: []string{"INSERT INTO p2 (ts, flow) SELECT _wstart, AVG(flow) FROM p1 INTERVAL(1h)"},
}, {
	Name:   "CREATE VIEW",
	Syntax: "CREATE [OR REPLACE] VIEW [db.]view [OWNER user] AS query",
	Text: "Stores a query under a name, which a SELECT then reads like a subquery, in the reader's time zone. " +
		"A view stores no rows, so it follows late and corrected ones. Its unqualified tables belong to its own database. " +
		"A condition on its _wstart or _wend selects whole windows, and only their rows are read, " +
		"unless the view has FILL, AUTO, LIMIT, TWA or ELAPSED. " +
		"A view lends no rights: its reader needs READ on the view, and on everything that it reads. So does DESCRIBE. " +
		"Creating a view also needs WRITE on its database. Only its OWNER, by default its creator, or a super user may replace it. " +
		"If a table later gets the view's name, queries and grants refer to the table. " +
		"Streams, alarms, database patterns, InfluxQL and PromQL do not read views, and pipes do not copy them. " +
		"A view has at most 8 KiB of SQL, and views nest at most 8 deep. A cluster has at most 1,000 views, with 2 MiB in all. " +
		"See tnode help data/reports.",
	Examples: []string{
		"CREATE VIEW daily AS SELECT _wstart AS ts, site, MAX(flow) AS peak\n  FROM pumps PARTITION BY site INTERVAL(1d)",
		"SELECT * FROM daily WHERE ts = TODAY() - 1d",
		"CREATE OR REPLACE VIEW north AS SELECT * FROM daily WHERE site = 'north'",
	},
}, {
	Name:   "DROP VIEW",
	Syntax: "DROP VIEW [IF EXISTS] [db.]view",
	Text: "Removes a view and the grants on it permanently. Only its owner, with WRITE on the database, or a super user may do that. " +
		"A view also goes to the trash with its database.",
	Examples: []string{"DROP VIEW north"},
}, {
	Name: "CREATE STREAM",
	Syntax: `CREATE STREAM [IF NOT EXISTS] stream
  [TRIGGER {WINDOW_CLOSE | MAX_DELAY duration}]
  [FILL_HISTORY 1] [IGNORE EXPIRED 0] [IGNORE UPDATE 0]
  [OWNER user] [TIMEZONE 'zone']
  INTO {[db.]stable | db.*} [SUBTABLE(CONCAT('prefix', tbname [, 'suffix']))]
  AS SELECT _wstart, aggregate [AS name], ... FROM {[db.]stable | db.*}
  [WHERE condition] PARTITION BY tbname
  INTERVAL(duration [, {offset | 'hh:mm'}])`,
	Text: "Keeps a super table, the target, equal to the result of the query. " +
		"A window is written once it has closed; MAX_DELAY 1m also writes the open window every minute. " +
		"The target is created if necessary, with the tags of the source. " +
		"In the example, the summaries of p1 go to the table pumps_1h_p1, unless SUBTABLE gives another name. " +
		"With db.* on both sides, each present and future super table gets a target of the same name. " +
		"In AVG(*), HELD_AVG(*, limit), MIN(*), MAX(*), SUM(*), SPREAD(*), STDDEV(*), FIRST(*) and LAST(*), " +
		"the star stands for each field that the function accepts. " +
		"The stream runs with the rights of its OWNER, who needs READ on both tables and WRITE on the target's database. " +
		"TIMEZONE applies to shifts and to windows of days or longer, and defaults to that of the connection. " +
		"Late and corrected rows always count, so WATERMARK and DELETE_MARK are refused, and FROZEN BEFORE is ignored. " +
		"See tnode help data/rollups.",
	Examples: []string{
		"CREATE STREAM hourly INTO pumps_1h AS\n  SELECT _wstart, AVG(flow) AS flow FROM pumps PARTITION BY tbname INTERVAL(1h)",
	},
	Unsupported: []string{"CREATE STREAM sites INTO sites_1h AS\n  SELECT _wstart, AVG(flow) FROM pumps PARTITION BY site INTERVAL(1h)"},
}, {
	Name:   "DROP STREAM",
	Syntax: "DROP STREAM [IF EXISTS] stream",
	Text: "Removes a stream, and keeps its target. Only its owner or a super user may do that. " +
		"A stream also goes to the trash with the database that it reads.",
	Examples: []string{"DROP STREAM hourly"},
}, {
	Name: "CREATE ALARM",
	Syntax: `CREATE {ALARM [IF NOT EXISTS] | OR REPLACE ALARM} alarm ON [db.]table
  WHEN {condition [FOR duration] [UNTIL condition]
    | [field] SILENT FOR duration}
  [SINCE 'time']`,
	Text: "Watches each series of a table, and sends an alert when the condition has held for the duration. " +
		"A condition reads tags, and the last value of each field. The alarm clears when WHEN no longer holds, and UNTIL does. " +
		"OR REPLACE changes an alarm from now on, and keeps its raised series. " +
		"SINCE backdates the alarm, so that trips since then count, for up to a day. " +
		"The result lists the series that had ended before the alarm was created, or before SINCE. " +
		"They are ignored until their next row. " +
		"It needs READ on the table and WRITE on its database. See tnode help data/alarms.",
	Examples: []string{
		"CREATE ALARM runs_dry ON pumps WHEN flow < 1 FOR 30s UNTIL flow > 2",
		"CREATE OR REPLACE ALARM dead_meter ON pumps WHEN flow SILENT FOR 5m",
	},
}, {
	Name:   "ACK ALARM",
	Syntax: "ACK ALARM alarm [WHERE condition] [COMMENT 'text']",
	Text: "Acknowledges the raised series whose tags match, and counts them. That ends their reminders until their next trip. " +
		"The history gets the account and the comment, of up to 400 bytes. It needs ACK on the alarm's table.",
	Examples: []string{"ACK ALARM runs_dry WHERE tbname = 'p1' COMMENT 'valve opened'"},
}, {
	Name:     "CLEAR ALARM",
	Syntax:   "CLEAR ALARM alarm [WHERE condition]",
	Text:     "Ends an alarm for the series whose tags match, until their next row. It needs the same privileges as CREATE ALARM.",
	Examples: []string{"CLEAR ALARM runs_dry WHERE tbname = 'p1'"},
}, {
	Name:     "DROP ALARM",
	Syntax:   "DROP ALARM [IF EXISTS] alarm",
	Text:     "Removes an alarm, and keeps its history. It needs the same privileges as CREATE ALARM.",
	Examples: []string{"DROP ALARM runs_dry"},
}, {
	Name: "SELECT",
	Syntax: `SELECT [ALL | DISTINCT] [TAGS] {* | expression [[AS] name]}, ...
  [FROM {[db.]{table | view} | (query)} [[AS] name]] [WHERE condition]
  [PARTITION BY expression, ...]
  [window | GROUP BY expression, ...] [HAVING condition]
  [ORDER BY expression [ASC | DESC] [NULLS {FIRST | LAST}], ...]
  [SLIMIT n [SOFFSET n]] [LIMIT n [OFFSET n]]`,
	Text: "A query of a super table returns the rows of all its tables, with their tags and tbname as columns. " +
		"LIMIT counts the rows of each partition, so PARTITION BY tbname LIMIT 1 returns one row for each table. " +
		"With ORDER BY, LIMIT counts all rows. SLIMIT counts partitions. " +
		"Other columns may accompany a single selector: SELECT ts, MAX(flow) returns the time of the maximum. " +
		"Without windows, COUNT also returns 0 for a tag value or a table that has no matching row. " +
		"Windows and functions such as LAST and DIFF follow the first column of a table. " +
		"A subquery passes on that column, or its _wstart, even without selecting it. " +
		"To follow another time, such as _wend, select that time AS ts, and omit the original one. " +
		"TAGS returns one row for each table, including empty tables, as does SHOW TABLE TAGS FROM stable.",
	Examples: []string{
		"SELECT * FROM p1 WHERE ts > NOW - 1h ORDER BY ts DESC LIMIT 10",
		"SELECT tbname, LAST(flow) FROM pumps GROUP BY tbname",
		"SELECT TAGS tbname, site FROM pumps",
		"SELECT MAX(mean) FROM (SELECT AVG(flow) AS mean FROM pumps GROUP BY site)",
		"SELECT MAX(f) FROM (SELECT AVG(flow) f FROM p1 INTERVAL(1m)) INTERVAL(1h)",
	},
	Unsupported: []string{"SELECT * FROM p1 WHERE flow > (SELECT AVG(flow) FROM p1)"},
}, {
	Name: "Windows",
	Syntax: `INTERVAL(duration [, {offset | 'hh:mm' | AUTO}]) [SLIDING(duration)]
  [FILL({NONE | NULL | NULL_F | PREV | NEXT | LINEAR
    | {VALUE | VALUE_F}, value, ...})]
SESSION(column, duration)
STATE_WINDOW(expression) [TRUE_FOR(duration)]
EVENT_WINDOW START WITH condition END WITH condition [TRUE_FOR(duration)]
COUNT_WINDOW(rows [, step])`,
	Text: "A window clause computes the aggregates of a SELECT for each window, which has the columns _wstart, _wend and _wduration. " +
		"INTERVAL windows have a fixed width, and overlap if SLIDING is shorter. " +
		"Windows of days follow the local clock, and no two of them have the same start, even where summer time skips an hour. " +
		"Shifts follow it too: INTERVAL(8h, '06:00') starts at 06:00, 14:00 and 22:00, and a night may have 7 or 9 hours. " +
		"A shift has 2, 3, 4, 6, 8, 12 or 24 hours. Other windows of hours follow UTC. " +
		"FILL adds the empty windows, and needs a start and an end time in WHERE; " +
		"without PARTITION BY, NULL_F and VALUE_F do so even if the whole range is empty. " +
		"PREV, NEXT and VALUE also replace a NULL in a window that has rows. " +
		"A SESSION ends at a gap longer than the duration, and a STATE_WINDOW when the value changes. " +
		"Such a window lasts from its first row to its last; with HELD, it lasts until the next state, and has _wpartial. " +
		"TRUE_FOR omits shorter windows. A duration without a unit is in the precision of the database.",
	Examples: []string{
		"SELECT _wstart, site, AVG(flow) FROM pumps PARTITION BY site INTERVAL(10m)",
		"SELECT _wstart, AVG(flow) FROM p1 INTERVAL(10m) SLIDING(5m)",
		"SELECT _wstart, AVG(flow) FROM p1 INTERVAL(8h, '06:00')",
		"SELECT AVG(flow) FROM p1 WHERE ts BETWEEN NOW - 1h AND NOW\n  INTERVAL(10m) FILL(PREV)",
		"SELECT _wstart, _wend, COUNT(*) FROM p1 SESSION(ts, 5m)",
	},
	Unsupported: []string{"SELECT COUNT(*) FROM p1 ANOMALY_WINDOW(flow)"},
}, {
	Name: "INTERP",
	Syntax: `SELECT [_irowts,] INTERP(expression), ... FROM table [WHERE condition]
  [PARTITION BY expression, ...]
  {RANGE(time) | RANGE(from, to) EVERY(duration)}
  FILL({NONE | NULL | PREV | NEXT | NEAR | LINEAR | VALUE, value, ...})`,
	Text: "Returns values at the given instants, which are in the column _irowts. " +
		"EVERY in days or weeks keeps the local time of the first instant when the clocks change; EVERY(24h) does not. " +
		"FILL determines the value at an instant that has no row. INTERP(x, 1) skips the rows in which x is NULL.",
	Examples: []string{"SELECT INTERP(flow) FROM p1 RANGE(NOW - 1h, NOW) EVERY(10m) FILL(PREV)"},
}, {
	Name:   "JOIN",
	Syntax: "FROM source [INNER | {LEFT | RIGHT | FULL} [OUTER]] JOIN source ON condition\nFROM source, source WHERE condition",
	Text: "Combines the rows of two sources. " +
		"The condition must equate a timestamp of each side, and may have further parts joined by AND. " +
		"A source is a table, a subquery or another join.",
	Examples:    []string{"SELECT a.ts, a.flow - b.flow FROM p1 a JOIN p2 b ON a.ts = b.ts"},
	Unsupported: []string{"SELECT * FROM p1 a LEFT ASOF JOIN p2 b ON a.ts >= b.ts"},
}, {
	Name:   "UNION",
	Syntax: "query {UNION [ALL] query}... [ORDER BY ...] [LIMIT n [OFFSET n]]",
	Text: "Returns the rows of all queries. Without ALL, it removes duplicates. " +
		"A query with its own ORDER BY or LIMIT must be in parentheses.",
	Examples: []string{"SELECT ts, flow FROM p1 UNION ALL SELECT ts, flow FROM p2 ORDER BY ts"},
}, {
	Name:   "Database patterns",
	Syntax: "FROM `pattern`.table",
	Text: "Reads the tables of one name in several databases: `plant_*`.pumps reads plant_ship7.pumps and plant_ship8.pumps. " +
		"A database is left out if it has no such table, or if the account may not read it. " +
		"The pseudo column dbname has the database of a row. " +
		"If both ships have a table p1, PARTITION BY tbname combines the two, and PARTITION BY dbname, tbname keeps them apart. " +
		"A column or tag is NULL in a database that lacks it. " +
		"If a database has another precision or type, the query fails and names the database.",
	Examples: []string{
		"SELECT dbname, AVG(flow) FROM `plant*`.pumps PARTITION BY dbname",
		"SELECT dbname, tbname, LAST(flow) FROM `*`.pumps GROUP BY dbname, tbname",
	},
	Unsupported: []string{"DELETE FROM `plant*`.pumps"},
}, {
	Name:   "EXPLAIN",
	Syntax: "EXPLAIN [ANALYZE] [VERBOSE {TRUE | FALSE}] [RATIO fraction] query",
	Text: "Shows the plan of a query. Each line is an operator, with its inputs indented below it. " +
		"A Scan shows the SQL that each vgroup runs. ANALYZE also runs the query, and adds rows and times. " +
		"VERBOSE and RATIO have no effect.",
	Examples: []string{"EXPLAIN SELECT AVG(flow) FROM pumps WHERE site = 'north'"},
}, {
	Name:     "KILL QUERY",
	Syntax:   "KILL QUERY 'id'",
	Text:     "Cancels a query that SHOW QUERIES lists. Only a super user can see and cancel the queries of other accounts.",
	Examples: []string{"KILL QUERY 'eaf56e0df4cb460f:57'"},
}, {
	Name: "Expressions",
	Syntax: `12, 1.5e3, 'text', TRUE, FALSE, NULL, NOW, TODAY(), TIMESTAMP 'time'
x {+ | - | * | / | %} y, time {+ | -} duration
x {= | == | <> | != | < | <= | > | >=} y, x IS [NOT] NULL
x [NOT] BETWEEN y AND z, x [NOT] IN (value, ...), x [NOT] LIKE 'pattern'
x {MATCH | NMATCH | [NOT] REGEXP} 'regular expression'
NOT x, x AND y, x OR y, x & y, x | y
CASE [x] {WHEN y THEN result}... [ELSE result] END, CAST(x AS type)
SUBSTRING(text FROM start [FOR length]), POSITION(part IN text)
TRIM([BOTH | LEADING | TRAILING] [part] FROM text)
json_tag->'key', json_tag CONTAINS 'key'
SERVER_VERSION(), SERVER_STATUS(), CURRENT_USER(), DATABASE()`,
	Text: "A time is a string such as '2026-12-22 08:00:00' or '20261222T080000', " +
		"optionally with Z, UTC or an offset (+02, +0200, +02:00), or a number in the precision of the database. " +
		"A date without quotes is refused where a time is expected. " +
		"A constant that is compared with a column is read as INSERT reads it: " +
		"integers are exact, and a number is rounded to 32 bits for a FLOAT. A duration is a number with a unit: " +
		"b (nanoseconds), u (microseconds), a (milliseconds), s, m, h, d, w, n (months), y. " +
		"Months and years follow the calendar of the connection's time zone. " +
		"So do days and weeks from a constant that is the start of a day: TODAY() - 1d is the start of yesterday, " +
		"even if that had 23 or 25 hours. In NOW - 1d and ts - 1d, a day has 24 hours. " +
		"Except in DELETE, the other durations also count as numbers in the precision of the database. " +
		"In a pattern, % matches any string and _ one character; a backslash escapes only these two. " +
		"LIKE ignores the case of ASCII letters, and in NCHAR and JSON that of all letters. " +
		"Arithmetic on numbers yields a DOUBLE. For +, - and % of integers, only the final result is rounded to that type. " +
		"In arithmetic, and in a comparison with a number, a text column or tag counts as the number that it spells. " +
		"Any other text counts as NULL.",
	Examples: []string{
		"SELECT flow * 60 FROM pumps WHERE site LIKE 'n%' AND flow BETWEEN 1 AND 2",
		"SELECT * FROM pumps WHERE site MATCH '^n' OR site NMATCH 'h$'",
		"SELECT CAST(flow AS INT) FROM p1",
	},
}, {
	Name: "FLUSH DATABASE",
	Syntax: "{FLUSH | TRIM | COMPACT} DATABASE db\nRESET QUERY CACHE\nALTER {TABLE | STABLE} [db.]name COMMENT 'text'\n" +
		"CREATE INDEX [IF NOT EXISTS] name ON [db.]stable (tag)\nDROP INDEX [IF EXISTS] name\nDROP TOPIC IF EXISTS name",
	Text: "These statements of TDengine are accepted and have no effect. An acknowledged row is already durable, " +
		"expiry and compaction are automatic, every tag has an index, and there are no topics and no query cache.",
	Examples: []string{"FLUSH DATABASE plant", "RESET QUERY CACHE", "DROP INDEX by_site"},
}, {
	Name:     "DESCRIBE",
	Syntax:   "{DESCRIBE | DESC} [db.]table",
	Text:     "Lists the columns and tags of a table or super table.",
	Examples: []string{"DESCRIBE pumps"},
}, {
	Name: "SHOW",
	Text: "Lists the objects that the account may see. " +
		"SHOW NORMAL TABLES lists only tables without a super table, SHOW CHILD TABLES the others. " +
		"SHOW DISK USAGE has the columns dnode_id, kind, db_name, stable_name, bytes, rows and days_until_full; " +
		"see tnode help reference/disk-space.",
	Table:       showTable,
	Examples:    []string{"SHOW plant.TABLES LIKE 'p%'"},
	Unsupported: []string{"SHOW ARBGROUPS"},
}, {
	Name: "information_schema",
	Syntax: "SELECT ... FROM information_schema.{ins_databases | ins_stables | ins_tables\n" +
		"  | ins_columns | ins_tags | ins_users | ins_user_privileges\n" +
		"  | ins_dnodes | ins_mnodes | ins_vgroups | ins_cluster\n" +
		"  | ins_vnodes | ins_dnode_variables | ins_replication_sites\n" +
		"  | ins_streams | ins_views | ins_indexes | ins_topics | ins_functions}",
	Text: "Provides the lists of SHOW as tables, for use in any query. " +
		"As in TDengine 3, roles are called leader and follower here. " +
		"ins_dnode_variables omits the hosts that do not answer. The last four are always empty.",
	Examples: []string{"SELECT * FROM information_schema.ins_tags WHERE tag_value = 'north'"},
}, {
	Name:   "DELETE",
	Syntax: "DELETE FROM [db.]{table | stable} [WHERE condition]",
	Text: "Deletes rows and returns their number. UNDELETE can restore them until dropGrace expires. " +
		"The condition is one time range, any condition on tags and tbname, or both, joined by AND. " +
		"Every operand of AND, OR and NOT must be boolean: hall = 3 OR 4 is refused. " +
		"A bound must certainly be a time. It is a time in single quotes, NOW or TODAY(), or a number. " +
		"Beside it may stand only a duration with a unit, as in NOW - 30d; NOW - 30 is refused. " +
		"It may pass through CAST, TIMETRUNCATE, TO_CHAR, TO_ISO8601, TO_TIMESTAMP and TO_UNIXTIMESTAMP. " +
		"A number counts in the database's unit, and is 0, the largest BIGINT, or a time in the years 2000 to 2261. " +
		"Any other bound lies in the years 1900 to 2261. The tables are not dropped.",
	Examples: []string{"DELETE FROM pumps WHERE ts < NOW - 30d AND site = 'south'"},
}, {
	Name:   "UNDELETE",
	Syntax: "UNDELETE FROM [db.]{table | stable} [ID n]",
	Text: "Undoes one DELETE that SHOW DELETES lists for that name, and returns the number of rows. " +
		"It needs the ID if several are listed for the table, its super table or its child tables. " +
		"Values that were written since remain. If some rows cannot be restored, it restores the others and returns an error.",
	Examples: []string{"UNDELETE FROM pumps"},
}, {
	Name:   "REVERT",
	Syntax: "REVERT {[db.]table | [db.]stable | db.*} WHERE condition",
	Text: "Puts back the old values of the records in change_log that meet the condition, and returns their number. " +
		"It keeps later corrections, and can be repeated. It removes no added rows. See tnode help reference/change-log.",
	Examples: []string{"REVERT pumps WHERE account = 'anna' AND ts > NOW - 1h"},
}, {
	Name: "CHANGES",
	Syntax: "ALTER {DATABASE db | TABLE [db.]name | STABLE [db.]name} CHANGES {0 | 1}\n" +
		"ALTER DATABASE change_log DISK_PERCENT n",
	Text: "With CHANGES 0, replaced values are not recorded in change_log. DISK_PERCENT limits its size. Both need a super user. " +
		"SHOW CREATE DATABASE lists exempt tables as UNRECORDED (name, ...). Backups keep the settings, but pipes do not copy them.",
	Examples: []string{"ALTER STABLE pumps CHANGES 0", "ALTER STABLE pumps CHANGES 1"},
}, {
	Name: "ALTER TABLE",
	Syntax: "ALTER {TABLE | STABLE} [db.]name {ADD | MODIFY} {COLUMN | TAG} name type\n" +
		"ALTER {TABLE | STABLE} [db.]name DROP {COLUMN | TAG} name\n" +
		"ALTER {TABLE | STABLE} [db.]name {RENAME | CHANGE} {COLUMN | TAG} old new\n" +
		"ALTER TABLE [db.]table SET TAG tag = value, ...\n" +
		"ALTER TABLE [db.]table TTL days",
	Text: "An added column or tag is NULL until it is written; a dropped one is deleted permanently. " +
		"DROP is refused while an alarm, a stream or a view names it. " +
		"MODIFY increases the maximum length, or turns an integer column into DOUBLE and keeps its values; " +
		"those beyond 2^53 are rounded. " +
		"The tables of a super table change with it. A new tag value also applies to existing rows.",
	Examples: []string{
		"ALTER STABLE pumps ADD COLUMN rpm INT", "ALTER STABLE pumps MODIFY TAG site VARCHAR(40)",
		"ALTER TABLE notes RENAME COLUMN note remark", "ALTER TABLE p1 SET TAG site = 'east'", "ALTER TABLE p1 TTL 30",
	},
}, {
	Name:     "DROP TABLE",
	Syntax:   "DROP {TABLE | STABLE} [IF EXISTS] [db.]table, ...",
	Text:     "Dropping a super table drops all its child tables. UNDROP can restore dropped tables until dropGrace expires.",
	Examples: []string{"DROP TABLE IF EXISTS p2, notes"},
}, {
	Name:   "DROP DATABASE",
	Syntax: "DROP DATABASE [IF EXISTS] db [PURGE]",
	Text: "The name can be reused immediately. UNDROP can restore the database until dropGrace expires. " +
		"With PURGE, the database is deleted permanently instead, which also works if the trash is full.",
	Examples: []string{"DROP DATABASE plant"},
}, {
	Name:   "UNDROP",
	Syntax: "UNDROP DATABASE db [ID n] [AS name]\nUNDROP TABLE [db.]table [ID n] [AS name]\nUNDROP STABLE [db.]table [ID n]",
	Text: "Restores a database or table that SHOW DROPPED lists, with its rows and grants. ID selects one if several had that name. " +
		"If the name is in use again, the rows are merged into the object that has it. " +
		"UNDROP TABLE ... AS copies the table to a new name, and leaves the dropped one in the trash.",
	Examples: []string{"UNDROP DATABASE plant", "UNDROP TABLE plant.p2 AS p2_old", "UNDROP TABLE plant.p2"},
}, {
	Name:   "PURGE",
	Syntax: "PURGE DATABASE db [ID n]\nPURGE {TABLE | STABLE} [db.]table [ID n]\nPURGE DELETE FROM [db.]{table | stable} [ID n]",
	Text: "Permanently deletes a database or table that SHOW DROPPED lists. It never deletes one that is in use. " +
		"PURGE DELETE discards the deleted rows in the range of a statement that SHOW DELETES lists.",
	Examples: []string{"PURGE TABLE plant.notes"},
}, {
	Name: "CREATE USER",
	Syntax: "CREATE USER [IF NOT EXISTS] user PASS 'password'\n" +
		"  [ENABLE {0 | 1}] [SYSINFO {0 | 1}] [CREATEDB {0 | 1}] [IMPORTUSERS {0 | 1}]\n" +
		"  [SUPER {0 | 1}]",
	Text: "ENABLE lets the account log in, SYSINFO see the state of the cluster, CREATEDB create databases, " +
		"IMPORTUSERS import users through a pipe. " +
		"Any other read or write requires a GRANT. " +
		"SUPER, which only root may set, makes the account an administrator with all privileges. " +
		"With IF NOT EXISTS, an existing account keeps its password and its settings.",
	Examples: []string{"CREATE USER grafana PASS 'a long one'"},
}, {
	Name: "ALTER USER",
	Syntax: "ALTER USER user [PASS 'password']\n" +
		"  [ENABLE {0 | 1}] [SYSINFO {0 | 1}] [CREATEDB {0 | 1}] [IMPORTUSERS {0 | 1}]\n" +
		"  [SUPER {0 | 1}]",
	Text: "Changes only the given settings. An account may change its own password, unless it has INSERT without WRITE. " +
		"Only root may make any other change to root or an administrator.",
	Examples: []string{"ALTER USER grafana SYSINFO 0"},
}, {
	Name:   "GRANT",
	Syntax: "GRANT {READ | INSERT | WRITE | ACK | ALL | REPLICATE | UPLOAD}, ...\n  ON {*.* | db.* | db.table} TO user",
	Text: "INSERT writes rows, and creates and widens tables. WRITE can also delete, drop, rename and set tags. " +
		"Neither includes READ. A grant on a super table applies to all its child tables. " +
		"ALL is READ and WRITE, which together include ACK, the privilege for ACK ALARM. " +
		"REPLICATE, which pipes and tnode restore need, applies to whole databases and includes READ, WRITE and UPLOAD. " +
		"UPLOAD is for a site's account at a hub. " +
		"It admits only a pipe with 'source.removals'='false', and neither queries nor changes through SQL.",
	Examples: []string{"GRANT READ ON plant.* TO grafana"},
}, {
	Name:   "REVOKE",
	Syntax: "REVOKE {READ | INSERT | WRITE | ACK | ALL | REPLICATE | UPLOAD}, ...\n  ON {*.* | db.* | db.table} FROM user",
	Text: "Revokes every grant within the given scope. " +
		"It is refused if a wider grant would still give the privilege, or READ and WRITE would still give ACK. " +
		"Revoking any privilege also revokes REPLICATE, and revoking INSERT also revokes WRITE. REVOKE ALL leaves no privilege.",
	Examples: []string{"REVOKE READ ON plant.* FROM grafana"},
}, {
	Name:     "DROP USER",
	Syntax:   "DROP USER user",
	Text:     "Removes an account with its grants.",
	Examples: []string{"DROP USER grafana"},
}, {
	Name:   "CREATE PIPE",
	Syntax: "CREATE PIPE [IF NOT EXISTS] pipe [WITH SOURCE ('key'='value', ...)]\n  WITH SINK ('key'='value', ...)",
	Text: "Replicates existing data and later changes of databases to another cluster, the sink. " +
		"A reverse pipe makes the two active-active; rows do not loop. " +
		"The pipe starts immediately and does not wait for the sink: SHOW PIPES shows its status. " +
		"A cluster can have at most 16 outgoing pipes. " +
		"One host of the sink is enough, unless it is behind a proxy: the pipe discovers the others. " +
		"With source.users, which needs IMPORTUSERS on the sink, " +
		"the sink receives the users and grants that it lacks and has not removed itself; " +
		"DROP USER, REVOKE, ENABLE and a new password then reach its copies.",
	Table:    pipeKeyTable,
	Examples: []string{"CREATE PIPE ab WITH SINK ('sink.node-urls'='b1.example.com:6041')"},
}, {
	Name: "ALTER PIPE",
	Syntax: "ALTER PIPE pipe [ADD DATABASE db, ... | ADD ALL DATABASES]\n" +
		"  [MODIFY SOURCE ('key'='value', ...)] [MODIFY SINK ('key'='value', ...)]",
	Text: "Changes only the given settings. The pipe continues from its current position. " +
		"A change of the sink's hosts, user or CA needs sink.password again.",
	Examples: []string{"ALTER PIPE ab ADD DATABASE log", "ALTER PIPE ab MODIFY SINK ('sink.password'='a new one')"},
}, {
	Name:   "STOP PIPE",
	Syntax: "{STOP | START} PIPE pipe [DATABASE db, ...]",
	Text: "Rows written after STOP PIPE or DROP PIPE returns are not sent. A stopped pipe loses no data. " +
		"The WAL is retained for it up to WAL_RETENTION_SIZE; beyond that it resyncs when it is started. " +
		"START also immediately retries a pipe that the sink has refused.",
	Examples: []string{"STOP PIPE ab DATABASE plant", "START PIPE ab"},
}, {
	Name:   "REPAIR PIPE",
	Syntax: "REPAIR PIPE pipe",
	Text: "Resyncs: compares all rows and sends those that the sink lacks, including skipped ones. " +
		"A pipe does this automatically if the WAL is not enough.",
	Examples: []string{"REPAIR PIPE ab"},
}, {
	Name:   "SKIP PIPE",
	Syntax: "SKIP PIPE pipe TASK 'vgroup-index'",
	Text: "Skips a task that SHOW REPLICATION TASKS lists as FAILED. " +
		"The sink then lacks its rows; SHOW REPLICATION SKIPS keeps a permanent record.",
	Examples: []string{"SKIP PIPE ab TASK '2-938'"},
}, {
	Name:   "REPLICATE",
	Syntax: "ALTER DATABASE db REPLICATE {0 | 1}",
	Text: "With 0, no pipe reads or writes the database, and no WAL is retained for pipes. " +
		"When it is set back to 1, the default, its pipes resync all rows. " +
		"In CREATE DATABASE, REPLICATE 0 keeps a database out of all pipes from the start. " +
		"RESTORED, which tnode restore adds, keeps pipes from joining it to another copy that has tables, " +
		"until ALTER DATABASE sets REPLICATE 1.",
	Examples: []string{"ALTER DATABASE plant REPLICATE 0"},
}, {
	Name:   "READONLY",
	Syntax: "ALTER DATABASE db READONLY {0 | 1}",
	Text: "With 1 no client, not even root, can change the rows or tables of the database. " +
		"Pipes still write into it, and queries, backups, ALTER DATABASE and DROP DATABASE still work. The setting is not replicated.",
	Examples: []string{"ALTER DATABASE plant READONLY 0"},
}, {
	Name:   "DEGRADE",
	Syntax: "ALTER DATABASE db DEGRADE {NEVER | DEFAULT | duration}",
	Text: "Sets how long writes wait for a second copy before they are acknowledged without it. " +
		"The second copy must be in another site, or on another host if there are no sites. " +
		"With DEFAULT they wait for waitReplicaTimeout only. Queries never wait. Backups keep the setting, but pipes do not copy it.",
	Examples: []string{"ALTER DATABASE plant DEGRADE DEFAULT"},
}, {
	Name:   "MAX_SILENCE",
	Syntax: "ALTER DATABASE db MAX_SILENCE {duration | DEFAULT}",
	Text: "Raises the alarm NO_DATA when the database has received no row for this long, " +
		"or none from one of the accounts that have the INSERT grant on it. DEFAULT turns the alarm off. " +
		"If a pipe with an interval feeds the database, that interval is added, and its source may also make no contact for this long. " +
		"Backups keep the setting, but pipes do not copy it.",
	Examples: []string{"ALTER DATABASE plant MAX_SILENCE 15m"},
}, {
	Name:   "MAX_BACKFILL",
	Syntax: "ALTER DATABASE db MAX_BACKFILL {duration | DEFAULT}",
	Text: "Closes history: an account that has INSERT on a table, but not WRITE, cannot add or replace rows that are older than this. " +
		"DEFAULT sets no limit. " +
		"Choose more than the longest outage that a collector can buffer, because its older samples are rejected. " +
		"Backups keep the setting. Pipes do not copy it, and it does not restrict them.",
	Examples: []string{"ALTER DATABASE plant MAX_BACKFILL 7d"},
}, {
	Name:   "SCHEMA OWNER",
	Syntax: "ALTER DATABASE db SCHEMA OWNER LOCAL",
	Text: "Among clusters that replicate a database to each other, only the schema owner accepts DROP and RENAME of columns and tags. " +
		"This statement makes the local cluster the owner. The others need not be reachable.",
	Examples: []string{"ALTER DATABASE plant SCHEMA OWNER LOCAL"},
}, {
	Name:     "DROP PIPE",
	Syntax:   "DROP PIPE [IF EXISTS] pipe",
	Text:     "Removes a pipe and releases the WAL retained for it. Both clusters keep the rows that they have.",
	Examples: []string{"DROP PIPE ab"},
}, {
	Name:   "CREATE DNODE",
	Syntax: "CREATE DNODE {'host:port' | host PORT n} [PROOF 'digits']",
	Text: "Admits a data host to the cluster. The waiting host logs its proof in the line 'data directory is in no cluster'. " +
		"Run the statement in tnode sql on a member.",
	Examples:    []string{"CREATE DNODE 'b.example.com:6030' PROOF '3f9a-1c22-07be-55d1-90ac'"},
	Unsupported: []string{"CREATE MNODE ON DNODE 2"},
}, {
	Name:   "RESTORE DNODE",
	Syntax: "RESTORE DNODE id [PROOF 'digits']",
	Text: "Readmits a host that has lost its data directory; it receives its data from the other hosts. " +
		"To restore a backup, use tnode restore.",
	Examples: []string{"RESTORE DNODE 2 PROOF '3f9a-1c22-07be-55d1-90ac'"},
}, {
	Name:   "DRAIN",
	Syntax: "ALTER DNODE id {DRAIN | UNDRAIN}\nALTER ARBITRATOR {DRAIN | UNDRAIN}",
	Text: "Starts or ends maintenance of one machine at a time. " +
		"The statement returns immediately; tnode drain waits until the machine may be switched off.",
	Examples: []string{"ALTER DNODE 2 DRAIN", "ALTER DNODE 2 UNDRAIN", "ALTER ARBITRATOR DRAIN"},
}, {
	Name:        "DROP DNODE",
	Syntax:      "DROP DNODE {id | 'host:port'} [FORCE]",
	Text:        "Permanently removes a data host from the cluster. FORCE has no effect: a host that is offline is dropped without it.",
	Examples:    []string{"DROP DNODE 2"},
	Unsupported: []string{"DROP DNODE 2 UNSAFE", "DROP MNODE ON DNODE 2"},
}, {
	Name:   "ALTER DNODE LABELS",
	Syntax: "ALTER DNODE id LABELS 'rack=name,dc=name'",
	Text: "Sets the location of a host. " +
		"The replicas of a vgroup are kept in different sites (dc) and racks where that is possible. '' removes the labels.",
	Examples: []string{"ALTER DNODE 1 LABELS 'rack=7,dc=b'"},
}, {
	Name:   "ALTER CLUSTER PRIMARY SITE",
	Syntax: "ALTER CLUSTER PRIMARY SITE 'site'",
	Text: "Names the site (the label dc) in which the masters belong. " +
		"They move there as soon as its replicas are in sync. '' means no site.",
	Examples: []string{"ALTER CLUSTER PRIMARY SITE ''"},
}, {
	Name:   "ALTER CLUSTER SWITCHOVER",
	Syntax: "ALTER CLUSTER SWITCHOVER TO 'site'",
	Text: "Starts a change of the primary site, if every group can move now. " +
		"It is rolled back if a host fails, after 30 seconds, or by KILL TRANSACTION. tnode switchover runs it and shows its progress.",
	Examples: []string{"ALTER CLUSTER SWITCHOVER TO 'b'"},
}, {
	Name:   "ALTER DNODE ROLE",
	Syntax: "ALTER DNODE id ROLE {VOTER | FOLLOWER | LEARNER | DEFAULT}",
	Text: "A follower votes, but is master only while no voter can be. " +
		"A learner holds an additional copy of all data, and never votes. " +
		"By default, hosts outside the primary site are followers, and all others are voters.",
	Examples: []string{"ALTER DNODE 1 ROLE DEFAULT"},
}, {
	Name:     "ALTER CLUSTER PLACEMENT",
	Syntax:   "ALTER CLUSTER PLACEMENT 'json'",
	Text:     "Replaces the primary site and all roles at once. tnode placement apply runs it with the contents of a file.",
	Examples: []string{"ALTER CLUSTER PLACEMENT '{}'"},
}, {
	Name:   "ALTER SITE",
	Syntax: "ALTER SITE 'site' {DRAIN | UNDRAIN}",
	Text: "Takes all hosts of a site out of service for maintenance, or returns them. " +
		"Prefer tnode drain --site, which first checks that this is safe.",
	Examples: []string{"ALTER SITE 'b' UNDRAIN"},
}, {
	Name:     "BALANCE VGROUP",
	Syntax:   "BALANCE VGROUP [LEADER [ON vgroup | DATABASE db]]",
	Text:     "Rebalances three or more data hosts now, even with balance 0. With LEADER no data is copied. Check SHOW BALANCE PLAN first.",
	Examples: []string{"BALANCE VGROUP", "BALANCE VGROUP LEADER DATABASE plant"},
}, {
	Name:     "REDISTRIBUTE VGROUP",
	Syntax:   "REDISTRIBUTE VGROUP vgroup DNODE id [DNODE id ...]",
	Text:     "Moves a vgroup to these hosts while it stays online. Name one host for each replica, including replicas that do not move.",
	Examples: []string{"REDISTRIBUTE VGROUP 2 DNODE 1 DNODE 3"},
}, {
	Name:   "KILL TRANSACTION",
	Syntax: "KILL TRANSACTION id",
	Text: "Cancels an operation that has an id in SHOW TRANSACTIONS. Completed replicas are kept; an incomplete one is removed. " +
		"A DELETE is not undone in the vgroups that have run it. " +
		"A change of a super table can be cancelled before its first attempt, or when it is parked; " +
		"it still completes if a vgroup has applied it.",
	Examples: []string{"KILL TRANSACTION 57"},
}, {
	Name:   "RESUME TRANSACTION",
	Syntax: "RESUME TRANSACTION id",
	Text: "Starts a parked operation again, under a new id unless it is a pipe or a schema change. " +
		"A DELETE keeps its value of NOW, and also deletes the matching rows that were written since.",
	Examples: []string{"RESUME TRANSACTION 57"},
}, {
	Name:   "ALTER CLUSTER SET",
	Syntax: "ALTER CLUSTER SET name {'value' | DEFAULT}",
	Text: "Changes a cluster setting on all hosts. The value has the syntax of the configuration file. " +
		"SHOW CLUSTER VARIABLES lists the settings, their sources, and those that need a restart.",
	Examples: []string{
		"ALTER CLUSTER SET offlineThreshold '30d'",
		"ALTER CLUSTER SET keep DEFAULT",
		"ALTER CLUSTER SET arbitrator 'w2.example.com:6042'",
		"ALTER ALL DNODES 'balance' '1'",
	},
}, {
	Name: "ALTER CLUSTER",
	Syntax: "ALTER CLUSTER NAME {'name' | ''}\n" +
		"ALTER CLUSTER SECRET\n" +
		"ALTER CLUSTER TRUST ARBITRATOR 'fingerprint'\n" +
		"ALTER CLUSTER TRUST CLOCK\n" +
		"ALTER CLUSTER COMPARE REPLICAS\n" +
		"ALTER CLUSTER DRILL PASSED",
	Text: "NAME sets the name, of up to 64 bytes, that the console, tnode status, alerts and the arbitrator show. " +
		"SECRET generates a new secret with which the hosts authenticate each other. " +
		"TRUST ARBITRATOR accepts a new arbitrator or spare at the address of the old one; tarbitrator status shows its fingerprint. " +
		"TRUST CLOCK confirms that the clock of the host that runs the statement is correct. " +
		"It clears that host's CLOCK_SKEW alarm, and KEEP follows its clock at once. " +
		"After correcting the clock of a running host, wait a minute before you run it. " +
		"COMPARE REPLICAS compares all rows of the replicas now, in the background. " +
		"tnode drill records its success with DRILL PASSED. tnode status shows both results.",
	Examples: []string{
		"ALTER CLUSTER NAME 'Plant North'",
		"ALTER CLUSTER SECRET",
		"ALTER CLUSTER TRUST ARBITRATOR '792740a396f798609f23d243ad59b146'",
		"ALTER CLUSTER TRUST CLOCK",
		"ALTER CLUSTER COMPARE REPLICAS",
		"ALTER CLUSTER DRILL PASSED",
	},
}}

// The tables in Grammar are generated from the parser's own tables.

// inertOptions names the entries of options that have no effect. The manual omits their ranges and defaults.
var inertOptions = strings.Fields(`quorum strict wal_level wal wal_fsync_period fsync wal_retention_period cache blocks buffer
	pages pagesize cachemodel cachesize cachelast comp minrows maxrows stt_trigger single_stable table_prefix
	table_suffix tsdb_pagesize schemaless comment`)

func optionTable() [][]string {
	rows := [][]string{{"option", "values", "default"}}
	for _, o := range options {
		if slices.Contains(inertOptions, o.name()) {
			continue
		}

		_, defaultValue, _ := strings.Cut(o.defaultSetting().String(), " ")
		if o.names == "replica" {
			defaultValue = "by hosts"
		}
		rows = append(rows, []string{strings.ToUpper(strings.ReplaceAll(o.names, " ", ", ")), o.values(), defaultValue})
	}
	return rows
}

// values describes the valid values of o for the manual.
func (o *option) values() string {
	switch {
	case o.form == formSeconds:
		return o.keywords() + " or whole seconds"
	case o.choices != "":
		return "'" + strings.ReplaceAll(o.choices, " ", "', '") + "'"
	case o.form == formText:
		return "a text"
	case o.form == formSpan:
		return formatMinutes(o.min) + " to " + formatMinutes(o.max)
	case o.max >= maxIntOption:
		return fmt.Sprint(o.min, " or more")
	}
	return fmt.Sprint(o.min, " to ", o.max)
}

// typeTexts describes the types whose description cannot be generated from an integer range.
var typeTexts = map[col.Type]string{
	col.TypeBool:      "TRUE or FALSE",
	col.TypeUBigInt:   fmt.Sprint("0 to ", uint64(math.MaxUint64)),
	col.TypeFloat:     "a 32-bit floating-point number",
	col.TypeDouble:    "a 64-bit floating-point number",
	col.TypeTimestamp: "a time, in the precision of the database",
	col.TypeVarchar:   fmt.Sprint("a string of at most n bytes, n up to ", col.MaxVarcharBytes),
	col.TypeNChar:     fmt.Sprint("a string of at most n characters, n up to ", col.MaxNCharChars),
	col.TypeVarBinary: "at most n bytes",
	col.TypeGeometry:  "a 2D shape: WKT in, at most n bytes of WKB out",
	col.TypeBlob:      "only NULL in this version",
	col.TypeJSON:      "a JSON object, as the only tag; an empty one is NULL",
	col.TypeDecimal:   "not in this version",
}

func typeTable() [][]string {
	rows := [][]string{{"type", "holds"}}
	for t := col.TypeBool; t <= col.TypeGeometry; t++ {
		if !t.Valid() {
			continue
		}
		length := when(t == col.TypeVarchar || t == col.TypeNChar || t == col.TypeVarBinary || t == col.TypeGeometry, "(n)")
		names, holds := t.String()+length, typeTexts[t]
		for word, same := range typeNames { // no type has more than two names
			if same == t && word != fold(t.String()) {
				names += ", " + strings.ToUpper(word) + length
			}
		}
		if holds == "" && t.Integer() {
			smallest, largest := t.Range()
			holds = fmt.Sprint(smallest, " to ", largest)
		}
		rows = append(rows, []string{names, holds})
	}
	return rows
}

func showTable() [][]string {
	rows := [][]string{{"statement", "lists"}}
	for _, s := range shows {
		if s.lists != "" {
			syntax := "SHOW " + when(s.kind.inDatabase(), "[db.]") + strings.ToUpper(s.words) + s.args
			rows = append(rows, []string{syntax, s.lists})
		}
	}
	return rows
}
