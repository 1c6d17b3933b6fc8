package expr

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// checkCases compares the results of evaluate with lines of the form "expression => result".
func checkCases(t *testing.T, cases string, evaluate func(sql.Expr) string) {
	t.Helper()
	for line := range strings.Lines(strings.TrimSpace(cases)) {
		s, want, _ := strings.Cut(strings.TrimSpace(line), " => ")
		if got := evaluate(parse(s)); got != want {
			t.Errorf("%s: got %s, want %s", s, got, want)
		}
	}
}

func overWell(e sql.Expr) string { return show(well().run(e)) }

func TestNumberBoundaries(t *testing.T) {
	checkCases(t, `
		ts + 0 - 1772344800000 => 0 10000 20000 40000 60000 90000
		1 + NOW() => 1000001
		NOW() - 0 => 1000000
		NOW() - -9223372036854775807 => NULL
		NOW() * 2 => 2e+06
		depth & 7 => 4 4 NULL 3 2 5
		-depth => -12.5 -12 NULL -11 -10 -13
		-7 % 4 => -3
		7.5 % 2 => 1.5
		7 % 2.5 => 2
		7 % 0 => NULL
		9223372036854775808.0 % 10 => 8
		1e308 * 10 => NULL
		LOG(8, 0) => NULL
		LOG(8, 1) => NULL
		ABS(big) => NULL 9223372036854775807 9223372036854775807 1 0 NULL
		ABS(CAST(-128 AS TINYINT)) => NULL
		ABS(CAST(-127 AS TINYINT)) => 127
		ABS(18446744073709551615) => 18446744073709551615
		SIGN(u) => 1 1 0 1 NULL 1
		ROUND(litres) => 40 NULL 44 30 52 52
		ROUND(litres, 0) => 40 NULL 44 30 52 52
		ROUND(depth, 0) => 13 12 NULL 11 10 13
		ROUND(depth, NULL) => NULL NULL NULL NULL NULL NULL
		ROUND(depth, litres - 41) => 10 NULL NULL 0 10 13
		ROUND(15.0, -1) => 20
		ROUND(1.7e308, -308) => NULL
		ROUND(1e300, 300) => 1e+300
		ROUND(44, -1) => 40
		ROUND(45, -1) => 50
		TRUNCATE(-49, -1) => -40
		ROUND(CAST(124 AS TINYINT), -1) => 120
		ROUND(CAST(125 AS TINYINT), -1) => NULL
		ROUND(CAST(254 AS TINYINT UNSIGNED), -1) => 250
		ROUND(CAST(255 AS TINYINT UNSIGNED), -1) => NULL
		ROUND(14000000000000000000, -19) => 10000000000000000000
		ROUND(15000000000000000000, -19) => NULL
		ROUND(15000000000000000000, -20) => 0
		CAST(-1 AS SMALLINT UNSIGNED) => NULL
		CAST(32768 AS SMALLINT) => NULL
		CAST(18446744073709551616.0 * 1 AS BIGINT) => NULL
		CAST(POW(2, 63) AS BIGINT UNSIGNED) => 9223372036854775808
		CAST(-1e30 AS BIGINT) => NULL
		CAST(9007199254740993.0 AS BIGINT) => 9007199254740993
		CAST('9007199254740993.0' AS BIGINT) => 9007199254740993
		CAST('+18446744073709551615' AS BIGINT UNSIGNED) => 18446744073709551615
		CAST('-9223372036854775809' AS BIGINT) => NULL
		CAST('9007199254740993.5' AS BIGINT) => NULL
		CAST('1e999' AS DOUBLE) => NULL
		CAST('-1e999' AS DOUBLE) => NULL
		CAST(1e39 AS FLOAT) => NULL
		CAST('TRUE' AS BOOL) => true
		CAST('true' AS INT) => NULL
		CAST('no' AS BOOL) => NULL
		CAST(-0.5 AS BOOL) => true
		CAST('12' AS TIMESTAMP) => 12
		CAST('1970-01-01 02:00:01' AS TIMESTAMP) => 1000
		CAST('noon' AS TIMESTAMP) => NULL
		CAST(0.0 AS VARCHAR(30)) => '0'
		CAST(0.000001 AS VARCHAR(30)) => '0.000001'
		CAST(0.0000009 AS VARCHAR(30)) => '9e-07'
		CAST(1e20 AS VARCHAR(30)) => '100000000000000000000'
		CAST(1e21 AS VARCHAR(30)) => '1e+21'
		CAST('Tür' AS VARCHAR(2)) => NULL
		CAST('abc' AS VARBINARY(2)) => NULL
		CAST(NULL AS VARBINARY(2)) => NULL
		CAST(CAST('ab' AS VARBINARY(2)) AS VARBINARY(1)) => NULL
		CAST(CAST('ab' AS VARBINARY(2)) AS VARCHAR(2)) => error 0x2802
		CAST(1 AS VARBINARY(2)) => error 0x2802
		CAST(mark AS JSON) => error 0x2802
		CAST(mark AS GEOMETRY(9)) => error 0x100
		CAST(j->'k' AS BIGINT) => 2 2 NULL 1 9007199254740993 NULL
		CAST(j AS VARCHAR(5)) => NULL NULL NULL NULL NULL NULL`, overWell)
}

