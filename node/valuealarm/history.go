package valuealarm

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file reads and writes the database meta.AlarmDatabase. docs/reference/value-alarms.md describes its tables.

// The lengths of the columns, in bytes.
const (
	nameBytes  = 264 // a qualified table in backquotes
	TextBytes  = 512
	TrendBytes = 4096
	linesBytes = 16000
)

// The super tables.
const (
	HistoryTable = meta.AlarmDatabase + ".history"
	OutboxTable  = meta.AlarmDatabase + ".outbox"
	uptimeTable  = meta.AlarmDatabase + ".uptime"

	// maxUptimes bounds the outages that SILENT skips. Older ones count as silence.
	maxUptimes = 100
)

// declarations has the super tables by name.
var declarations = map[string]string{
	"history": fmt.Sprintf("(ts TIMESTAMP, state VARCHAR(16), series VARCHAR(%[2]d), reading VARCHAR(%[2]d), trend VARCHAR(%[3]d), "+
		"trip TIMESTAMP) TAGS (alarm VARCHAR(%[1]d), source VARCHAR(%[1]d), child VARCHAR(%[1]d), created TIMESTAMP)",
		nameBytes, TextBytes, TrendBytes),
	"outbox": fmt.Sprintf("(ts TIMESTAMP, sent BOOL, urgent BOOL, alarm VARCHAR(%[1]d), state VARCHAR(16), since TIMESTAMP, "+
		"series VARCHAR(%[2]d), events VARCHAR(%[4]d), trend VARCHAR(%[3]d), trips BIGINT) "+
		"TAGS (target VARCHAR(%[1]d))", nameBytes, TextBytes, TrendBytes, linesBytes),
	"uptime": fmt.Sprintf("(ts TIMESTAMP, ended TIMESTAMP, checked TIMESTAMP, lateness BIGINT) TAGS (source VARCHAR(%d))", nameBytes),
}

// CREATE ALARM repeats the creation of the history every historyRetry, and begins no attempt after historyWait.
const (
	historyRetry = 200 * time.Millisecond
	historyWait  = 15 * time.Second
)

// awaitHistory repeats create while one of its statements continues in the background, as after a failover.
// It never returns the error of such a statement, whose text would say that CREATE ALARM continues.
func awaitHistory(ctx context.Context, create func(context.Context) error) error {
	for began := time.Now(); time.Since(began) < historyWait; {
		err := create(ctx)
		if err == nil || !slices.Contains([]uint16{errcode.Conflict, errcode.Creating}, outcome.Coded(err).Code) {
			return err
		}
		if err := loop.Pause(ctx, historyRetry); err != nil {
			return err
		}
	}
	return meta.Errorf(errcode.Conflict, "the database %s is not ready: see tnode status, and repeat the statement", meta.AlarmDatabase)
}

// createHistory creates the database and its super tables, unless they exist.
func (s *Service) createHistory(ctx context.Context) error {
	view := s.Host.View()
	if _, exists := view.Database(meta.AlarmDatabase); !exists {
		statement := "CREATE DATABASE IF NOT EXISTS " + meta.AlarmDatabase + " PRECISION 'ns' KEEP 3650d VGROUPS 1 REPLICATE 0"
		if view.DataHosts() > 1 {
			statement += " REPLICA 2"
		}
		if err := s.Query(ctx, statement, nil); err != nil {
			return fmt.Errorf("create the database %s: %w", meta.AlarmDatabase, err)
		}
	}

	for name, declaration := range declarations {
		t, err := s.openTable(ctx, sql.TableName{Database: meta.AlarmDatabase, Name: name})
		if err != nil && outcome.Coded(err).Code == errcode.NoTable {
			err = s.Query(ctx, fmt.Sprintf("CREATE STABLE IF NOT EXISTS %s %s", t.name, declaration), nil)
		}
		if err != nil {
			return fmt.Errorf("open %s: %w", t.name, err)
		}
		if t.precision != col.Nanosecond {
			return invalid("the history needs the database %s in nanoseconds: restore the present one under another name, and drop it",
				meta.AlarmDatabase)
		}
	}
	return nil
}

// addedColumns has the columns of declarations that tables from earlier levels lack.
var addedColumns = []struct{ table, name, kind string }{
	{"outbox", "trips", "BIGINT"}, {"uptime", "checked", "TIMESTAMP"}, {"uptime", "lateness", "BIGINT"},
	{"history", "trip", "TIMESTAMP"},
}

// addColumns adds the missing ones of addedColumns.
func (s *Service) addColumns(ctx context.Context) error {
	for _, c := range addedColumns {
		name := sql.TableName{Database: meta.AlarmDatabase, Name: c.table}
		exists := func() bool {
			t, err := s.openTable(ctx, name)
			return err == nil && t.hasColumn(c.name)
		}
		if exists() {
			continue
		}

		err := s.Query(ctx, fmt.Sprintf("ALTER STABLE %s ADD COLUMN %s %s", name, c.name, c.kind), nil)
		if err != nil && !exists() { // another watcher may have been faster
			return fmt.Errorf("add the column %s to %s: %w", c.name, name, err)
		}
	}
	return nil
}

// A change is a row of the history.
type change struct {
	state
	series, reading, trend string

	// The tags.
	alarm, source, child string
	createdAt            instant // of the alarm
}

// isOf reports whether c is an event of a, and not of a dropped alarm that had the same name.
func (c change) isOf(a meta.Alarm) bool {
	return c.alarm == a.Name && c.source == a.Table.String() && c.createdAt == instantOf(a.Created)
}

