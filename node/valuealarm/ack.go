package valuealarm

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// This file runs ACK ALARM, and finds the trips that are acknowledged. The evaluation does not depend on it.
//
// The acknowledgements of a series have their own child table in the history. The time is the key of a row, so in the
// table of the events one could replace the other.

const (
	ackSuffix = "_acks"
	ackTables = "'%" + ackSuffix + "'" // the pattern of their names
)

// An ack is a row of the history with the state acknowledged.
type ack struct {
	change
	trip instant // the start of the trip, as the history had it then
}

func (a ack) row() ingest.TableRows {
	row := a.change.row()
	row.Table += ackSuffix
	row.Columns, row.Values = append(row.Columns, "trip"), append(row.Values, timestamp(a.trip))
	return row
}

// A seriesKey identifies a series of an alarm in the history.
type seriesKey struct {
	alarm, source, child string
	createdAt            instant
}

func (c change) key() seriesKey { return seriesKey{c.alarm, c.source, c.child, c.createdAt} }

// runAck acknowledges the raised series that match, and returns their number.
func (s *Service) runAck(ctx context.Context, c query.Call, q *sql.AckAlarm) (*query.Result, error) {
	c.Release() // it runs statements
	a, err := s.authorize(ctx, c.Session, q, q.Name)
	if err != nil {
		return nil, err
	}
	if current := s.Host.View().Level; !current.Has(level.Eighth) { // an older leader would take the row for the end of the trip
		return nil, mnode.RejectLevel(level.Eighth, current).Error()
	}

	starts, err := s.selectRaised(ctx, a, q.Where)
	if err != nil || len(starts) == 0 {
		return &query.Result{}, err
	}
	if err := s.addColumns(ctx); err != nil {
		return nil, err
	}
	earlier, err := s.acksOf(ctx, alarmIs(a), starts)
	if err != nil {
		return nil, err
	}

	reading := "ACK ALARM by " + c.Session.User
	if q.Comment != "" {
		reading += ": " + q.Comment
	}
	now := s.now()
	var rows []ingest.TableRows
	for _, start := range starts {
		next, last := ack{start, start.since}, earlier[start.key()]
		next.state, next.reading = state{acknowledged, max(now, start.since+1, last.since+1)}, reading
		if last.reading != reading { // otherwise the statement is repeated
			rows = append(rows, next.row())
		}
	}
	if err := s.Write(ctx, rows); err != nil {
		return nil, err
	}
	return &query.Result{Affected: int64(len(starts))}, nil
}

// selectRaised returns the starts of the raised series whose tags meet a condition, which may be nil.
func (s *Service) selectRaised(ctx context.Context, a meta.Alarm, condition sql.Expr) (starts []change, _ error) {
	var labels map[string]string
	if condition != nil {
		var err error
		if labels, err = s.labelsOf(ctx, "ACK ALARM", a, condition); err != nil {
			return nil, err
		}
	}

	err := s.eachRaised(ctx, alarmIs(a), func(c change) {
		if c.isOf(a) && (condition == nil || labels[c.child] != "") {
			starts = append(starts, c)
		}
	})
	return starts, err
}

// acksOf returns the last acknowledgement of each trip that one of latest begins. latest has the last changes of some
// series that pass filter.
//
// An acknowledgement stays with its trip if late rows shift the start. It does not pass to a later trip, even if that
// had begun at the time, because the person could not know of it.
func (s *Service) acksOf(ctx context.Context, filter string, latest []change) (map[seriesKey]ack, error) {
	starts := map[seriesKey]instant{}
	for _, c := range latest {
		if c.phase == raised {
			starts[c.key()] = c.since
		}
	}
	if len(starts) == 0 {
		return nil, nil
	}

	acks, err := s.lastAcks(ctx, filter)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(acks, func(key seriesKey, a ack) bool { return starts[key] == 0 || starts[key] > a.since })
	beginsLater := func(a ack) bool { return starts[a.key()] > a.trip }
	if !slices.ContainsFunc(slices.Collect(maps.Values(acks)), beginsLater) {
		return acks, nil
	}

	// The start has been shifted, unless the acknowledged trip has an end.
	err = s.eachLatest(ctx, and(filter, fmt.Sprintf("state <> '%s'", raised)), func(end change) {
		if end.since > acks[end.key()].trip {
			delete(acks, end.key())
		}
	})
	return acks, err
}

// lastAcks returns the last acknowledgement of each series that passes filter, a condition on tags.
func (s *Service) lastAcks(ctx context.Context, filter string) (map[seriesKey]ack, error) {
	t, err := s.openTable(ctx, sql.TableName{Database: meta.AlarmDatabase, Name: "history"})
	if err != nil || !t.hasColumn("trip") { // ACK ALARM adds the column first
		return nil, err
	}

	acks := map[seriesKey]ack{}
	statement := fmt.Sprintf("SELECT %s, %s, LAST(trip) FROM %s %s PARTITION BY tbname",
		lastItems, historyTags, HistoryTable, where(filter, "tbname LIKE "+ackTables))
	return acks, s.Query(ctx, statement, func(row []col.Value) {
		if !row[0].IsNull() {
			c := changeOf(row)
			acks[c.key()] = ack{c, instant(row[len(row)-1].Int)}
		}
	})
}
