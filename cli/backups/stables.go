package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file creates the super tables of a restore. Each CREATE STABLE saves the cluster's metadata several
// times, and a collector's database may have thousands of super tables. So one request creates many.

// queueStable adds a super table to r.queued, unless that was done before. Every vgroup repeats all super
// tables of its database.
func (r *restoreState) queueStable(s backup.Stable) {
	name := sql.TableName{Database: r.database, Name: s.Name}
	if !r.defined[name] {
		r.defined[name] = true
		r.queued = append(r.queued, &sql.CreateTable{Table: name, Columns: s.Columns, Tags: s.Tags, IfNotExists: true})
	}
}

// createQueued creates those of the queued super tables that do not exist, and empties the queue.
func (r *restoreState) createQueued(ctx context.Context) error {
	queued := r.queued
	r.queued = nil
	slices.SortFunc(queued, func(a, b *sql.CreateTable) int { return strings.Compare(a.Table.Name, b.Table.Name) })

	var batch []*sql.CreateTable
	bytes := 0
	for _, q := range queued {
		length := len(q.String()) + len("\n")
		if bytes+length > backup.MaxStablesBytes {
			if err := r.createStables(ctx, batch); err != nil {
				return err
			}
			batch, bytes = nil, 0
		}
		batch, bytes = append(batch, q), bytes+length
	}
	return r.createStables(ctx, batch)
}

// createStables creates super tables, which are sorted by name. Only createStable reports a conflict or an
// error, so neither depends on the batches.
func (r *restoreState) createStables(ctx context.Context, batch []*sql.CreateTable) error {
	if len(batch) > 1 {
		var together sql.ExtendStables
		for _, q := range batch {
			together.Steps = append(together.Steps, q)
		}
		resp, err := r.tool.client.PostOnce(ctx, r.apiPath+"&stables", []byte(together.String()))
		if err == nil {
			return resp.Close()
		}
		if isNameTaken(err) { // find the names by bisection
			if err := r.createStables(ctx, batch[:len(batch)/2]); err != nil {
				return err
			}
			return r.createStables(ctx, batch[len(batch)/2:])
		}
		// The host may have failed. The statements wait for a failover, or report the cause.
	}

	for _, q := range batch {
		if err := r.createStable(ctx, q); err != nil {
			return err
		}
	}
	return nil
}

// createStable runs q. It records a conflict if another kind of table has the name.
func (r *restoreState) createStable(ctx context.Context, q *sql.CreateTable) error {
	_, err := r.tool.client.Exec(ctx, q.String())
	if isNameTaken(err) {
		var conflict backup.Report
		conflict.Reject(q.Table, 0, err)
		r.record(conflict)
	} else if err != nil {
		return fmt.Errorf("super table %s: %w", q.Table, err)
	}
	return nil
}

func isNameTaken(err error) bool {
	refused, ok := errors.AsType[*client.Error](err)
	return ok && refused.Code == errcode.TableExists
}
