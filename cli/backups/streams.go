package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file restores streams, the rollups of a database. It runs in the goroutine of Restore.

// orderForStreams moves the databases that streams read to the end. A running stream then finds the
// restored results before it sees their rows, of which some may have expired.
func orderForStreams(vgroups []backup.PartSummary) {
	rank := func(p backup.PartSummary) int { return min(len(p.Shard.Streams), 1) }
	slices.SortStableFunc(vgroups, func(a, b backup.PartSummary) int { return cmp.Compare(rank(a), rank(b)) })
}

// createStreams creates the streams of the restored databases. The error lists those that are missing.
func (r *restoreState) createStreams(ctx context.Context, complete bool) (missing error) {
	var texts []string
	for _, vgroup := range r.vgroups {
		texts = append(texts, vgroup.Shard.Streams...)
	}
	if r.selection.streams != nil {
		texts = *r.selection.streams
	}
	seen := map[string]bool{}
	for _, text := range texts {
		q, err := meta.Rollup{Text: meta.SQL(text)}.Statement()
		if err != nil {
			missing = errors.Join(missing, fmt.Errorf("a stream was not restored: %w", err))
			continue
		}
		if seen[q.Name] {
			continue
		}
		seen[q.Name] = true
		if err := r.createStream(ctx, q, complete); err != nil {
			missing = errors.Join(missing, fmt.Errorf("stream %s was not restored: %w\nRemove the cause, and run %s", q.Name, err, q))
		}
	}
	return missing
}

// createStream creates q, unless a stream already leads from its source to its target. If the user chose
// a part of a database or another name, it only prints q.
func (r *restoreState) createStream(ctx context.Context, q *sql.CreateStream, complete bool) error {
	running, err := r.tool.client.Query(ctx, "SHOW STREAMS")
	if err != nil {
		return err
	}
	for i := range running.Data {
		source, target := running.Text(i, running.Index("source_table")), running.Text(i, running.Index("target_table"))
		if source == q.Query.From.Table.String() && target == q.Target.String() {
			return nil
		}
	}
	if r.selection.As != "" || r.selection.filters() {
		r.tool.printf("Stream %s is not part of this restore. Its statement is %s", q.Name, q)
		return nil
	}
	if !complete {
		return errors.New("some rows were not restored")
	}
	// The statement would create an empty database in place of the one with the older summaries.
	if _, err := r.tool.client.Query(ctx, "SHOW CREATE DATABASE "+sql.TableName{Name: q.Target.Database}.String()); err != nil {
		return err
	}
	if _, err := r.tool.client.Exec(ctx, q.String()); err != nil {
		return err
	}
	r.tool.printf("Stream %s was restored: %s", q.Name, q)
	return nil
}