func TestComparisonBoundaries(t *testing.T) {
	checkCases(t, `
		44 < litres => false NULL false false true true
		44 >= litres => true NULL true true false false
		litres <> 44 => true NULL false true true true
		depth <= litres - 33 => false NULL NULL false true true
		litres - 19 = depth => false NULL NULL true false false
		big < u => true true false true NULL NULL
		u >= 9223372036854775808 => true true false false NULL true
		u > 9223372036854775808 => true true false false NULL false
		mark < 'low' => true true false false false NULL
		'low' <= mark => false false true true true NULL
		mark > n => false true true true NULL NULL
		litres BETWEEN 40 AND 44 => true NULL true false false false
		litres NOT BETWEEN 40 AND 44 => false NULL false true true true
		litres IN (30, 52) => false NULL false true true true
		litres IN (30.0, 44.5) => false NULL false true false false
		litres IN (30, NULL) => NULL NULL NULL true NULL NULL
		depth IN (10, 12.5) => true false NULL false true false
		u IN (-1, 9223372036854775808) => false false false false NULL true
		big IN (18446744073709551615, 0) => false false false false true NULL
		mark IN ('low', n) => false false true true true NULL
		mark IN (0) => NULL NULL NULL NULL NULL NULL
		'10' IN (9, 10) => true
		'10' IN (9) => false
		NULL IN (1) => NULL
		j->'k' IN (2) => error 0x100
		3 > j->'k' => true true NULL NULL false NULL
		j->'k' = 'x' => NULL NULL true NULL NULL NULL
		j->'k' = TRUE => NULL NULL NULL true NULL NULL
		j->'k' + 1 => 3 3 NULL NULL 9.0072e+15 NULL
		TO_JSON('{"a":null}') CONTAINS 'a' => true
		TO_JSON('{ }') => NULL
		TO_JSON('{') => error 0x2803
		mark->'k' => error 0x2605
		NOT litres - 40 => true NULL false false false false
		IF(j->'k', 1, 0) => 0 0 0 1 0 0
		IF(mark, litres, 0) => 0 0 0 0 0 0
		depth < 11 OR litres IS NULL => false true NULL false true false
		litres > 44 AND depth > 10 => false NULL false false false true
		CASE WHEN litres > 44 THEN 1 WHEN litres > 30 THEN 2 ELSE 3 END => 2 3 2 3 1 1
		COALESCE(j->'k', 7) => 2 2 7 7 9.0072e+15 7
		COALESCE(u, 7) => 18446744073709551615 18446744073709551614 0 1 7 9223372036854775808
		GREATEST(9, '10') => '9'
		LEAST(9, 10, -1) => -1`, overWell)
}

