package expr

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// Each line has an expression and its values over the table of well.
const functionCases = `
depth + litres => 52.5 NULL NULL 41 62 65
depth > 11 AND litres > 40 => false NULL NULL false false true
depth > 11 OR litres > 50 => true true NULL false true true
litres NOT IN (40, depth + 19) => false NULL NULL false true true
litres >= 44.0 => false NULL true false true true
f = 2.4 => true false false false NULL false
f IN (2.7, 0) => false true true true NULL false
u > big => true true false true NULL NULL
j->'k' = 2 => true true NULL NULL false NULL
j->'k' > 9007199254740992 => false false NULL NULL true NULL
UPPER(j->'k') => NULL NULL 'X' NULL NULL NULL
j CONTAINS 'k' => true true true true true false
mark MATCH '^l.w$' => false false true true true NULL
mark MATCH 'a{1000}' => error 0x200
mark NMATCH mark => error 0x200
CASE mark WHEN 'full' THEN 1 WHEN 'low' THEN 2.5 END => 1 1 2.5 2.5 2.5 NULL
CASE WHEN depth > 12 THEN 'deep' ELSE litres END => 'deep' NULL '44' '30' '52' 'deep'
(6 & 3) | 8 => 10
NOW() + 5 => 1000005
NOW() + 9223372036854775807 => NULL
CEIL(-0.5) => 0
ROUND(-1250, -2) => -1300
ROUND(9223372036854775807, -1) => NULL
TRUNCATE(0.29, 2) => 0.29
TRUNCATE(f, 2) => 2.4 2.7 -0 0 NULL -0.29
LOG(0) => NULL
RAND(1) = RAND(1) => true true true true true true
HYPERLOGLOG(RAND(1)) => 6
CAST(300 AS TINYINT) => NULL
CAST(' -12.7 ' AS INT) => -12
CAST('水位计' AS NCHAR(2)) => NULL
CAST(f AS VARCHAR(3)) => '2.4' '2.7' '-0' '0' NULL NULL
REPEAT('ab', 1e18) => NULL
REPLACE(REPEAT('a', 60000), 'a', REPEAT('b', 60000)) IS NULL => true true true true true true
SUBSTRING_INDEX('a.b.c', '.', -2) => 'b.c'
SUBSTR('水位计', -2, 1) => '位'
CHAR(77 * 256 + 77, NULL) => 'MM'
WEEK('2000-01-01', 0) => 0
WEEK('2008-12-31', 1) => 53
WEEK('2008-12-31', 3) => 1
TIMETRUNCATE(-1, 1s) => -1000
TIMETRUNCATE(0, 1d) => -7200000
TO_CHAR(0, 'MONTH|day|ddd "yy" yy a.m. tzh') => 'JANUARY  |thursday |001 yy 70 a.m. +02'
TO_TIMESTAMP('70 jan 1 1:00:00.5 pm +13', 'yy mon dd hh:mi:ss.ms am tzh') => 500
TO_TIMESTAMP('2026-02-30', 'yyyy-mm-dd') => NULL
COUNT(*) => 6
COUNT(NULL) => 0
SUM(NULL) => NULL
SUM(u) => error 0x224
CSUM(big) => error 0x224
AVG(u) => 9.22337e+18
AVG(big) => -1.84467e+18
PERCENTILE(j->'k', 0) => 2
DIFF(litres, 1) => NULL 4 NULL 22 0
DIFF(litres, 3) => 4 22 0
DERIVATIVE(litres, 10s, 1) => 2 11 0
MAVG(IF(litres = 40, 1e300, 1), 2) => 5e+299 1 1 1 1
HISTOGRAM(litres, 'log_bin', '{"start":20,"factor":2,"count":1}', 1) => '{"lower_bin":20, "upper_bin":40, "count":1.000000}'
ABS() => error 0x2801
SUM(mark) => error 0x2802
TOP(depth, litres) => error 0x2802
DIFF(depth, 4) => error 0x2803
ELAPSED(ts, 1u) => error 0x2803
PERCENTILE(depth, 101) => error 0x2811
SUM(MAX(depth)) => error 0x2608
ST_ASTEXT(mark) => error 0x100
nosuch => error 0x2602`

