package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// createViews creates the missing views of the restored databases. CREATE VIEW plans its query, so it runs after
// the streams have created their targets. If the user chose a part of a database, it only prints the statements.
func (r *restoreState) createViews(ctx context.Context) (missing error) {
	var views []*sql.CreateView
	for _, vgroup := range r.vgroups {
		for _, text := range vgroup.Shard.Views {
			parsed, err := sql.Parse(text)
			q, ok := parsed.(*sql.CreateView)
			if !ok {
				cause := cmp.Or(err, errors.New("no CREATE VIEW"))
				missing = errors.Join(missing, fmt.Errorf("a view was not restored: %w: %s", cause, text))
				continue
			}
			q.View.Database, q.OrReplace = cmp.Or(r.selection.As, vgroup.Shard.Database), false
			views = append(views, q)
		}
	}

	for _, q := range sourcesFirst(views) {
		if err := r.createView(ctx, q); err != nil {
			missing = errors.Join(missing, fmt.Errorf("view %s was not restored: %w\nRemove the cause, and run %s", q.View, err, q))
		}
	}
	return missing
}

// sourcesFirst orders views so that each follows those that it reads.
func sourcesFirst(views []*sql.CreateView) (ordered []*sql.CreateView) {
	pending := map[sql.TableName]*sql.CreateView{}
	for _, q := range views {
		pending[q.View] = q
	}

	var add func(sql.TableName)
	add = func(name sql.TableName) {
		q := pending[name]
		if q == nil {
			return
		}
		delete(pending, name)
		for _, source := range q.Query.Tables() {
			add(sql.TableName{Database: cmp.Or(source.Database, name.Database), Name: source.Name})
		}
		ordered = append(ordered, q)
	}
	for _, q := range views {
		add(q.View)
	}
	return ordered
}

func (r *restoreState) createView(ctx context.Context, q *sql.CreateView) error {
	if r.selection.filters() {
		r.tool.printf("View %s is not part of this restore. Its statement is %s", q.View, q)
		return nil
	}

	_, err := r.tool.client.Exec(ctx, q.String())
	if codeOf(err) == errcode.Denied { // only a super user may name another owner
		q.Owner = ""
		_, err = r.tool.client.Exec(ctx, q.String())
	}
	switch code := codeOf(err); {
	case err == nil:
		r.tool.printf("View %s was restored.", q.View)
	case code == errcode.TableExists:
		r.tool.printf("The existing %s was kept. The backup has %s", q.View, q)
	case slices.Contains(unfitCodes, code):
		r.tool.printf("View %s was not restored: %v\nIf you still need it, remove the cause, and run %s", q.View, err, q)
	default:
		return err
	}
	return nil
}

// codeOf returns the code with which a host has refused a statement, or zero.
func codeOf(err error) int {
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		return refusal.Code
	}
	return 0
}