func TestTextBoundaries(t *testing.T) {
	checkCases(t, `
		LENGTH(n) => 8 12 4 8 NULL 8
		LENGTH('Tür') => 4
		UPPER('_az{ü') => '_AZ{ü'
		LOWER('@AZ[Ü') => '@az[Ü'
		TRIM('ababxab', 'ab') => 'x'
		TRIM(' a ', '') => ' a '
		SUBSTR('abc', 0) => ''
		SUBSTR('abc', 1) => 'abc'
		SUBSTR('abc', 3) => 'c'
		SUBSTR('abc', 4) => ''
		SUBSTR('abc', -3) => 'abc'
		SUBSTR('abc', -4) => ''
		SUBSTR('abc', 2, 0) => ''
		SUBSTRING_INDEX('a.b.c', '.', 0) => ''
		SUBSTRING_INDEX('a.b.c', '', 1) => ''
		SUBSTRING_INDEX('a::b::c', '::', 1) => 'a'
		SUBSTRING_INDEX('a.b.c', '.', 3) => 'a.b.c'
		SUBSTRING_INDEX('a.b.c', '.', -1) => 'c'
		SUBSTRING_INDEX('a.b.c', '.', -3) => 'a.b.c'
		POSITION('r' IN n) => 0 3 0 0 NULL 0
		REPLACE('abc', '', 'x') => 'abc'
		REPLACE('aaaa', 'aa', 'xyz') => 'xyzxyz'
		REPEAT('a', -1) => ''
		ASCII('') => 0
		CHAR(0, 65) = CONCAT(CHAR(0), 'A') => true
		FROM_BASE64('*') => NULL
		LENGTH(SHA2('a', 384)) => 96
		SHA2('a', 1) => error 0x2803
		MAX(LENGTH(REPEAT('a', 65517))) => 65517
		MAX(LENGTH(REPEAT('a', 65518))) => NULL
		MAX(LENGTH(CONCAT_WS('--', REPEAT('a', 65514), 'b'))) => 65517
		MAX(LENGTH(CONCAT_WS('--', REPEAT('a', 65515), 'b'))) => NULL
		MAX(LENGTH(REPLACE(CONCAT(REPEAT('a', 65514), 'bb'), 'bb', 'ccc'))) => 65517
		MAX(LENGTH(REPLACE(CONCAT(REPEAT('a', 65515), 'bb'), 'bb', 'ccc'))) => NULL
		CONCAT('1', '2', '3', '4', '5', '6', '7', '8') => '12345678'
		CONCAT('1', '2', '3', '4', '5', '6', '7', '8', '9') => error 0x2801
		CONCAT('1') => error 0x2801
		n LIKE 'tÜ_' => false true false false NULL false
		'Tür' LIKE 'tÜ_' => false`, overWell)
}

