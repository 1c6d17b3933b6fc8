package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// createAlarms creates the missing alarms of the restored databases. It runs last, so that they continue from the
// restored history. If the user chose a part of a database or another name, it only prints their statements.
func (r *restoreState) createAlarms(ctx context.Context) (missing error) {
	var texts []string
	for _, vgroup := range r.vgroups {
		texts = append(texts, vgroup.Shard.Alarms...)
	}
	if r.selection.alarms != nil {
		texts = slices.Clone(*r.selection.alarms)
	}
	slices.Sort(texts)

	for _, text := range slices.Compact(texts) {
		if err := r.createAlarm(ctx, text); err != nil {
			missing = errors.Join(missing, fmt.Errorf("an alarm was not restored: %w\nRemove the cause, and run %s", err, text))
		}
	}
	return missing
}

func (r *restoreState) createAlarm(ctx context.Context, text string) error {
	q, err := meta.Alarm{Text: meta.SQL(text)}.Statement()
	if err != nil {
		return err
	}
	if r.selection.As != "" || r.selection.filters() {
		r.tool.printf("Alarm %s is not part of this restore. Its statement is %s", q.Name, q)
		return nil
	}

	q.IfNotExists = true
	_, err = r.tool.client.Query(ctx, q.String())
	if slices.Contains(unfitCodes, codeOf(err)) {
		r.tool.printf("Alarm %s was not restored: %v\nIf you still need it, remove the cause, and run %s", q.Name, err, text)
		return nil
	}
	if err != nil {
		return err
	}
	r.tool.printf("Alarm %s is in place.", q.Name)
	return nil
}

// unfitCodes are the errors of an alarm or view whose database, table or column is missing, or has got another type.
// A backup includes such alarms and views. They do not make a restore incomplete, because repeating it would change nothing.
var unfitCodes = []int{
	errcode.NoDatabase, errcode.NoTable, errcode.ColumnName,
	errcode.Invalid, errcode.ValueType, errcode.Operand, errcode.ArgumentType,
}
