package query

import (
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// NewestTimes implements ingest.NewestTimes for a write of s that is already admitted and authorized. It needs
// no right to read, because the client never sees the timestamps.
func (e *Engine) NewestTimes(ctx context.Context, s access.Session, table sql.TableName, from, to int64) (times []int64, _ error) {
	text := fmt.Sprintf("SELECT _rowts FROM %s WHERE _rowts >= %d AND _rowts < %d ORDER BY _rowts DESC LIMIT 2", table, from, to)
	parsed, err := sql.Parse(text)
	if err != nil {
		return nil, err
	}
	result, err := e.runQuery(ctx, parsed, Call{Session: s, Release: func() {}, text: text})
	if err != nil && outcome.Coded(err).Code == errcode.NoTable {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer result.Close()

	for more := true; more; {
		for row := range result.Rows {
			times = append(times, result.Columns[0].Value(row).Int)
		}
		if more, err = result.Next(ctx); err != nil {
			return nil, err
		}
	}
	return times, nil
}
