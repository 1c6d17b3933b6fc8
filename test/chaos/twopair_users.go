package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// user is a client of one side that works on tables that the other side also changes. It never
// retries a statement.
type user struct {
	side    int
	load    *load
	journal *journal
	random  *rand.Rand
	host    int

	transcript io.Writer // shared by all users
}

// activity is an operation that a user repeats, with a pause in between.
type activity struct {
	do    func(*user, context.Context)
	pause time.Duration
	ddl   bool
}

var activities = []activity{
	{(*user).insert, 50 * time.Millisecond, false},
	{(*user).alter, 700 * time.Millisecond, true},
	{(*user).sendRandomStatement, 150 * time.Millisecond, true},
}

func (u *user) run(ctx context.Context, h activity, pauseDDL *atomic.Bool) {
	for ctx.Err() == nil {
		if !h.ddl || !pauseDDL.Load() {
			h.do(u, context.WithoutCancel(ctx))
		}
		sleep(ctx, h.pause)
	}
}

func (u *user) send(ctx context.Context, statement string) error {
	_, err := query(ctx, u.load.client, u.load.endPoint(u.host), statement)
	if err != nil {
		u.host++
	} else if !strings.HasPrefix(statement, "INSERT") {
		u.journal.nonInserts.Add(1)
	}
	fmt.Fprintf(u.transcript, "%s side %d: %s: %v\n", time.Now().Format(time.StampMilli), u.side, statement, err)
	return err
}

const codeNoTable = 0x2603

// change sends a statement and records it in the journal, unless the error guarantees that it had
// no effect.
func (u *user) change(ctx context.Context, c change, statement string) {
	c.side, c.sent, c.acked = u.side, time.Since(u.journal.began), openEnd
	switch err := u.send(ctx, statement); {
	case err == nil:
		c.acked = time.Since(u.journal.began)
	case dialFailed(err), refusedWith(err, codeNoTable, client.CodeWriteStall, client.CodeOutOfService, client.CodeNoConnection):
		return
	}
	u.journal.add(c)
}

// Only the first droppedTables of the shared tables are ever dropped, because a DROP excuses the
// loss of all earlier rows and of those that the other side writes afterwards.
const sharedTables, droppedTables = 6, 2

// rowRange returns a few consecutive rows in one of the first tables. The range advances with the
// clock about as fast as rows are written. Some rows are thus written once and some often, and
// later writes do not hide rows that a fault has lost.
func (u *user) rowRange(tables int) change {
	from := int64(time.Since(u.journal.began)/(40*time.Millisecond)) + u.random.Int64N(200)
	return change{table: fmt.Sprintf("%s_%d", u.journal.stable, u.random.IntN(tables)), from: from, to: from + 1 + u.random.Int64N(9)}
}

func (u *user) insert(ctx context.Context) {
	c := u.rowRange(sharedTables)
	c.value = u.journal.values.Add(1)
	statement := fmt.Appendf(nil, "INSERT INTO d.%s USING d.%s (n) TAGS (%d) (ts, v) VALUES", c.table, u.journal.stable, u.side)
	for row := c.from; row < c.to; row++ {
		statement = fmt.Appendf(statement, " (%d, %d)", firstRow+row, c.value)
	}
	u.change(ctx, c, string(statement))
}

// alter removes shared rows, or alters their tables in ways that must not affect the rows.
func (u *user) alter(ctx context.Context) {
	switch c, n := u.rowRange(sharedTables), u.random.IntN(10); {
	case n == 0:
		c = change{table: u.rowRange(droppedTables).table, to: math.MaxInt64}
		u.change(ctx, c, "DROP TABLE d."+c.table)
	case n < 6:
		u.change(ctx, c, fmt.Sprintf("DELETE FROM d.%s WHERE ts >= %d AND ts < %d", c.table, firstRow+c.from, firstRow+c.to))
	default:
		// Each side has its own column, because a conflict over one would start a resync.
		_ = u.send(ctx, pick(u.random, []string{
			fmt.Sprintf("ALTER STABLE d.%s ADD COLUMN side%d INT", u.journal.stable, u.side),
			fmt.Sprintf("ALTER STABLE d.%s DROP COLUMN side%d", u.journal.stable, u.side),
			fmt.Sprintf("ALTER TABLE d.%s SET TAG n = %d", c.table, c.from),
		}))
	}
}

// Statement templates for database x. $i is 0 or 1, and constant within a statement. $k is 0 to 2,
// $n is any number, and $t is a timestamp. Each name always has the same type, so no conflict
// needs an operator.
var (
	buildStatements = []string{
		"CREATE STABLE x.s$i (ts TIMESTAMP, v INT, c0 INT, w VARCHAR(8)) TAGS (n INT)",
		"CREATE TABLE x.p$i (ts TIMESTAMP, v INT, c0 INT)",
		"INSERT INTO x.s${i}_$k USING x.s$i (n) TAGS ($n) (ts, v, w) VALUES ($t, $n, '$n') ($t, $n, NULL)",
		"INSERT INTO x.s${i}_$k USING x.s$i (n) TAGS ($n) (ts, c$k) VALUES ($t, $n) ($t, $n)",
		"INSERT INTO x.p$i (ts, v) VALUES ($t, $n) ($t, $n)",
		"INSERT INTO x.p$i (ts, c$k) VALUES ($t, $n) ($t, $n)",
	}
	changeStatements = []string{
		"ALTER STABLE x.s$i ADD COLUMN c$k INT", "ALTER STABLE x.s$i DROP COLUMN c$k", "ALTER STABLE x.s$i RENAME COLUMN c$k c$k",
		"ALTER STABLE x.s$i ADD TAG g$k INT", "ALTER STABLE x.s$i DROP TAG g$k", "ALTER STABLE x.s$i RENAME TAG g$k g$k",
		"ALTER TABLE x.p$i ADD COLUMN c$k INT", "ALTER TABLE x.p$i DROP COLUMN c$k", "ALTER TABLE x.p$i RENAME COLUMN c$k c$k",
		"ALTER STABLE x.s$i MODIFY COLUMN w VARCHAR($n)", "ALTER TABLE x.s${i}_$k SET TAG n = $n", "ALTER TABLE x.s${i}_$k SET TAG g$k = $n",
		"DELETE FROM x.s$i WHERE ts >= $t AND ts < $t", "DELETE FROM x.p$i WHERE ts >= $t AND ts < $t",
		"DROP TABLE x.s${i}_$k", "DROP TABLE x.p0", "DROP STABLE x.s0",
		"UNDROP TABLE x.s${i}_$k", "UNDROP TABLE x.p0", "UNDROP STABLE x.s0",
		// Only the schema owner drops and renames. Both sides act as the owner until the next handshake.
		"ALTER DATABASE x SCHEMA OWNER LOCAL", "ALTER DATABASE d SCHEMA OWNER LOCAL",
	}
)

// sendRandomStatement sends a random statement on database x. Many are refused, and must then have
// no effect on the other side.
func (u *user) sendRandomStatement(ctx context.Context) {
	i, pattern := u.random.IntN(2), pick(u.random, pick(u.random, [][]string{buildStatements, buildStatements, changeStatements}))
	_ = u.send(ctx, os.Expand(pattern, func(name string) string {
		return strconv.Itoa(map[string]int{"i": i, "k": u.random.IntN(3), "n": u.random.IntN(1000), "t": firstRow + u.random.IntN(50)}[name])
	}))
}
