package sender

import "strconv"

// epoch is the first timestamp. One row per second follows, with sensor-like values that have two
// decimals.
const epoch = 1_700_000_000_000

// AppendRow appends the row for the given second as SQL: (ts, v DOUBLE, n BIGINT).
func AppendRow(b []byte, second int64) []byte {
	b = strconv.AppendInt(append(b, '('), epoch+second*1000, 10)
	b = appendReading(append(b, ','), second)
	b = strconv.AppendInt(append(b, ','), second%1000, 10)
	return append(b, ')')
}

// AppendLine appends the same row of a table in InfluxDB's line protocol, in milliseconds.
func AppendLine(b []byte, table, second int64) []byte {
	b = strconv.AppendInt(append(b, "m,place="...), table, 10)
	b = appendReading(append(b, " v="...), second)
	b = strconv.AppendInt(append(b, ",n="...), second%1000, 10)
	b = strconv.AppendInt(append(b, "i "...), epoch+second*1000, 10)
	return append(b, '\n')
}

func appendReading(b []byte, second int64) []byte {
	return strconv.AppendFloat(b, float64(2000+second*7%500)/100, 'f', 2, 64)
}
