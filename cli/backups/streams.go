package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file restores streams, the rollups of a database. It runs in the goroutine of Restore.

var errStaleStream = errors.New("it was failing at the time of the backup, because its source or a column was dropped or renamed. " +
	"Its target lacks the results since that change. To compute them, omit FROZEN BEFORE. If that is refused, its error explains the choices")

// A runningStream is a row of SHOW STREAMS.
type runningStream struct {
	*sql.CreateStream
	created time.Time
}

// recreation returns the statements that drop s and create it again.
func (s runningStream) recreation() string {
	return fmt.Sprintf("%s; %s;", &sql.DropStream{Name: s.Name}, s.CreateStream)
}

// runningStreams returns the streams of the cluster that the account may see.
func (r *restoreState) runningStreams(ctx context.Context) (streams []runningStream, _ error) {
	rows, err := r.tool.client.Query(ctx, "SHOW STREAMS")
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Code == errcode.NotSupported { // release 0.1.0
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list the streams: %w", err)
	}
	for i := range rows.Data {
		s, err := parseRunningStream(rows.Text(i, rows.Index("sql")), rows.Text(i, rows.Index("create_time")))
		if err != nil {
			return nil, fmt.Errorf("parse the result of SHOW STREAMS: %w", err)
		}
		streams = append(streams, s)
	}
	return streams, nil
}

func parseRunningStream(text, created string) (s runningStream, err error) {
	if s.CreateStream, err = parseStream(text); err != nil {
		return s, err
	}
	s.created, err = time.Parse(time.RFC3339Nano, created)
	return s, err
}

func parseStream(text string) (*sql.CreateStream, error) {
	return meta.Rollup{Text: meta.SQL(text)}.Statement()
}

// checkNewStreams refuses to restore rows under a stream that has replaced a saved one, and lacks its
// FROZEN BEFORE. It would compute the windows of which the backup has only some rows.
func (r *restoreState) checkNewStreams(ctx context.Context, vgroups []backup.PartSummary) (unsafe error) {
	if !slices.ContainsFunc(vgroups, func(p backup.PartSummary) bool { return len(p.Shard.Streams) > 0 }) {
		return nil
	}
	running, err := r.runningStreams(ctx)
	if err != nil {
		return err
	}
	for _, s := range running {
		before := s.FrozenBefore
		for _, vgroup := range vgroups {
			s.FreezeBefore(r.predecessorEdge(s, vgroup.Shard))
		}
		if s.FrozenBefore.After(before) {
			unsafe = errors.Join(unsafe, fmt.Errorf("stream %s would replace results that were frozen at the time of the backup: first run %s\n"+
				"If its target lacks the old results too, run only the DROP, and the restore creates the saved stream", s.Name, s.recreation()))
		}
	}
	return unsafe
}

// predecessorEdge returns the FROZEN BEFORE of the saved stream that s has replaced, or zero.
func (r *restoreState) predecessorEdge(s runningStream, saved backup.Shard) time.Time {
	readsIt := s.Query.From.Table.Database == cmp.Or(r.selection.As, saved.Database)
	isSaved := saved.StreamsCreated[s.Name] == s.created.UnixMilli()
	if !readsIt || isSaved {
		return time.Time{}
	}
	for _, text := range saved.Streams {
		q, err := parseStream(text) // createStreams reports an error
		if err == nil && q.Target == s.Target {
			return q.FrozenBefore
		}
	}
	return time.Time{}
}

