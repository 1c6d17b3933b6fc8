package rollup

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file reports rows that were removed to free space before they were summarized, while a grace period
// can still bring them back. It only raises the alarm, and stops neither the operator nor a pass.

// checkHiddenRows returns a loss if a shorter KEEP hides marked rows, or if they cannot be read. A mark of all time
// says nothing about them, so the results for the first row decide.
//
// If those results cannot be read, it returns err, and no pass may follow. A pass would narrow the mark to the
// hidden rows, which the next check would take for a loss.
func (p *part) checkHiddenRows(ctx context.Context, stable *catalog.Stable, state sourceState, now time.Time) (loss, err error) {
	expiry := state.applied.Expiry
	if expiry.KeepOnDisk == expiry.Keep {
		return nil, nil
	}

	// Passes leave this much of a mark of all time if KEEP has frozen the first window, but hid none of its rows.
	restOfAllTime := block.Range{From: expiry.OldestRow, To: p.window(expiry.OldestRow).To}

	from := max(p.job.oldestResult(now), p.ceil(p.precision.Of(now.Add(-expiry.KeepOnDisk))))
	for _, mark := range slices.Concat(state.Taken.Rows, state.Marked.Rows) {
		span := block.Range{From: max(mark.From, from), To: min(mark.To, expiry.VisibleFrom)}
		first, unreadable := p.firstStored(ctx, stable, span)
		if unreadable != nil {
			return unreadable, nil
		}

		isLost := first != nil
		if isLost && (mark.From == math.MinInt64 || mark == restOfAllTime) {
			if p.Query.Where == nil { // otherwise this row may need no result
				span = p.window(first.Timestamp)
			}
			if isLost, err = p.lacksResult(ctx, stable, first, span); err != nil {
				return nil, err
			}
		}

		if isLost {
			const day = 24 * time.Hour
			keepDays := (expiry.KeepOnDisk-1)/day + 1
			return fmt.Errorf("a shorter KEEP hid rows of %s before the stream had summarized them, and deletes them at %s: "+
				"run ALTER DATABASE %s KEEP %dd, and shorten it again when the stream is ready",
				p.source, p.job.formatTime(expiry.GraceEnd.Time()), sql.TableName{Name: p.source.Database}, keepDays), nil
		}
	}
	return nil, nil
}

// firstStored returns the first row of some table in span, even a hidden one. It returns nil if there is none.
func (p *part) firstStored(ctx context.Context, stable *catalog.Stable, span block.Range) (first *vnode.StoredRow, err error) {
	if span.From < span.To {
		for t := range p.vnode.SelectChildren(stable, catalog.Selection{}) {
			if first, err = p.vnode.FirstStored(ctx, t, span); first != nil || err != nil {
				break
			}
		}
	}
	return first, err
}

// lacksResult reports whether a column of the target is empty in span, although row has the values that it
// is computed from. An earlier stream may have had fewer functions or fields.
func (p *part) lacksResult(ctx context.Context, stable *catalog.Stable, row *vnode.StoredRow, span block.Range) (bool, error) {
	l, err := p.prepareTarget(ctx, stable)
	if err != nil {
		return false, err
	}

	q := &sql.Select{From: &sql.Source{Table: p.Target}, Where: restrict(nil, []string{p.childName(row.Table)}, span)}
	isNull := func(name string) bool { return !row.HasValue[name] }
	all := l.project(l.fields)
	for _, c := range all.columns[:all.results] {
		if len(q.Items) < maxFields && !slices.ContainsFunc(c.reads, isNull) {
			q.Items = append(q.Items, sql.Item{Expr: call("last", ref(c.name))})
		}
	}

	results, err := p.service.firstRow(ctx, p.session, q)
	return slices.ContainsFunc(results, col.Value.IsNull), err
}

// checkDeletions fails if a DELETE that can be undone came too early. It judges each one once.
func (j *job) checkDeletions() (failure error) {
	verdicts := map[catalog.DeletionKey]bool{}
	for _, x := range j.vnode.Deletions("") {
		if x.Undone || x.HLCTime.Time().Before(j.record.Created) {
			continue
		}

		tooEarly, known := j.deletions[x.DeletionKey]
		if !known {
			var err error
			if tooEarly, err = j.cameTooEarly(x); err != nil {
				return err
			}
		}

		verdicts[x.DeletionKey] = tooEarly
		if tooEarly {
			table := sql.TableName{Database: j.record.Source.Database, Name: x.Table}
			failure = fmt.Errorf("a DELETE removed rows before the stream had summarized their window: "+
				"until %s, run UNDELETE FROM %s ID %d, "+
				"and delete only closed windows when the stream is ready; PURGE DELETE accepts the loss",
				j.formatTime(time.UnixMilli(x.Until)), table, x.ID)
		}
	}
	j.deletions = verdicts
	return failure
}

// cameTooEarly reports whether x has only an end time, and covers part of a window that was open or pending.
func (j *job) cameTooEarly(x apply.Deletion) (bool, error) {
	stable := j.vnode.Stable(x.Table)
	tables := []*catalog.Table{j.vnode.Table(x.Table)}
	if tables[0] != nil {
		stable = tables[0].Stable
	} else if stable != nil {
		tables = j.vnode.Children(stable)
	}
	if stable == nil || j.parts[stable.Name] == nil {
		return false, nil
	}

	at := x.HLCTime.Time()
	state, err := j.state(stable.Name)
	if err != nil {
		return false, err
	}
	frozenBefore := j.stream.ceil(j.stream.precision.Of(at.Add(-state.AtDelete.Keep)))
	marks := state.AtDelete.Rows.Within(frozenBefore, math.MaxInt64)
	if j.parts[stable.Name].isNew {
		marks = block.Ranges{block.Range{}.OrAllTime()}
	}

	open := j.stream.window(j.stream.precision.Of(at))
	windows := j.stream.align(marks.Within(j.closedWindows(state, at).From, open.From)).Add(open)
	began := time.UnixMilli(x.ID).Add(-time.Second) // an ID is not exact

	for _, t := range tables {
		for _, span := range windows {
			last, err := j.vnode.LastRemoval(t, span)
			if err != nil {
				return false, err
			}

			isOwn := last.UpTo.HLCTime <= x.HLCTime && last.UpTo.HLCTime.Time().After(began)
			hasOnlyEnd := last.NoStart && last.To != math.MaxInt64
			if isOwn && hasOnlyEnd {
				return true, nil
			}
		}
	}
	return false, nil
}

func (j *job) formatTime(t time.Time) string {
	return t.In(j.service.Zone).Format("2006-01-02 15:04 MST")
}
