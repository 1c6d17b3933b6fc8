package backups

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file restores streams, the rollups of a database. It runs in the goroutine of Restore.

// createStreams creates the streams of the restored databases. It runs last, because a stream would
// replace complete results with those of the rows restored so far. If rows are missing for any reason, it
// only prints the statements. A failure is only printed too, because it loses no data.
func (r *restoreState) createStreams(ctx context.Context, complete bool) {
	if r.selection.As != "" {
		return
	}
	streams := map[string]*sql.CreateStream{}
	for _, vgroup := range r.vgroups {
		for _, text := range vgroup.Shard.Streams {
			q, err := r.savedStream(vgroup.Shard, text)
			if err != nil {
				r.tool.printf("A stream of database %s was not restored: %v.", vgroup.Shard.Database, err)
				continue
			}
			if other := streams[q.Name]; other != nil {
				q.FreezeBefore(other.FrozenBefore)
			}
			streams[q.Name] = q
		}
	}
	for _, name := range slices.Sorted(maps.Keys(streams)) {
		q := streams[name]
		if !complete || r.selection.filters() {
			r.tool.printf("Stream %s was not restored, because some of its rows were not. Unless it exists, create it with %s", name, q)
		} else if _, err := r.tool.client.Exec(ctx, q.String()); err != nil {
			r.tool.printf("Stream %s was not restored: %v. To create it, run %s", name, err, q)
		}
	}
}

// savedStream parses a stream of a vgroup, and freezes the windows whose rows the restore has skipped.
func (r *restoreState) savedStream(s backup.Shard, text string) (*sql.CreateStream, error) {
	q, err := meta.Rollup{Text: meta.SQL(text)}.Statement()
	if err != nil {
		return nil, err
	}
	q.IfNotExists = true
	if skipped := r.rows > uint64(r.report.Rows); skipped {
		q.FreezeBefore(time.Now().Add(backup.KeepMargin - r.keeps[s.Database]))
	}
	return q, nil
}
