package main

import (
	"strconv"

	"github.com/tarbitrator/tarbitrator/test/bench/sender"
)

// series is the number of tables that a load writes to in rotation.
const series = 1000

// load is one way of sending rows.
type load struct {
	name, title string
	clients     int
	tables      int64 // per statement
	rows        int64 // per table
	using       bool  // each table is named with USING and TAGS
}

var (
	batch = load{"batch", "1,000 rows of one table, 8 clients", 8, 1, 1000, false}
	wide  = load{"wide", "one row of each of 1,000 tables, 8 clients", 8, series, 1, false}
	using = load{"using", "the same with USING and TAGS", 8, series, 1, true}

	// The loads that leave the least background work come first.
	loads = []load{
		{"single", "single rows, 1 client", 1, 1, 1, false},
		{"singles", "single rows, 64 clients", 64, 1, 1, false},
		batch, wide, using,
	}
)

// appendInsert appends an INSERT that starts at the given table and second.
func (l load) appendInsert(b []byte, table, second int64) []byte {
	b = append(b, "INSERT INTO"...)
	for n := range l.tables {
		b = append(appendTable(b, table+n, l.using), " VALUES "...)
		for i := range l.rows {
			b = sender.AppendRow(b, second+i)
		}
	}
	return b
}

// appendLines is like appendInsert, but uses the line protocol for a peer.
func (l load) appendLines(b []byte, table, second int64) []byte {
	for n := range l.tables {
		for i := range l.rows {
			b = sender.AppendLine(b, table+n, second+i)
		}
	}
	return b
}

func appendTable(b []byte, table int64, withTags bool) []byte {
	b = strconv.AppendInt(append(b, " d.t"...), table, 10)
	if withTags {
		b = append(strconv.AppendInt(append(b, " USING d.m TAGS ("...), table, 10), ')')
	}
	return b
}
