package backups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file checks and creates the database that a restore writes to. It protects newer data in two
// ways: an existing database is used only with --merge or --overwrite, and a database that a pipe
// replicates is not created. The code runs in the goroutine of Restore.

// check detects, before anything is written, errors that would abort the restore of vgroups.
func (r *restoreState) check(ctx context.Context, vgroups []backup.PartSummary) error {
	if err := r.selection.validate(vgroups); err != nil {
		return err
	}
	for _, p := range vgroups {
		q, err := r.selection.target(p.Shard)
		if err != nil {
			continue // beginVgroup skips this database
		}
		r.noteSite(p.Shard, q.Name)
		if _, err := r.checkTarget(ctx, q); err != nil {
			return err
		}
	}
	return nil
}

// checkTarget reports whether a database exists. It fails if the restore may not use or create it.
func (r *restoreState) checkTarget(ctx context.Context, q *sql.CreateDatabase) (bool, error) {
	names, err := r.tool.client.Query(ctx, "SHOW DATABASES")
	if err != nil {
		return false, err
	}
	if !slices.ContainsFunc(names.Data, func(row []any) bool { return row[0] == q.Name }) {
		return false, r.checkPipes(ctx, q)
	}
	// A restore only adds records to the change log, which may have been created since.
	if !r.selection.Merge && !r.selection.Overwrite && !createsChangeLog(q) {
		return true, fmt.Errorf("database %s exists and was not changed: "+
			"use --as to restore under another name, --merge to add missing data or resume an interrupted restore, "+
			"or --overwrite to replace values written since the backup", q.Name)
	}

	shown, err := r.tool.client.Query(ctx, (&sql.Show{Kind: sql.ShowCreateDatabase, Database: q.Name}).String())
	if err != nil {
		return true, err
	}
	parsed, err := sql.Parse(shown.Text(0, 1))
	existing, ok := parsed.(*sql.CreateDatabase)
	if !ok {
		return true, fmt.Errorf("read the options of database %s: %w: use the cluster's version of tnode", q.Name, err)
	}
	if createsChangeLog(q) != createsChangeLog(existing) {
		return true, fmt.Errorf("database %s was not changed, because it is the change log either here or in the backup, but not in both: "+
			"restore it with --database and --as, and name the other databases with --database", q.Name)
	}
	r.precisions[q.Name] = existing.Options.Precision
	// An interrupted restore has not set DEGRADE, but an operator may also have removed it.
	if q.DegradeAfter != 0 && existing.DegradeAfter == 0 {
		r.lacksDegrade[q.Name] = sql.AlterOption(q.Name, "degrade", int64(q.DegradeAfter))
	}
	return true, nil
}

// checkPipes refuses to create a database that a pipe would replicate from or to. Restored rows, tags
// and columns are new writes, so they would win over the newer data of the other cluster.
func (r *restoreState) checkPipes(ctx context.Context, q *sql.CreateDatabase) error {
	if q.NoReplicate {
		return nil
	}

	pipes, err := r.tool.client.Query(ctx, "SHOW PIPES")
	if err != nil {
		return err
	}
	const nameColumn, databasesColumn = 0, 5
	for row := range pipes.Data {
		if !meta.ParseDatabaseList(pipes.Text(row, databasesColumn)).Selects(q.Name) {
			continue
		}
		if removals := pipes.Index("removals"); removals >= 0 && pipes.Text(row, removals) == "0" {
			return fmt.Errorf(siteAdvice, q.Name, pipes.Text(row, nameColumn), q.Name+pipes.Text(row, pipes.Index("sink_suffix")), q)
		}
		return fmt.Errorf(pipedAdvice, q.Name, pipes.Text(row, nameColumn), q)
	}

	if r.sites[q.Name] != nil { // its rows keep their versions
		return nil
	}
	sources, err := r.tool.client.Query(ctx, "SHOW REPLICATION SOURCES")
	if err != nil {
		return err
	}
	const sourceColumn, databaseColumn = 2, 3
	for row := range sources.Data {
		if sources.Text(row, databaseColumn) == q.Name {
			return fmt.Errorf(sinkAdvice, q.Name, sources.Text(row, sourceColumn), q)
		}
	}
	return nil
}

const sinkAdvice = `database %[1]s was not restored: %[2]s replicates it to this cluster, and the backup would override its newer data.
Create an empty database, which the pipe will fill:
  %[3]s
The pipe sends only what its source still has. If this cluster is a hub or had a longer KEEP, wait until the pipe has caught up,
and then repeat this restore with --merge.
If that cluster has lost the data too, restore it there. To read the backup only, use --as`

const siteAdvice = `database %[1]s was not restored: pipe %[2]s would send the backup to the hub, overwriting newer values there.
Use the hub's copy instead. Back it up there:
  tnode backup --database %[3]s DIR
Restore it here, and continue with step 4 of tnode help reference/hub#refill-a-lost-site:
  tnode restore --database %[3]s --as %[1]s DIR
Only if the hub has lost it too, create an empty database, and repeat this restore with --merge:
  %[4]s`

const pipedAdvice = `database %[1]s was not restored: pipe %[2]s would replicate the backup, overwriting newer data in the other cluster.
Create an empty database:
  %[3]s
If the other cluster has the data, resync from it:
  tnode pipe start -f OTHER_HOST -t THIS_HOST --merge %[1]s
If neither cluster has it, repeat this restore with --merge. To read the backup only, use --as`

// create creates a database, unless it exists and the restore may use it. It modifies q.
func (r *restoreState) create(ctx context.Context, q *sql.CreateDatabase) error {
	if found, err := r.checkTarget(ctx, q); found || err != nil {
		return err
	}
	q.Restored = true // set late: errors from checkTarget print q as the statement for an empty database
	degradeAfter := q.DegradeAfter
	q.DegradeAfter = 0 // see setDegrade
	_, err := r.tool.client.Exec(ctx, q.String())
	if err == nil && degradeAfter != 0 {
		r.degrade = append(r.degrade, sql.AlterOption(q.Name, "degrade", int64(degradeAfter)))
	}
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Code == errcode.OutOfDnodes {
		return fmt.Errorf("create database %s: %w; --replica 1 restores it with one replica", q.Name, err)
	}
	return err
}

// setDegrade sets the option DEGRADE of the created databases. It runs last, because the option would
// block a restore into one surviving site. A failure is only printed, because it loses no data.
func (r *restoreState) setDegrade(ctx context.Context) {
	for _, name := range slices.Sorted(maps.Keys(r.lacksDegrade)) {
		r.tool.printf("The backup has the option DEGRADE, but the existing database does not. To set it, run %s", r.lacksDegrade[name])
	}
	for _, q := range r.degrade {
		if _, err := r.tool.client.Exec(ctx, q.String()); err != nil {
			r.tool.printf("The option DEGRADE was not restored: %v. To set it, run %s", err, q)
		}
	}
}