// The zone is UTC+2. 2026-03-01 is a Sunday, and 2026 begins on a Thursday.
func TestTimeBoundaries(t *testing.T) {
	checkCases(t, `
		1s + NOW() => 1001000
		litres + 1s => 1040 NULL 1044 1030 1052 1052
		litres + 1n => error 0x2605
		mark + 1s => error 0x2605
		MIN(DATE(ts - 1n)) => '2026-02-01'
		MIN(DATE(ts + 1y)) => '2027-03-01'
		MIN(ts - 1s) => 1772344799000
		TIMEDIFF(1, 2000, 1s) => -1
		TIMEDIFF(5, 2, NULL) => 3
		TIMEDIFF(5, 2, 1a) => 3
		TIMEDIFF(5, 2, 1n) => error 0x2803
		TIMETRUNCATE(-1000, 1s) => -1000
		TIMETRUNCATE(0, 1d, 0) => 0
		TIMETRUNCATE(0, 12h) => 0
		TIMETRUNCATE(79200000, 1d) => 79200000
		TIMETRUNCATE(79199999, 1d) => -7200000
		DATE(TIMETRUNCATE('2026-03-01', 1w)) => '2026-02-26'
		TO_ISO8601(1) => '1970-01-01T02:00:00.001+0200'
		TO_ISO8601(0, 'Z') => '1970-01-01T00:00:00.000Z'
		TO_ISO8601(0, '-0130') => '1969-12-31T22:30:00.000-0130'
		TO_ISO8601(0, 'CET') => error 0x2803
		WEEKDAY('2026-03-02') => 0
		DAYOFWEEK('2026-02-28') => 7
		WEEK('2026-01-03') => 0
		WEEK('2026-01-04') => 1
		WEEK('2026-01-04', 1) => 1
		WEEK('2026-01-05', 1) => 2
		WEEK('2025-01-01', 4) => 1
		WEEK('2026-01-01', 4) => 0
		WEEK('2026-01-04', 5) => 0
		WEEK('2026-01-05', 5) => 1
		WEEK('2025-01-01', 6) => 1
		WEEK('2026-01-01', 6) => 53
		WEEK('2026-01-01', 7) => 52
		WEEK(0, 8) => error 0x2803
		TO_CHAR('2026-03-01 00:05:06.007', 'yyyy yyy y Mon mm d HH AM ms us ns') => '2026 026 6 Mar 03 1 12 AM 007 007000 007000000'
		TO_CHAR('2026-03-01 11:00:00', 'hh12 pm') => '11 am'
		TO_CHAR('2026-03-01 12:00:00', 'hh12 pm') => '12 pm'
		TO_CHAR('2026-03-01 13:00:00', 'hh12 hh24') => '01 13'
		TO_TIMESTAMP('12 am', 'hh am') => -7200000
		TO_TIMESTAMP('12 pm', 'hh am') => 36000000
		TO_TIMESTAMP('12', 'hh') => -7200000
		TO_TIMESTAMP('13', 'hh') => NULL
		TO_TIMESTAMP('0 am', 'hh24 am') => NULL
		TO_TIMESTAMP('02:00:00.25', 'hh24:mi:ss.ns') => 250
		TO_TIMESTAMP('02:00:00.25', 'hh24:mi:ss.us') => 250
		TO_TIMESTAMP('00 -01', 'hh24 tzh') => 3600000
		DATE(TO_TIMESTAMP('69', 'yy')) => '2069-01-01'
		DATE(TO_TIMESTAMP('519', 'yyy')) => '2519-01-01'
		DATE(TO_TIMESTAMP('999', 'yyy')) => '1999-01-01'
		DATE(TO_TIMESTAMP('2026 365', 'yyyy ddd')) => '2026-12-31'
		DATE(TO_TIMESTAMP('2026 366', 'yyyy ddd')) => NULL
		DATE(TO_TIMESTAMP('2026.may', 'yyyy-month-dd')) => '2026-05-01'
		TO_TIMESTAMP('05', 'mon') => NULL
		TO_TIMESTAMP('x', 'yyyy') => NULL`, overWell)
}