// orderForStreams moves the databases into which streams write to the front. If the cluster refuses their
// results, no stream has yet computed the same windows from restored rows.
func (r *restoreState) orderForStreams(vgroups []backup.PartSummary) {
	rank := func(p backup.PartSummary) int {
		if slices.ContainsFunc(r.running, func(s runningStream) bool { return s.Target.Database == p.Shard.Database }) {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(vgroups, func(a, b backup.PartSummary) int { return cmp.Compare(rank(a), rank(b)) })
}

// noteMissingTarget records a super table that a running stream writes, if the cluster lacks it.
func (r *restoreState) noteMissingTarget(ctx context.Context, name sql.TableName) error {
	if !slices.ContainsFunc(r.running, func(s runningStream) bool { return s.Target == name }) {
		return nil
	}
	_, err := r.tool.client.Query(ctx, "DESCRIBE "+name.String())
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Code == errcode.NoTable {
		r.missingTargets = append(r.missingTargets, name)
		return nil
	}
	return err
}

// checkRunningStreams reports the existing streams whose targets were restored. They do not compute the
// results since the backup again. That is an error if the target was missing, because the stream then fails.
func (r *restoreState) checkRunningStreams() (outdated error) {
	for _, q := range r.running {
		switch {
		case !r.defined[q.Target]:
		case slices.Contains(r.missingTargets, q.Target):
			outdated = errors.Join(outdated, fmt.Errorf("%s lacks the results of stream %s since the backup: to compute them, run %s", q.Target, q.Name, q.recreation()))
		case r.selection.Overwrite:
			r.tool.printf("Warning: %s now has the results of the backup, without later corrections. To compute them again, run %s", q.Target, q.recreation())
		default:
			r.tool.printf("Stream %s continues. Only if you have deleted results from %s that are newer than the backup, run %s", q.Name, q.Target, q.recreation())
		}
	}
	return outdated
}

// createStreams creates the streams of the restored databases. It runs last, because a stream would
// replace complete results with those of the rows restored so far. For the same reason it creates none
// unless the restore is complete. The error lists the streams that are missing. If the user chose a part
// of a database or another name, their statements are only printed.
func (r *restoreState) createStreams(ctx context.Context, complete bool) (missing error) {
	streams := map[string]*sql.CreateStream{}
	for _, vgroup := range r.vgroups {
		for _, text := range vgroup.Shard.Streams {
			q, err := r.savedStream(vgroup.Shard, text)
			if err != nil {
				missing = errors.Join(missing, fmt.Errorf("a stream of database %s was not restored: %w", vgroup.Shard.Database, err))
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
		isPartial := r.selection.As != "" || r.selection.filters()
		isRunning := slices.ContainsFunc(r.running, func(s runningStream) bool { return s.Target == q.Target })
		if isPartial && isRunning {
			continue
		}
		if isPartial {
			r.tool.printf("Stream %s is not part of this restore. Its statement is %s", name, q)
			if r.isStale(name) {
				r.tool.printf("Warning: %v.", errStaleStream)
			}
		} else if err := r.createStream(ctx, q, complete); err != nil {
			missing = errors.Join(missing, fmt.Errorf("stream %s was not restored: %w\nRemove the cause, and run %s", name, err, q))
		}
	}
	return missing
}

// createStream creates q, unless a stream already leads from its source to its target.
func (r *restoreState) createStream(ctx context.Context, q *sql.CreateStream, complete bool) error {
	running, err := r.runningStreams(ctx)
	if err != nil {
		return err
	}
	for _, s := range running {
		if s.Query.From.Table == q.Query.From.Table && s.Target == q.Target {
			return nil
		}
	}
	if !complete {
		return errors.New("some rows were not restored")
	}
	if r.isStale(q.Name) {
		return errStaleStream
	}
	q.Recompute = r.coversResults(ctx, q)
	if _, err := r.tool.client.Exec(ctx, q.String()); err != nil {
		return err
	}
	r.tool.printf("Stream %s was restored: %s", q.Name, q)
	return nil
}

// coversResults reports whether all results in the target of q are of windows that ended before the backup.
// It returns false if it cannot read the target.
func (r *restoreState) coversResults(ctx context.Context, q *sql.CreateStream) bool {
	if r.created(q.Target.Database) {
		return true
	}
	var taken time.Time
	for _, vgroup := range r.vgroups {
		if vgroup.Shard.Taken.After(taken) {
			taken = vgroup.Shard.Taken
		}
	}
	after := "'" + taken.UTC().Format(time.RFC3339) + "' - " + q.Query.Window.Width.String()
	rows, err := r.tool.client.Query(ctx, fmt.Sprintf("SELECT _rowts FROM %s WHERE _rowts > %s LIMIT 1", q.Target, after))
	return err == nil && len(rows.Data) == 0 // a missing target needs no RECOMPUTE
}

// created reports whether this restore has created a database.
func (r *restoreState) created(database string) bool {
	_, existed := r.precisions[database]
	return r.ready[database] && !existed
}

// isStale reports whether any vgroup lists a stream in backup.Shard.StaleStreams.
func (r *restoreState) isStale(stream string) bool {
	for _, vgroup := range r.vgroups {
		if slices.Contains(vgroup.Shard.StaleStreams, stream) {
			return true
		}
	}
	return false
}

// savedStream parses a stream of a vgroup, and freezes the windows whose rows the restore has skipped.
func (r *restoreState) savedStream(s backup.Shard, text string) (*sql.CreateStream, error) {
	q, err := parseStream(text)
	if err != nil {
		return nil, err
	}
	if skipped := r.rows > uint64(r.report.Rows); skipped {
		q.FreezeBefore(time.Now().Add(backup.KeepMargin - r.keeps[s.Database]))
	}
	return q, nil
}