func (c change) row() ingest.TableRows {
	return ingest.TableRows{
		Table:      childName("history", c.alarm, c.source, c.child, fmt.Sprint(c.createdAt)),
		SuperTable: "history",
		TagNames:   []string{"alarm", "source", "child", "created"},
		TagValues:  []col.Value{text(c.alarm), text(c.source), text(c.child), timestamp(c.createdAt)},
		Columns:    []string{"ts", "state", "series", "reading", "trend"},
		Values: []col.Value{
			timestamp(c.since), text(string(c.phase)),
			clipped(c.series, TextBytes), clipped(c.reading, TextBytes), clipped(c.trend, TrendBytes),
		},
	}
}

// childName returns the name of the child table with these tags.
func childName(stable string, tags ...string) string {
	hash := sha256.Sum256(fmt.Appendf(nil, "%q", tags))
	return fmt.Sprintf("%s_%x", stable, hash[:16])
}

func sourceIs(t sql.TableName) string { return "source = " + text(t.String()).SQL() }

func alarmIs(a meta.Alarm) string { return sourceIs(a.Table) + " AND alarm = " + text(a.Name).SQL() }

// A query selects these for changeOf.
const (
	lastItems   = "LAST(ts), LAST(state), LAST(series), LAST(reading), LAST(trend)"
	historyTags = "alarm, source, child, created"
)

// lastChanges visits the last change before t of each alarm and series. filter is a condition on tags, or empty.
func (s *Service) lastChanges(ctx context.Context, filter string, t instant, visit func(change)) error {
	return s.readChanges(ctx, lastItems, filter, fmt.Sprint("ts < ", t), visit)
}

// changesIn visits the changes in a period, those of each alarm and series in time order. filter is as for lastChanges.
func (s *Service) changesIn(ctx context.Context, filter string, p period, visit func(change)) error {
	return s.readChanges(ctx, "ts, state, series, reading, trend", filter, fmt.Sprintf("ts BETWEEN %d AND %d", p.from, p.to), visit)
}

func (s *Service) readChanges(ctx context.Context, items, filter, times string, visit func(change)) error {
	conditions := where(filter, times, fmt.Sprintf("state <> '%s'", withdrawn), "tbname NOT LIKE "+ackTables)
	statement := fmt.Sprintf("SELECT %s, %s FROM %s %s PARTITION BY tbname", items, historyTags, HistoryTable, conditions)
	return s.Query(ctx, statement, func(row []col.Value) {
		if !row[0].IsNull() {
			visit(changeOf(row))
		}
	})
}

func changeOf(row []col.Value) change {
	return change{
		state:  state{phase(row[1].Text), instant(row[0].Int)},
		series: row[2].Text, reading: row[3].Text, trend: row[4].Text,
		alarm: row[5].Text, source: row[6].Text, child: row[7].Text, createdAt: instant(row[8].Int),
	}
}

// An uptime is a period in which a table was watched without an outage, and what the next watcher needs to continue.
// One that was stored before level 6 has only the period.
type uptime struct {
	period
	replayedUpTo instant       // all rows that were stored before this time have been replayed; the column checked
	lateness     time.Duration // see deliveries.lateness
}

func uptimeRow(t sql.TableName, u uptime) ingest.TableRows {
	row := ingest.TableRows{
		Table:      childName("uptime", t.String()),
		SuperTable: "uptime",
		TagNames:   []string{"source"},
		TagValues:  []col.Value{text(t.String())},
		Columns:    []string{"ts", "ended"},
		Values:     []col.Value{timestamp(u.from), timestamp(u.to)},
	}
	if u.replayedUpTo != 0 {
		row.Columns = append(row.Columns, "checked", "lateness")
		row.Values = append(row.Values, timestamp(u.replayedUpTo), bigint(u.lateness.Nanoseconds()))
	}
	return row
}

// readUptimes returns the last uptimes that have begun by now, in ascending order.
func (s *Service) readUptimes(ctx context.Context, t sql.TableName, now instant) (uptimes []uptime, _ error) {
	statement := fmt.Sprintf("SELECT ts, ended, checked, lateness FROM %s WHERE %s AND ts <= %d ORDER BY ts DESC LIMIT %d",
		uptimeTable, sourceIs(t), now, maxUptimes)
	err := s.Query(ctx, statement, func(row []col.Value) {
		uptimes = append(uptimes, uptime{
			period:       period{instant(row[0].Int), instant(row[1].Int)},
			replayedUpTo: instant(row[2].Int),
			lateness:     time.Duration(row[3].Int),
		})
	})
	slices.Reverse(uptimes)
	return uptimes, err
}

// Write stores rows of the database meta.AlarmDatabase in order, in as few statements as possible.
func (s *Service) Write(ctx context.Context, rows []ingest.TableRows) error {
	for len(rows) > 0 {
		n := 0
		for bytes := 0; n < len(rows) && bytes < ingest.MaxWriteBytes/2; n++ {
			bytes += rows[n].Bytes()
		}
		if _, err := s.Writer.Write(ctx, session, meta.AlarmDatabase, rows[:n]); err != nil {
			return fmt.Errorf("write to %s: %w", meta.AlarmDatabase, err)
		}
		rows = rows[n:]
	}
	return nil
}

func text(s string) col.Value { return col.Value{Type: col.TypeVarchar, Text: s} }

func clipped(s string, maxBytes int) col.Value { return text(printable.Truncate(s, maxBytes)) }

func bigint(n int64) col.Value { return col.Value{Type: col.TypeBigInt, Int: n} }

func timestamp(t instant) col.Value { return col.Value{Type: col.TypeTimestamp, Int: int64(t)} }

func varchar(name string, length int) col.Column {
	return col.Column{Name: name, Type: col.TypeVarchar, Length: length}
}
