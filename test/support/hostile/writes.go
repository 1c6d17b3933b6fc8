package hostile

import (
	"fmt"
	"strings"
	"time"
)

// A Write is a series of valid requests that are expensive to store or to read again.
type Write struct {
	Name        string
	MinRequests int // fewer would be harmless in any case
	// Request returns an INSERT into the tables of Setup, or line protocol with times in milliseconds.
	Request func(i int) string
}

// Writes returns one Write of each shape, with timestamps up to now.
func Writes(now time.Time) []Write {
	const day = 24 * 3600 * 1000
	ago := func(ms int) int64 { return now.UnixMilli() - int64(ms) }
	// line returns a point with n of 10,000 fields.
	line := func(series string, first, n int, value string, age int) string {
		fields := list(n, ",", func(j int) string { return fmt.Sprintf("f%d=%s", (first+j)%10_000, value) })
		return fmt.Sprintln(series, fields, ago(age))
	}
	// each makes requests of n items, which are numbered across the requests.
	each := func(prefix string, n int, item term) term {
		return func(i int) string { return prefix + list(n, "", func(j int) string { return item(i*n + j) }) }
	}
	long := `"` + strings.Repeat("x", 16_000) + `"`
	return []Write{
		{"stuck timestamp", 2000, func(i int) string { return line("plc,k=a", 997*i, 4000, "1i", 0) }},
		{"stuck first row", 1, func(i int) string {
			return line("plc,k=b", 997*i, 4000, "1i", day) + line("plc,k=b", 997*i, 4000, "1i", day-1-i)
		}},
		{"sparse rows", 1, each("", 200, func(k int) string { return line("plc,k=c", 997*k, 1, "1i", k*7919%100_000) })},
		{"field after field", 1, each("", 500, func(k int) string { return line("plc,k=d", k/500, 1, "1i", k%500*10_000+k/500) })},
		{"many wide tables", 1, each("", 100, func(k int) string { return line(fmt.Sprint("plc,k=", k), 997*k, 20, "1i", 0) })},
		{"many super tables", 1, each("", 3, func(k int) string { return line(fmt.Sprint("m", k), k, 100, "1i", 0) })},
		{"many time windows", 1, each("", 300, func(k int) string { return line("history", 0, 1, "1i", k%300*10*day+k/300) })},
		{"long texts", 1, each("", 32, func(k int) string { return line("notes", k/32%200, 1, long, k%32*10_000+k/32) })},
		{"column lists", 1, each("INSERT INTO", 50, func(k int) string {
			columns := list(200, ",", func(j int) string { return fmt.Sprint("c", (k+j)%4000) })
			return fmt.Sprintf(" wide (ts,%s) VALUES (%d%s)", columns, ago(k%50), strings.Repeat(",1", 200))
		})},
	}
}