func TestAggregateBoundaries(t *testing.T) {
	checkCases(t, `
		PERCENTILE(litres, 0) => 30
		PERCENTILE(litres, 100) => 52
		PERCENTILE(litres, -1) => error 0x2811
		PERCENTILE(litres, NULL) => error 0x2802
		PERCENTILE(litres, 10, 50) => '[34.000000, 44.000000]'
		PERCENTILE(1e21, 0, 100) => '[1.000000e+21, 1.000000e+21]'
		PERCENTILE(NULL, 50) => NULL
		APERCENTILE(litres, 0) => 30
		APERCENTILE(litres, 100) => 52
		HISTOGRAM(litres, 'user_input', '[30,44]', 0) => '{"lower_bin":30, "upper_bin":44, "count":2}'
		HISTOGRAM(litres, 'user_input', '[-1,1]', 1) => '{"lower_bin":-1, "upper_bin":1, "count":0.000000}'
		HISTOGRAM(litres, 'linear_bin', '{"start":44,"width":-4,"count":1,"infinity":true}', 1) => '{"lower_bin":-inf, "upper_bin":40, "count":0.400000}' '{"lower_bin":40, "upper_bin":44, "count":0.200000}' '{"lower_bin":44, "upper_bin":inf, "count":0.400000}'
		HISTOGRAM(litres, 'user_input', '[1]', 0) => error 0x2803
		HISTOGRAM(litres, 'user_input', '[1,1]', 0) => error 0x2803
		HISTOGRAM(litres, 'linear_bin', '{"start":0,"width":1,"count":0}', 0) => error 0x2803
		HISTOGRAM(litres, 'linear_bin', '{"start":0,"width":1,"count":1001}', 0) => error 0x2803
		HISTOGRAM(litres, 'log_bin', '{"start":1,"factor":0,"count":1}', 0) => error 0x2803
		MIN(u) => 0
		MAX(u) => 18446744073709551615
		MAX(n) => '水位'
		SPREAD(big) => 1.84467e+19
		SPREAD(ts) => 90000
		SPREAD(NULL) => NULL
		SUM(-depth) => -58.5
		SUM(CAST(-litres AS INT)) => -218
		VAR_SAMP(NULLIF(litres = 40, FALSE) + 0) => NULL
		VAR_POP(NULLIF(litres = 40, FALSE) + 0) => 0
		MODE(depth) => 12.5
		MODE(litres) => 52
		UNIQUE(litres) => 40 NULL 44 30 52
		TOP(litres, 1) => 52
		TOP(litres, 100) => 52 52 44 40 30
		TOP(litres, 0) => error 0x2811
		TOP(litres, 101) => error 0x2811
		TAIL(litres, 2, 4) => NULL 40
		TAIL(litres, 2, 5) => 40
		SAMPLE(litres, 1000) => 40 44 30 52 52
		LEASTSQUARES(litres, 10, 2) => '{slop:1.600000, intercept:21.200000}'
		LEASTSQUARES(litres, 0, 0) => NULL
		IRATE(litres) => 0
		IRATE(IF(depth = 13, 3, depth)) => 0.1
		IRATE(NULL) => NULL
		TWA(NULLIF(litres = 40, FALSE) + 1) => 2
		ELAPSED(ts) => 90000
		ELAPSED(depth) => error 0x2802
		DIFF(litres, 2) => 4 -14 22 0
		DIFF(depth) => -0.5 NULL -1 -1 3
		DIFF(ts) => 10000 10000 20000 20000 30000
		CSUM(depth) => 12.5 24.5 35.5 45.5 58.5
		MAVG(litres, 1) => 40 44 30 52 52
		MAVG(litres, 2) => 42 37 41 52
		MAVG(litres, 5) => 43.6
		STATECOUNT(litres, 'ge', 44) => -1 NULL 1 -1 1 2
		STATECOUNT(litres, 'le', 44) => 1 NULL 2 3 -1 -1
		STATECOUNT(f, 'eq', 2.4) => 1 -1 -1 -1 NULL -1
		STATEDURATION(litres, 'ne', 52) => 0 NULL 20000 40000 -1 -1`, overWell)
}