func TestFunctions(t *testing.T) { checkCases(t, functionCases, overWell) }

func TestUnknownFunction(t *testing.T) {
	_, err := evaluate(t, "1 + concatt('a')")
	if e, ok := errors.AsType[*sql.Error](err); !ok || e.Pos != 12 || !strings.HasSuffix(e.Text, "did you mean concat?") {
		t.Errorf("got %#v", err)
	}
}

// No combination of arguments may panic, or give a text that exceeds its declared length.
func TestArbitraryArguments(t *testing.T) {
	b, random := well(), rand.New(rand.NewPCG(1, 2))
	operands := strings.Fields("ts depth litres mark f u big n j j->'k' NULL 0 1 2 -1 1e308 -1e308 TRUE '' 'gt' 1s 1d CAST(NULL/**/AS/**/INT)")
	operand := func() string { return operands[random.IntN(len(operands))] }
	check := func(s string) {
		defer func() {
			if p := recover(); p != nil {
				t.Errorf("%s: %v", s, p)
			}
		}()
		if _, err := sql.Parse("SELECT " + s); err != nil {
			return
		}
		v, err := b.run(parse(s))
		for i := 0; err == nil && i < v.Len(); i++ {
			if n := len(v.Value(i).Text); n > textBytes(v.Column) {
				t.Errorf("%s: %d bytes in %v", s, n, v.Column)
			}
		}
	}
	for range 400 {
		for _, op := range strings.Fields("+ - / % & = < AND OR LIKE MATCH IN CONTAINS") {
			check(operand() + " " + op + " (" + operand() + ")")
		}
		for _, f := range Functions() {
			var args []string
			for _, p := range f.params {
				if !p.isOptional || random.IntN(2) == 0 {
					args = append(args, operand())
				}
			}
			check(f.Name + "(" + strings.Join(args, ", ") + ")")
		}
	}
}

const manualIntroduction = `# SQL functions

<!-- From node/query/expr/functions.go, by: go test ./node/query/expr -run Manual -golden -->

These rules apply unless a function states otherwise:

- A scalar function returns NULL if an argument is NULL, if the result is undefined or overflows,
  or if it would lengthen a text beyond 65,517 bytes.
- Dates and times of day are those of the connection's time zone.
- Aggregate and selector functions skip NULL.
- A selector picks rows, so other columns of those rows can be selected with it. Of equal values it
  picks the earliest.
- DIFF, DERIVATIVE, TWA and IRATE fail if two rows have the same timestamp. On a super table, add
  PARTITION BY tbname.

The examples use the table below, in the zone UTC+2, at the timestamp 1000000. The comment after each
lists the values of the result, with floats rounded to six digits and timestamps in milliseconds.
`

