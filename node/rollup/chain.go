package rollup

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file relates a rollup to the rollups that write its source.

// writersOf returns the rollups whose target overlaps a source.
func writersOf(view *meta.View, source sql.TableName) []meta.Rollup {
	return slices.DeleteFunc(view.Rollups(), func(r meta.Rollup) bool { return !r.Target.Overlaps(source) })
}

// writerOf returns the rollup that writes a super table. One that names it takes precedence over db.* (openTarget).
func writerOf(view *meta.View, stable sql.TableName) (writer meta.Rollup, found bool) {
	for _, r := range writersOf(view, stable) {
		if !found || !r.Target.IsWildcard() {
			writer, found = r, true
		}
	}
	return writer, found
}

// weigh applies weights.go to l, if its source is a summary. stored has the columns of the target, or is nil.
func (t *target) weigh(ctx context.Context, l *layout, source, tags, stored []col.Column) error {
	if !fit.IsSummary(source) || !t.computesAvg() {
		return nil
	}

	// The decision is stored with the target, so it must not rest on metadata that lacks the first rollup.
	ctx, cancel := t.service.withMaxWait(ctx)
	defer cancel()
	view, err := t.service.Host.Refresh(ctx)
	if err != nil {
		return err
	}

	c := chain{tags: tags, stored: stored, isNew: t.isNew}
	if writer, found := writerOf(view, t.source); found {
		first, err := t.service.compileRecord(writer, t.precision)
		if err != nil {
			return err
		}
		c.first = first.forStable(t.source.Name)
	}
	return l.weigh(c)
}

// omits reports whether d skips a super table with these columns, for which it has failed with err. Otherwise CREATE STREAM
// or a pipe could stop a rollup of db.*, by adding a summary that lacks its functions or columns. A database that has only
// the results of another db.* is a chain, whose failure is real. hasRawRows says that some super table is no summary.
func (d *definition) omits(view *meta.View, stable string, columns []col.Column, hasRawRows bool, err error) bool {
	code := outcome.Coded(err).Code
	if !d.wildcard || !fit.IsSummary(columns) || code != errcode.Invalid && code != errcode.ColumnName {
		return false
	}
	writer, found := writerOf(view, sql.TableName{Database: d.source.Database, Name: stable})
	return hasRawRows || found && !writer.Target.IsWildcard()
}

// omits is definition.omits for a part that has failed. loses reports that the job does not read the raw rows either.
func (j *job) omits(p *part) (omits, loses bool) {
	stable := j.vnode.Stable(p.source.Name)
	if p.err == nil || stable == nil {
		return false, false
	}

	hasRawRows := false
	for _, s := range j.vnode.Stables() {
		hasRawRows = hasRawRows || !fit.IsSummary(s.Schema().All())
	}
	view := j.service.Host.View()
	writer, _ := writerOf(view, p.source)
	return j.stream.omits(view, stable.Name, stable.Schema().All(), hasRawRows, p.err), writer.Source.Database != p.source.Database
}