// Clients allocate their buffers by the type and the length of a result.
func TestResultTypes(t *testing.T) {
	checkCases(t, `
		litres + 1 => DOUBLE
		litres | 1 => BIGINT
		ts - ts => DOUBLE
		ts - litres => TIMESTAMP
		litres + ts => TIMESTAMP
		ts + depth => DOUBLE
		ROUND(f, 1) => FLOAT
		TO_UNIXTIMESTAMP(mark) => BIGINT
		TO_UNIXTIMESTAMP(mark, 1) => TIMESTAMP
		COALESCE(NULL, litres) => INT
		COALESCE(litres, TRUE) => INT
		COALESCE(TRUE, u) => BIGINT UNSIGNED
		COALESCE(litres, big) => BIGINT
		COALESCE(litres, ts) => TIMESTAMP
		COALESCE(ts, litres) => TIMESTAMP
		COALESCE(litres, CAST(litres AS INT UNSIGNED)) => BIGINT
		COALESCE(litres, u) => DOUBLE
		COALESCE(u, 0) => BIGINT UNSIGNED
		COALESCE(u, -1) => DOUBLE
		COALESCE(u, 0, CAST(litres AS INT UNSIGNED), NULL) => BIGINT UNSIGNED
		COALESCE(f, 0.5) => FLOAT
		COALESCE(f, 0.1) => DOUBLE
		COALESCE(f, 9007199254740992) => DOUBLE
		COALESCE(f, litres) => DOUBLE
		COALESCE(mark, '123456789') => VARCHAR(9)
		COALESCE(mark, n) => NCHAR(8)
		COALESCE(n, litres) => NCHAR(32)
		COALESCE(mark, CAST(mark AS VARBINARY(2))) => error 0x2605
		COALESCE(CAST(mark AS VARBINARY(2)), 1) => error 0x2605
		CONCAT(mark, n) => NCHAR(16)
		CONCAT_WS('--', mark, mark, mark) => VARCHAR(28)
		REPEAT(mark, 3) => VARCHAR(24)
		REPEAT(mark, litres) => VARCHAR(65517)
		REPLACE(mark, 'ab', 'abcde') => VARCHAR(20)
		REPLACE(mark, 'ab', '') => VARCHAR(8)
		MD5(mark) => VARCHAR(32)
		TO_BASE64(mark) => VARCHAR(12)`, func(e sql.Expr) string {
		x, err := testEnv().Compile(e, well().scope)
		switch {
		case err != nil:
			return show(nil, err)
		case isBytes(x.Column.Type):
			return fmt.Sprintf("%s(%d)", x.Column.Type, x.Column.Length)
		}
		return x.Column.Type.String()
	})
}

// The condition of a DELETE must not round an integer (docs/reference/tdengine.md).
func TestStrictText(t *testing.T) {
	checkCases(t, `
		big = 9007199254740993 => ok
		big = 9007199254740992 + 1 => refused
		big = 9007199254740990 + 1 => ok
		big % 2 = 0 => refused
		u + 1 > 0 => refused
		ts * 1 > 0 => refused
		CAST(big AS DOUBLE) % 2 = 0 => ok
		big = depth => refused
		depth = big => refused
		depth = litres => ok
		depth = 9007199254740993 => ok
		depth + 1 = 9007199254740993 => refused
		depth + 1 IN (9007199254740993) => refused
		depth + 1 = 9007199254740991 => ok
		depth * 1e15 * 1e15 > 0 => ok
		litres * litres > 0 => refused
		litres * 2097151 > 0 => ok
		litres * 2097152 > 0 => refused
		litres / 0.0000001 > 0 => refused
		litres / 2 * 2097152 > 0 => ok
		litres / litres * 2097152 > 0 => refused
		litres % 10 * litres > 0 => ok
		(litres + litres) * 1048576 > 0 => refused
		POW(litres, 1) > 0 => ok
		POW(litres, 2) > 0 => refused
		SQRT(litres) > 0 => ok
		SQRT(big) > 0 => refused
		MOD(big, 2) > 0 => refused
		COALESCE(big, depth) > 0 => refused
		COALESCE(big, litres) > 0 => ok
		j->'k' = 2 => ok
		j->'k' = 1.5 => ok
		j->'k' = 1e16 => refused
		j->'k' + 1 = 2 => refused
		UPPER(j->'k') = 'X' => ok
		mark = 1 => refused
		'1' = litres => ok
		ts > 1h => refused
		ts > NOW - 1h => ok`, func(e sql.Expr) string {
		env := testEnv()
		if _, err := env.Compile(e, well().scope); err != nil {
			return "invalid in a query: " + err.Error()
		}
		env.StrictText = true
		if _, err := env.Compile(e, well().scope); err != nil {
			return "refused"
		}
		return "ok"
	})
}