const heldIntroduction = `
These aggregates give right figures for values that are sent at uneven times, or only when they change.
They follow the values of one table through the time between its rows. TDengine lacks them.

**Held values.** A value is held from its row until the next value, for at most LIMIT. Choose the longest time for
which a working device is silent. The value from before the time range counts too.

- A NULL in a column replaces nothing. Each column is held by itself, so x may combine columns that arrive in
  different rows, such as a reading and its quality. x may also use tags.
- The time is *unknown* while x is NULL, or while one of its columns has no held value. That is
  so even if OR would not need that column.
- x is a number or a condition. Any number but 0 is true, and true counts as 1.
- Within x, the timestamp follows the clock: it is the start of the current minute.
- A held column is never NULL, so IS NULL of it is refused, and so is a default for HELD, as with IFNULL.
- In place of x, a star stands for each column that is a number or a boolean.

**Rules for the held functions and INCREASE.**

- Only known time counts, if it lies within the window and the time range, and before now. Without any, the result is NULL.
- A window is returned if it has a row, or if a function has a result in it. FILL adds the others.
  Only INTERVAL, without SLIDING, and a held state make windows.
- WHERE may have one time range, conditions on tags, and IS NOT NULL. It may test no value, because the function would
  bridge the rows that it removes. Put such a condition into x. If several columns are held together, IS NOT NULL is refused too.
- They read a table, and not a subquery or a view. INCREASE also reads a whole UNION of constants.
  A super table needs PARTITION BY tbname, or an aggregate across tables.
- A stream accepts only HELD_AVG and HELD_TOTAL, of one column and without NULL in x. There, HELD_AVG also counts the rows after now.

**Held states and keys.** A clause with HELD divides the time, and one without it divides the rows. Each column of such a clause
needs HELD, and may have any type. The select list and HAVING may repeat the whole state or key without its HELDs. Ordinary aggregates see the rows within that time.

- STATE_WINDOW makes a window of each longest stretch with the same state and keys. The windows cover the time range, up to now.
  Without a start, they begin at the first row. Unknown time is a window whose state is NULL.
  A table has no windows if the range has none of its rows, and nothing about it is known there.
- PARTIAL is true if a window touches an end of the range, now, or an unknown state. TRUE_FOR keeps such a window, because it may be longer.
  A change of a key cuts a window too, but does not mark it. So to count whole excursions by day, use no key for the day.
  Select WSTART in a subquery or view whose range is wider at both ends, and apply INTERVAL(1d) to that.
- In PARTITION BY and GROUP BY, each instant belongs to the group of its key, or to NULL. A change of the key ends a run of HELD_LONGEST.
  Beside a held function or INCREASE, a key may also be a function of the timestamp, such as a tariff.

**Across tables.** SUM, AVG, MIN, MAX and COUNT may enclose an expression of these functions and of tags. The inner
functions run for each table and window. The outer one combines the tables of the partition, and skips NULL.
All aggregates of the SELECT must then have this form.

SQL
SELECT hall, _wstart, SUM(HELD_TOTAL(kw, 2d)) AS kwh, COUNT(HELD_TOTAL(kw, 2d)) AS pumps
FROM pumps WHERE ts >= TODAY() - 7d PARTITION BY hall INTERVAL(1d);
END

A silent table lowers a sum. COUNT shows how many tables have a result, and MIN(HELD_TOTAL(kw IS NOT NULL, 2d)) shows
the fewest known hours among them. SUM(HELD_MAX(kw, 2d)) adds peaks of different times, so it is not the peak of the total.
`

// sectionIntroductions has the rules that the functions of a section share.
var sectionIntroductions = map[string]string{
	"Held values and counters": strings.NewReplacer(
		"LIMIT", "`limit`", "PARTIAL", "`_wpartial`", "WSTART", "`_wstart`", "SQL\n", "```sql\n", "END\n", "```\n",
	).Replace(heldIntroduction),
}

// The manual includes the result of each example, so it is also a test of every function.
func TestManual(t *testing.T) {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n```sql\n%s;\n```\n", manualIntroduction, strings.Join(ExampleSetup, ";\n"))
	for _, section := range sections {
		fmt.Fprintf(&b, "\n## %s\n%s", section.title, sectionIntroductions[section.title])
		for _, f := range section.functions {
			writeEntry(&b, f)
		}
	}
	fmt.Fprintf(&b, "\n## Not supported\n\n%s.\n", strings.ToUpper(strings.Join(unsupportedFunctions, ", ")))
	golden.Check(t, "../../../../docs/reference/functions.md", []byte(b.String()))
}

func writeEntry(b *strings.Builder, f *Function) {
	names := strings.ToUpper(strings.Join(append([]string{f.Name}, f.Aliases...), ", "))
	fmt.Fprintf(b, "\n### %s\n\n`%s`: %s\n\n", names, f.Signature(), f.Description)
	list := ""
	for _, p := range f.params {
		if p.choices != nil || p.low != p.high || p.isConstant { // an error explains a wrong type
			list += fmt.Sprintf("- `%s`: %s\n", p.name, p.requirement())
		}
	}
	if list != "" {
		fmt.Fprintln(b, list)
	}
	fmt.Fprintf(b, "```sql\n%s;\n", f.Example)
	needsExecutor := f.Kind == KindInterp || f.Holds || strings.Contains(f.Example, " INTERVAL(")
	if e := parse(strings.TrimPrefix(f.Example, "SELECT ")); !needsExecutor {
		fmt.Fprintf(b, "-- %s\n", show(must(well().run(e)), nil))
	}
	b.WriteString("```\n")
}
