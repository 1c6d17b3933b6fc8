package expr

import (
	"crypto/md5"
	"crypto/sha1"
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file is the table of all functions. After a change, regenerate the manual with
// go test ./node/query/expr -run Manual -golden.

// ServerVersion is the result of SERVER_VERSION(). TDengine clients use its prefix to detect the
// server generation.
const ServerVersion = "3.3.6.0-tarbitrator"

// ExampleSetup holds the statements that create the table for each Function.Example.
var ExampleSetup = []string{
	"CREATE TABLE well (ts TIMESTAMP, depth DOUBLE, litres INT, mark VARCHAR(8))",
	`INSERT INTO well VALUES
  ('2026-03-01T06:00:00Z', 12.5, 40, 'full')
  ('2026-03-01T06:00:10Z', 12, NULL, 'full')
  ('2026-03-01T06:00:20Z', NULL, 44, 'low')
  ('2026-03-01T06:00:40Z', 11, 30, 'low')
  ('2026-03-01T06:01:00Z', 10, 52, 'low')
  ('2026-03-01T06:01:30Z', 13, 52, NULL)`,
}

// unsupportedFunctions are the functions of TDengine that this version does not run. A call
// of one is reported as unsupported, not as unknown.
var unsupportedFunctions = strings.Fields(`
	cols fill_forward forecast group_concat lag lead mask_full mask_none mask_partial
	st_astext st_contains st_containsproperly st_covers st_equals st_geomfromtext st_intersects st_makepoint st_touches`)

// maxArguments bounds the arguments of a variadic function.
const maxArguments = 256

// The parameters that several functions share.
var (
	anyX          = anyClass.named("x")
	anyY          = anyClass.named("y")
	numberX       = numberClass.named("x")
	signalX       = signalClass.named("x")
	holdLimit     = durationClass.named("limit")
	rolloverParam = numberClass.named("rollover").constant().optional()
	textS         = textClass.named("s")
	bytesS        = bytesClass.named("s")
	timeT         = timeClass.named("t")
	timeUnit      = durationClass.named("unit")
	countK        = integerClass.named("k")
	percentP      = numberClass.named("p").between(0, 100)
	stateOperator = textClass.named("operator").oneOf("lt le eq ne ge gt")
)

func flagParam(name string) param { return integerClass.named(name).oneOf("0 1") }

// sections lists the functions under the headings of the manual.
var sections = []struct {
	title     string
	functions []*Function
}{
	{"Numeric functions", []*Function{
		{Name: "abs", params: params{numberX}, scalar: compileAbs,
			Description: "The absolute value, in the type of x.", Example: "SELECT ABS(depth - 12) FROM well"},
		{Name: "sign", params: params{numberX}, scalar: keepsType(sign),
			Description: "-1, 0 or 1, in the type of x.", Example: "SELECT SIGN(depth - 12) FROM well"},
		{Name: "ceil", params: params{numberX}, scalar: rounding(math.Ceil),
			Description: "Rounds up, in the type of x.", Example: "SELECT CEIL(depth) FROM well"},
		{Name: "floor", params: params{numberX}, scalar: rounding(math.Floor),
			Description: "Rounds down, in the type of x.", Example: "SELECT FLOOR(depth) FROM well"},
		{Name: "round", params: params{numberX, numberClass.named("digits").optional()}, scalar: rounding(math.Round),
			Description: "Rounds half away from zero, in the type of x. Negative digits round to tens, hundreds and so on.",
			Example:     "SELECT ROUND(depth / 3, 2) FROM well"},
		{Name: "truncate", Aliases: []string{"trunc"}, params: params{numberX, numberClass.named("digits").optional()},
			scalar:      rounding(math.Trunc),
			Description: "Like ROUND, but rounds towards zero.", Example: "SELECT TRUNCATE(litres, -1) FROM well"},
		{Name: "mod", params: params{numberX, numberClass.named("y")}, scalar: compileMod,
			Description: "The remainder of x / y, with the sign of x.", Example: "SELECT MOD(litres, 7) FROM well"},
		{Name: "pow", Aliases: []string{"power"}, params: params{numberX, numberClass.named("y")},
			scalar:      compilePow,
			Description: "x to the power of y.", Example: "SELECT POW(depth, 2) FROM well"},
		{Name: "sqrt", params: params{numberX}, scalar: unaryMath(math.Sqrt),
			Description: "The square root.", Example: "SELECT SQRT(litres) FROM well"},
		{Name: "exp", params: params{numberX}, scalar: unaryMath(math.Exp),
			Description: "e to the power of x.", Example: "SELECT EXP(depth - 12) FROM well"},
		{Name: "ln", params: params{numberX}, scalar: unaryMath(math.Log),
			Description: "The natural logarithm.", Example: "SELECT LN(litres) FROM well"},
		{Name: "log", params: params{numberX, numberClass.named("base").optional()}, scalar: compileLog,
			Description: "The logarithm. The default base is e.", Example: "SELECT LOG(litres, 10) FROM well"},
		{Name: "sin", params: params{numberX}, scalar: unaryMath(math.Sin),
			Description: "The sine of x radians.", Example: "SELECT SIN(depth) FROM well"},
		{Name: "cos", params: params{numberX}, scalar: unaryMath(math.Cos),
			Description: "The cosine of x radians.", Example: "SELECT COS(depth) FROM well"},
		{Name: "tan", params: params{numberX}, scalar: unaryMath(math.Tan),
			Description: "The tangent of x radians.", Example: "SELECT TAN(depth) FROM well"},
		{Name: "asin", params: params{numberX}, scalar: unaryMath(math.Asin),
			Description: "The arcsine, in radians.", Example: "SELECT ASIN(depth / 20) FROM well"},
		{Name: "acos", params: params{numberX}, scalar: unaryMath(math.Acos),
			Description: "The arccosine, in radians.", Example: "SELECT ACOS(depth / 20) FROM well"},
		{Name: "atan", params: params{numberX}, scalar: unaryMath(math.Atan),
			Description: "The arctangent, in radians.", Example: "SELECT ATAN(depth) FROM well"},
		{Name: "degrees", params: params{numberX}, scalar: unaryMath(degrees),
			Description: "Converts radians to degrees.", Example: "SELECT DEGREES(ATAN(depth)) FROM well"},
		{Name: "radians", params: params{numberX}, scalar: unaryMath(radians),
			Description: "Converts degrees to radians.", Example: "SELECT RADIANS(litres) FROM well"},
		{Name: "pi", scalar: always(double(math.Pi)),
			Description: "The number π.", Example: "SELECT PI() * depth FROM well"},
		{Name: "rand", params: params{integerClass.named("seed").constant().optional()}, scalar: compileRand,
			Description: "A random number in [0, 1) for each row. A seed selects a fixed sequence, which may restart within a long result.",
			Example:     "SELECT RAND(7) FROM well"},
	}},
	{"Text functions", []*Function{
		{Name: "length", params: params{bytesS}, scalar: returns(bigintType, byteLength),
			Description: "The length in bytes. Each character of an NCHAR counts as four.",
			Example:     "SELECT LENGTH(mark) FROM well"},
		{Name: "char_length", params: params{textS}, scalar: returns(bigintType, charLength),
			Description: "The length in characters.", Example: "SELECT CHAR_LENGTH(mark) FROM well"},
		{Name: "lower", params: params{textS}, scalar: keepsType(swapCase('A', 'Z')),
			Description: "Converts ASCII letters to lower case.", Example: "SELECT LOWER('Pump A')"},
		{Name: "upper", params: params{textS}, scalar: keepsType(swapCase('a', 'z')),
			Description: "Converts ASCII letters to upper case.", Example: "SELECT UPPER(mark) FROM well"},
		{Name: "trim", params: params{textS, textClass.named("affix").optional()},
			scalar:      keepsType(trim(strings.CutPrefix, strings.CutSuffix)),
			Description: "Removes spaces, or repeats of affix, from both ends. Also written `TRIM(BOTH affix FROM s)`.",
			Example:     "SELECT TRIM('l' FROM mark) FROM well"},
		{Name: "ltrim", params: params{textS, textClass.named("prefix").optional()},
			scalar:      keepsType(trim(strings.CutPrefix)),
			Description: "Trims the start only. Also written `TRIM(LEADING prefix FROM s)`.", Example: "SELECT LTRIM('  low ')"},
		{Name: "rtrim", params: params{textS, textClass.named("suffix").optional()},
			scalar:      keepsType(trim(strings.CutSuffix)),
			Description: "Trims the end only. Also written `TRIM(TRAILING suffix FROM s)`.", Example: "SELECT RTRIM('  low ')"},
		{Name: "concat", params: params{textS, textClass.named("t").upTo(7)}, scalar: compileConcat,
			Description: "Joins two to eight texts.", Example: "SELECT CONCAT(mark, '!') FROM well"},
		{Name: "concat_ws", params: params{textClass.named("separator"), textS, textClass.named("t").upTo(7)},
			scalar:      compileConcatWS,
			Description: "Joins two to eight texts with a separator.", Example: "SELECT CONCAT_WS('-', 'well', mark) FROM well"},
		{Name: "substr", Aliases: []string{"substring"},
			params: params{textS, numberClass.named("start"), numberClass.named("length").optional()},
			scalar: keepsType(substring),
			Description: "The characters from position start, which counts from 1, or from the end if it is negative. Also written " +
				"`SUBSTRING(s FROM start FOR length)`.",
			Example: "SELECT SUBSTR(mark, 2, 2) FROM well"},
		{Name: "substring_index", params: params{textS, textClass.named("delimiter"), numberClass.named("n")},
			scalar:      keepsType(substringIndex),
			Description: "The text before the nth delimiter. If n is negative, the text after the nth delimiter from the end.",
			Example:     "SELECT SUBSTRING_INDEX('hall.p1.rpm', '.', 2)"},
		{Name: "position", params: params{textClass.named("part"), textS}, scalar: returns(bigintType, position),
			Description: "The position of part in s, counted from 1, or 0. Also written `POSITION(part IN s)`.",
			Example:     "SELECT POSITION('l' IN mark) FROM well"},
		{Name: "replace", params: params{textS, textClass.named("old"), textClass.named("new")}, scalar: compileReplace,
			Description: "Replaces every occurrence of old.", Example: "SELECT REPLACE(mark, 'low', 'refill') FROM well"},
		{Name: "repeat", params: params{textS, numberClass.named("n")}, scalar: compileRepeat,
			Description: "Repeats s n times.", Example: "SELECT REPEAT('#', litres / 10) FROM well"},
		{Name: "ascii", params: params{textS}, scalar: returns(bigintType, firstByte),
			Description: "The value of the first byte.", Example: "SELECT ASCII(mark) FROM well"},
		{Name: "char", params: params{anyClass.named("code").upTo(maxArguments)}, scalar: compileChar,
			Description: "The text with the given bytes. A code above 255 gives several bytes. NULL is skipped.",
			Example:     "SELECT CHAR(79, 75)"},
		{Name: "md5", params: params{bytesS}, scalar: hexDigest(md5.New),
			Description: "The MD5 digest, in hexadecimal.", Example: "SELECT MD5('abc')"},
		{Name: "sha1", Aliases: []string{"sha"}, params: params{bytesS}, scalar: hexDigest(sha1.New),
			Description: "The SHA-1 digest, in hexadecimal.", Example: "SELECT SHA1('abc')"},
		{Name: "sha2", params: params{bytesS, integerClass.named("bits").oneOf("224 256 384 512")}, scalar: compileSHA2,
			Description: "The SHA-2 digest, in hexadecimal.", Example: "SELECT SHA2('abc', 224)"},
		{Name: "crc32", params: params{anyX}, scalar: returns(fixedType(col.TypeUInt), checksum),
			Description: "The CRC-32 (IEEE) of x as a text.", Example: "SELECT CRC32('123456789')"},
		{Name: "to_base64", params: params{bytesS}, scalar: compileToBase64,
			Description: "Encodes s as Base64.", Example: "SELECT TO_BASE64(mark) FROM well"},
		{Name: "from_base64", params: params{textS}, scalar: compileFromBase64,
			Description: "Decodes Base64.", Example: "SELECT FROM_BASE64('bG93')"},
	}},
	{"Conditional and conversion functions", []*Function{
		{Name: "if", params: params{anyClass.named("condition"), anyX, anyY}, scalar: compileIf,
			Description: "x if the condition is true, and otherwise y.",
			Example:     "SELECT IF(depth > 11, 'deep', 'shallow') FROM well"},
		{Name: "ifnull", Aliases: []string{"nvl"}, params: params{anyX, anyY}, scalar: compileCoalesce,
			Description: "x, or y if x is NULL.", Example: "SELECT IFNULL(litres, 0) FROM well"},
		{Name: "coalesce", params: params{anyX.upTo(maxArguments)}, scalar: compileCoalesce,
			Description: "The first argument that is not NULL.", Example: "SELECT COALESCE(depth, litres, 0) FROM well"},
		{Name: "nullif", params: params{anyX, anyY}, scalar: compileNullIf,
			Description: "NULL if x equals y, and otherwise x.", Example: "SELECT NULLIF(mark, 'low') FROM well"},
		{Name: "nvl2", params: params{anyClass.named("test"), anyX, anyY}, scalar: compileNvl2,
			Description: "x if test is not NULL, and otherwise y.", Example: "SELECT NVL2(depth, 'ok', 'missing') FROM well"},
		{Name: "isnull", params: params{anyX}, scalar: nullTest(true),
			Description: "The same as `x IS NULL`.", Example: "SELECT ISNULL(depth) FROM well"},
		{Name: "isnotnull", params: params{anyX}, scalar: nullTest(false),
			Description: "The same as `x IS NOT NULL`.", Example: "SELECT ISNOTNULL(depth) FROM well"},
		{Name: "greatest", params: params{anyX, anyY.upTo(maxArguments - 1)}, scalar: extremeArgument(slices.MaxFunc),
			Description: "The largest argument. If one is a text, all are compared as texts.",
			Example:     "SELECT GREATEST(depth, 12) FROM well"},
		{Name: "least", params: params{anyX, anyY.upTo(maxArguments - 1)}, scalar: extremeArgument(slices.MinFunc),
			Description: "The smallest argument. If one is a text, all are compared as texts.",
			Example:     "SELECT LEAST(depth, 12) FROM well"},
		{Name: "cast", params: params{anyClass.named("x AS type")}, scalar: compileCast,
			Description: "Converts x. The result is NULL if the type cannot hold the value, as for 300 in a TINYINT, '12,5' " +
				"or a text that is too long. A fraction is dropped for an integer, and a float is rounded. Every number but 0 is TRUE.",
			Example: "SELECT CAST(depth AS INT) FROM well"},
		{Name: "to_json", params: params{textS.constant()}, scalar: compileToJSON,
			Description: "Converts a text to JSON. An empty object is NULL.", Example: "SELECT TO_JSON('{\"site\": \"quay\"}')"},
	}},
	{"Date and time functions", []*Function{
		{Name: "now", scalar: compileClock,
			Description: "The time at which the statement started.", Example: "SELECT NOW() - 1h"},
		{Name: "today", scalar: compileClock,
			Description: "The start of the current day.", Example: "SELECT TODAY()"},
		{Name: "timezone", scalar: compileTimezone,
			Description: "The connection's time zone.", Example: "SELECT TIMEZONE()"},
		{Name: "timediff", params: params{timeT, timeClass.named("since"), timeUnit.optional()}, scalar: compileTimeDiff,
			Description: "t - since, in whole units. The default unit is the database's precision.",
			Example:     "SELECT TIMEDIFF(ts, '2026-03-01T06:00:00Z', 1s) FROM well"},
		{Name: "timetruncate", params: params{timeT, timeUnit, flagParam("local").optional()}, scalar: compileTimeTruncate,
			Description: "Rounds down to a multiple of unit. Days and weeks start at local midnight, or in UTC if local is 0. Weeks" +
				" start on Thursday.",
			Example: "SELECT TIMETRUNCATE(ts, 1m) FROM well"},
		{Name: "to_iso8601", params: params{timeT, textClass.named("zone").constant().optional()}, scalar: compileToISO8601,
			Description: "Formats t as ISO 8601. The zone is Z, ±hh, ±hhmm or ±hh:mm.",
			Example:     "SELECT TO_ISO8601(1772344800000, '+08:00')"},
		{Name: "to_unixtimestamp", params: params{textS, flagParam("as_timestamp").optional()}, scalar: compileToUnixTimestamp,
			Description: "Converts ISO 8601 to a BIGINT in the database's precision, or to a TIMESTAMP.",
			Example:     "SELECT TO_UNIXTIMESTAMP('2026-03-01T06:00:00Z')"},
		{Name: "to_char", params: params{timeT, textClass.named("format")}, scalar: compileToChar,
			Description: "Formats t. The patterns are YYYY, YYY, YY, Y (year); MONTH, MON, MM (month); DD (day); DDD (day of the " +
				"year); DAY, DY, D (weekday); HH24, HH12, HH (hour); AM, PM, A.M., P.M.; MI (minute); SS (second); MS, US," +
				" NS (fraction); and TZH (zone). A name follows the case of its pattern. Text in double quotes is copied.",
			Example: "SELECT TO_CHAR(ts, 'Dy HH24:MI:SS') FROM well"},
		{Name: "to_timestamp", params: params{textS, textClass.named("format")}, scalar: compileToTimestamp,
			Description: "Reads a time with the patterns of TO_CHAR, which must cover the whole text; TZH reads an offset. " +
				"Missing fields are those of 1970-01-01 00:00:00.",
			Example: "SELECT TO_TIMESTAMP('01/03/2026', 'dd/mm/yyyy')"},
		{Name: "date", params: params{timeT}, scalar: compileDate,
			Description: "The date, as a text.", Example: "SELECT DATE('2026-03-01 06:00:00')"},
		{Name: "week", params: params{timeT, integerClass.named("mode").oneOf("0 1 2 3 4 5 6 7").optional()},
			scalar: compileWeek,
			Description: "The week number. Weeks start on Sunday in even modes and on Monday in odd modes. Week 1 is the first with" +
				" four days in the year in modes 1, 3, 4 and 6, and otherwise the first full week. Earlier days are week 0" +
				" in modes 0 (the default), 1, 4 and 5, and otherwise belong to the previous year.",
			Example: "SELECT WEEK('2000-01-01', 2)"},
		{Name: "weekofyear", params: params{timeT}, scalar: datePart(isoWeek),
			Description: "The ISO 8601 week number.", Example: "SELECT WEEKOFYEAR(ts) FROM well"},
		{Name: "weekday", params: params{timeT}, scalar: datePart(weekday),
			Description: "0 for Monday to 6 for Sunday.", Example: "SELECT WEEKDAY(ts) FROM well"},
		{Name: "dayofweek", params: params{timeT}, scalar: datePart(dayOfWeek),
			Description: "1 for Sunday to 7 for Saturday.", Example: "SELECT DAYOFWEEK(ts) FROM well"},
	}},
	{"System functions", []*Function{
		{Name: "database", scalar: compileDatabase,
			Description: "The current database, or NULL.", Example: "SELECT DATABASE()"},
		{Name: "current_user", Aliases: []string{"user"}, scalar: compileUser,
			Description: "The name of the user.", Example: "SELECT CURRENT_USER()"},
		{Name: "server_version", Aliases: []string{"client_version"}, scalar: always(text(ServerVersion)),
			Description: "The version of TDengine that the server is compatible with.", Example: "SELECT SERVER_VERSION()"},
		{Name: "server_status", scalar: always(col.Value{Type: col.TypeInt, Int: 1}),
			Description: "Always 1.", Example: "SELECT SERVER_STATUS()"},
	}},
	{"Aggregate functions", []*Function{
		{Name: "count", params: params{anyX}, aggregate: bindCount,
			Description: "The number of values. `COUNT(*)` counts rows.", Example: "SELECT COUNT(litres) FROM well"},
		{Name: "sum", params: params{numberX}, aggregate: bindSum,
			Description: "The sum, as a BIGINT, BIGINT UNSIGNED or DOUBLE. An integer overflow is an error.",
			Example:     "SELECT SUM(litres) FROM well"},
		{Name: "avg", params: params{numberX}, aggregate: bindSum,
			Description: "The mean.", Example: "SELECT AVG(litres) FROM well"},
		{Name: "spread", params: params{measureClass.named("x")}, aggregate: bindSpread,
			Description: "The maximum minus the minimum.", Example: "SELECT SPREAD(depth) FROM well"},
		{Name: "stddev", Aliases: []string{"stddev_pop", "std"}, params: params{numberX},
			aggregate:   bindDispersion(moments.deviation),
			Description: "The population standard deviation.", Example: "SELECT STDDEV(litres) FROM well"},
		{Name: "stddev_samp", params: params{numberX}, aggregate: bindDispersion(moments.sampleDeviation),
			Description: "The sample standard deviation.", Example: "SELECT STDDEV_SAMP(litres) FROM well"},
		{Name: "var_pop", Aliases: []string{"variance"}, params: params{numberX}, aggregate: bindDispersion(moments.variance),
			Description: "The population variance.", Example: "SELECT VAR_POP(litres) FROM well"},
		{Name: "var_samp", params: params{numberX}, aggregate: bindDispersion(moments.sampleVariance),
			Description: "The sample variance.", Example: "SELECT VAR_SAMP(litres) FROM well"},
		{Name: "percentile", params: params{numberX, percentP.upTo(10)}, aggregate: bindPercentile,
			Description: "The exact percentile, with linear interpolation. Two to ten percentiles give a list as a text. All values" +
				" are held in memory.",
			Example: "SELECT PERCENTILE(litres, 40) FROM well"},
		{Name: "apercentile", params: params{numberX, percentP, textClass.named("algorithm").oneOf("default t-digest").optional()},
			aggregate: bindAPercentile,
			Description: "An approximate percentile in bounded memory. Both algorithms use a t-digest, which is exact up to 512 " +
				"values.",
			Example: "SELECT APERCENTILE(litres, 50) FROM well"},
		{Name: "hyperloglog", params: params{anyX}, aggregate: bindHyperLogLog,
			Description: "The number of distinct values. Above 1,024 it is an estimate with a standard error of about 1%.",
			Example:     "SELECT HYPERLOGLOG(mark) FROM well"},
		{Name: "histogram",
			params: params{
				numberX, textClass.named("type").oneOf("user_input linear_bin log_bin"),
				textClass.named("bins").constant(), flagParam("normalized"),
			},
			aggregate: bindHistogram, MultiRow: true,
			Description: "One row for each bin, with its count or its share. A bin includes its upper bound. For user_input, bins " +
				"lists the bounds. For linear_bin it has the form `{\"start\": 0, \"width\": 5, \"count\": 4, \"infinity\": " +
				"true}`; log_bin has a factor in place of the width.",
			Example: "SELECT HISTOGRAM(litres, 'user_input', '[20, 40, 60]', 0) FROM well"},
		{Name: "leastsquares", params: params{numberX, numberClass.named("start").constant(), numberClass.named("step").constant()},
			aggregate:   bindLeastSquares,
			Description: "The regression line, as a text. The values lie at start, start + step and so on.",
			Example:     "SELECT LEASTSQUARES(litres, 0, 1) FROM well"},
		{Name: "twa", Interpolates: true, params: params{numberX}, aggregate: bindTWA,
			Description: "The time-weighted average. With INTERVAL, values are interpolated at the bounds of the window.",
			Example:     "SELECT TWA(depth) FROM well"},
		{Name: "elapsed", Interpolates: true, params: params{timestampClass.named("ts"), timeUnit.optional()}, aggregate: bindElapsed,
			Description: "The time from the first row to the last. With INTERVAL, it reaches each bound of the window that has rows" +
				" beyond it.",
			Example: "SELECT ELAPSED(ts, 1m) FROM well"},
		{Name: "prev_ts", Interpolates: true, params: params{anyX}, aggregate: bindPreviousTime,
			Description: "With INTERVAL, the time of the last value before the window, from which TWA interpolates. It is NULL if " +
				"the query reads no such value, or if the window has none. TDengine lacks this function.",
			Example: "SELECT _wstart, TWA(depth), PREV_TS(depth) FROM well INTERVAL(30s)"},
		{Name: "irate", params: params{numberX}, aggregate: bindIRate,
			Description: "The increase per second between the last two values. A decrease counts as a counter reset to 0.",
			Example:     "SELECT IRATE(depth) FROM well"},
	}},
	{"Held values and counters", []*Function{
		{Name: sql.Held, params: params{anyClass.named("column"), holdLimit}, scalar: refuseHeld,
			Description: "The held value of a column, for the clauses above. " +
				"In a held function, it replaces the function's limit for that column.",
			Example: "SELECT mark, _wstart, _wduration, _wpartial FROM well WHERE ts < '2026-03-01T06:02:00Z' " +
				"STATE_WINDOW(HELD(mark, 45s))"},
		{Name: sql.HeldAvg, Holds: true, params: params{signalX, holdLimit}, aggregate: figureMean.bind,
			Description: "The mean over the known time. For a condition, that is the share of the time in which it was true.",
			Example:     "SELECT _wstart, HELD_AVG(mark = 'low', 1h) FROM well WHERE ts < '2026-03-01T06:02:00Z' INTERVAL(30s)"},
		{Name: sql.HeldTotal, Holds: true, params: params{signalX, holdLimit, timeUnit.optional()},
			aggregate: figureTotal.bind,
			Description: "The sum of each value times its duration, in units of `unit`, which defaults to 1h. " +
				"It gives kWh from kW, and for a condition the hours in which it was true. " +
				"`HELD_TOTAL(x IS NOT NULL, limit)` gives the hours in which the column x is known.",
			Example: "SELECT HELD_TOTAL(mark = 'low' AND depth < 12, 1h, 1s) FROM well WHERE ts < '2026-03-01T06:02:00Z'"},
		{Name: "held_min", Holds: true, params: params{signalX, holdLimit}, aggregate: figureMin.bind,
			Description: "The smallest value, as a DOUBLE. Unlike MIN, it includes the value that is held from before the window.",
			Example:     "SELECT HELD_MIN(litres, 1h) FROM well WHERE ts >= '2026-03-01T06:00:50Z'"},
		{Name: "held_max", Holds: true, params: params{signalX, holdLimit}, aggregate: figureMax.bind,
			Description: "The largest value, as a DOUBLE. Unlike MAX, it includes the value that is held from before the window.",
			Example:     "SELECT HELD_MAX(litres, 1h) FROM well WHERE ts >= '2026-03-01T06:00:30Z' AND ts < '2026-03-01T06:01:00Z'"},
		{Name: "held_starts", Holds: true, params: params{signalX, holdLimit}, aggregate: figureStarts.bind,
			Description: "The number of changes from false straight to true. A true value after unknown time is no start. " +
				"A start belongs to the window of its true value.",
			Example: "SELECT HELD_STARTS(litres > 42, 1h) FROM well"},
		{Name: "held_longest", Holds: true, params: params{signalX, holdLimit, timeUnit.optional()},
			aggregate: figureLongest.bind,
			Description: "The longest unbroken time in which x is true, in units of `unit`, which defaults to 1h. " +
				"Unknown time and the bounds of the window end it. It is 0 if x is never true.",
			Example: "SELECT HELD_LONGEST(litres < 42, 1h, 1s) FROM well"},
		{Name: sql.PreviousHeld, Holds: true, params: params{signalX, holdLimit}, aggregate: figurePrevious.bind,
			Description: "The earlier value that HELD_AVG holds at the start of the window. It is NULL if a value lies exactly " +
				"at the start, or if none is held.",
			Example: "SELECT _wstart, PREV_HELD(depth, 1h) FROM well WHERE ts < '2026-03-01T06:02:00Z' INTERVAL(30s)"},
		{Name: "increase", Holds: true, params: params{numberX, rolloverParam}, aggregate: bindIncrease,
			Description: "What a meter or counter has gained, as a DOUBLE. A reading is a row in which x is not NULL. " +
				"The step between two readings is spread evenly over the time between them, however long that is. " +
				"So it also uses the nearest reading on each side of the time range. " +
				"The time before the first reading and after the last is unknown. " +
				"A *jump* is a step of more than a tenth of the larger reading.\n\n" +
				"| from reading a to reading b | step |\n| --- | --- |\n" +
				"| no jump | b - a, even if that is negative, so a flickering digit adds nothing |\n" +
				"| a jump down, with a positive `rollover` | rollover - a + b, if that is from 0 to a tenth of `rollover` |\n" +
				"| a jump down to 0 or more, with `rollover` 0 | b, because the counter has restarted from zero |\n" +
				"| any other jump down, such as a meter swap | unknown, so it adds nothing |\n" +
				"| a jump up | b - a |\n\n" +
				"A *glitch* jumps away from a reading other than 0, and jumps back to at least nine tenths of it within a day, " +
				"mostly in steps of over an eighth of its drop. Only its last jump counts, and completes its net gain. " +
				"So 5658, 0, 1, 5670 gains 12, and 5658, 99999, 5660 gains 2. Of two overlapping glitches, the shorter counts. " +
				"With `rollover` 0 there are none; `NULLIF(x, 0)` then skips a false 0. " +
				"For a meter that shows 99999 and then 0, `rollover` is 100000. " +
				"A new meter with a higher reading looks like consumption, so give it a new table.\n\n" +
				"- `INCREASE(HELD(column, limit))` suits a meter that sends only changes. It gains nothing while a reading is held. " +
				"If the next reading comes within `limit`, the step lies just before it. " +
				"Otherwise it is spread over the time after `limit`. " +
				"A held state or key requires this form.\n" +
				"- `INCREASE(IF(condition, x, NULL))`, or with 0, " +
				"counts only the time in which a condition on the timestamp and tags is true. " +
				"A factor for that time, such as a price, multiplies the result, because it would make the readings jump.\n" +
				"- A condition on another column is refused, because the step would bridge the excluded time.",
			Example: "SELECT INCREASE(litres, 0) FROM well WHERE ts >= '2026-03-01T06:00:10Z'"},
	}},
	{"Selector functions", []*Function{
		{Name: "min", params: params{anyX}, Selector: true, aggregate: pickRule{byValue: true}.bind,
			Description: "The smallest value.", Example: "SELECT MIN(litres) FROM well"},
		{Name: "max", params: params{anyX}, Selector: true, aggregate: pickRule{byValue: true, largest: true}.bind,
			Description: "The largest value.", Example: "SELECT MAX(litres) FROM well"},
		{Name: "first", params: params{anyX}, Selector: true, aggregate: pickRule{}.bind,
			Description: "The earliest value. It also accepts `*` or several columns.", Example: "SELECT FIRST(mark) FROM well"},
		{Name: "last", params: params{anyX}, Selector: true, aggregate: pickRule{largest: true}.bind,
			Description: "The latest value. It also accepts `*` or several columns.", Example: "SELECT LAST(mark) FROM well"},
		{Name: "last_row", params: params{anyX}, Selector: true, aggregate: pickRule{largest: true, keepsNulls: true}.bind,
			Description: "Like LAST, but does not skip NULL.", Example: "SELECT LAST_ROW(mark) FROM well"},
		{Name: "mode", params: params{anyX}, Selector: true, aggregate: bindTally,
			Description: "The most frequent value.", Example: "SELECT MODE(mark) FROM well"},
		{Name: "unique", params: params{anyX}, Selector: true, aggregate: bindTally, MultiRow: true,
			Description: "The earliest row of each distinct value, including NULL.", Example: "SELECT UNIQUE(mark) FROM well"},
		{Name: "top", params: params{numberX, countK.between(1, 100)},
			Selector: true, aggregate: pickRule{byValue: true, largest: true}.bindRanking, MultiRow: true,
			Description: "The k largest values.", Example: "SELECT TOP(depth, 2) FROM well"},
		{Name: "bottom", params: params{numberX, countK.between(1, 100)},
			Selector: true, aggregate: pickRule{byValue: true}.bindRanking, MultiRow: true,
			Description: "The k smallest values.", Example: "SELECT BOTTOM(depth, 2) FROM well"},
		{Name: "tail", params: params{anyX, countK.between(1, 100), integerClass.named("offset").between(0, 100).optional()},
			Selector: true, aggregate: pickRule{largest: true, keepsNulls: true}.bindRanking, MultiRow: true,
			Description: "The k latest values, including NULL, after skipping the latest offset rows.",
			Example:     "SELECT TAIL(litres, 3, 1) FROM well"},
		{Name: "sample", params: params{anyX, countK.between(1, 1000)}, Selector: true, aggregate: bindSample, MultiRow: true,
			Description: "k values, chosen at random.", Example: "SELECT SAMPLE(depth, 2) FROM well"},
	}},
	{"Time series functions", []*Function{
		{Name: "diff", params: params{fixedClass.named("x"), integerClass.named("option").oneOf("0 1 2 3").optional()},
			series: startDiff,
			Description: "The difference from the previous value that is not NULL. Option 1 turns negative results into NULL, 2 " +
				"omits NULL results, and 3 does both.",
			Example: "SELECT DIFF(litres) FROM well"},
		{Name: "derivative", params: params{numberX, timeUnit, flagParam("ignore_negative")}, series: startDerivative,
			Description: "The change per unit of time since the previous value that is not NULL.",
			Example:     "SELECT DERIVATIVE(litres, 10s, 0) FROM well"},
		{Name: "csum", params: params{numberX}, series: startCumulativeSum,
			Description: "The cumulative sum. Rows with NULL are omitted.", Example: "SELECT CSUM(litres) FROM well"},
		{Name: "mavg", params: params{numberX, countK.between(1, 1000)}, series: startMovingAverage,
			Description: "The moving average of k values. Rows with NULL are omitted.",
			Example:     "SELECT MAVG(litres, 3) FROM well"},
		{Name: "statecount", params: params{numberX, stateOperator, numberClass.named("bound").constant()}, series: startState,
			Description: "The number of consecutive values that satisfy the comparison, or -1 if this one does not.",
			Example:     "SELECT STATECOUNT(litres, 'GT', 40) FROM well"},
		{Name: "stateduration", params: params{numberX, stateOperator, numberClass.named("bound").constant(), timeUnit.optional()},
			series:      startState,
			Description: "Like STATECOUNT, but gives the time since the first of those values.",
			Example:     "SELECT STATEDURATION(litres, 'GT', 40, 1s) FROM well"},
		{Name: "interp", params: params{fixedClass.named("x"), flagParam("ignore_null").optional()}, Kind: KindInterp,
			Description: "The value at each time of RANGE and EVERY. FILL says how to compute it if no row has that time. " +
				"With ignore_null 1, each call skips the rows in which its own x is NULL, as signals in separate rows need.",
			Example: "SELECT _irowts, INTERP(depth) FROM well RANGE('2026-03-01T06:00:40Z', '2026-03-01T06:01:00Z') " +
				"EVERY(10s) FILL(LINEAR)"},
	}},
}
