package backups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
)

// This file implements tnode backup. It downloads one vgroup at a time and writes the manifest
// last, so a backup without a manifest is unfinished. Rows are stored by day. The request for a
// vgroup lists the digests of the days that are already on disk, and the host omits those days.
// This one mechanism serves both resumed and incremental backups. dayfile.go describes the files.
//
// A backup.Shard names one vgroup to download, and a backup.PartSummary summarizes what was saved of it.
// The manifest lists these summaries and the vgroups that were skipped.

// Save writes a backup of databases to dir. An empty list means all databases.
//
// If some vgroups cannot be read, Save finishes a restorable backup of the others and
// returns an error that lists the missing ones.
func (t *Tool) Save(ctx context.Context, databases []string, dir string) error {
	shards, err := t.fetchPlan(ctx, databases)
	if err != nil {
		return err
	}
	target, err := createTarget(dir)
	if err != nil {
		return err
	}
	defer target.close()
	return t.save(ctx, shards, target, nil)
}

// save is Save with bases: earlier backups, oldest first, whose unchanged days the new one shares.
func (t *Tool) save(ctx context.Context, shards []backup.Shard, dir location, bases []location) error {
	lock, err := lockDir(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := checkUnused(dir); err != nil {
		return err
	}

	if err := t.checkManifests(ctx, bases); err != nil {
		return err
	}

	t.generation, t.verifiedBytes = nextGeneration(bases), 0
	manifest, err := t.saveEach(shards, func(s backup.Shard) (_ backup.PartSummary, skippable bool, _ error) {
		p, err := t.saveGroup(ctx, s, dir, bases)
		return p, isServerError(err) || errors.Is(err, errTruncated), err
	})
	if err != nil {
		return fmt.Errorf("%w; run the same command again to resume", err)
	}

	// The manifest marks the backup as finished, so it is written after all other changes to the directory.
	if err := prune(dir, manifest.Parts); err != nil {
		return err
	}
	if err := t.saveManifest(ctx, dir, manifest); err != nil {
		return err
	}
	if t.verifySaved && len(manifest.Missing) == 0 {
		if err := t.verifyNew(dir, bases); err != nil {
			return err
		}
	}
	return t.reportSaved(ctx, manifest)
}

// nextGeneration returns the Manifest.Generation of a backup with these bases.
func nextGeneration(bases []location) uint64 {
	if len(bases) == 0 {
		return 0
	}
	manifest, _ := readManifest(bases[len(bases)-1]) // a damaged one only restarts the rotation
	return manifest.Generation + 1
}

// Stream writes a backup to a stream. Like Save, it skips vgroups that the cluster cannot
// serve. It cannot skip one that breaks off halfway, and it cannot be resumed.
func (t *Tool) Stream(ctx context.Context, databases []string, file *os.File) error {
	shards, err := t.fetchPlan(ctx, databases)
	if err != nil {
		return err
	}
	to := t.protectDataDisk(file)
	manifest, err := t.saveEach(shards, func(s backup.Shard) (_ backup.PartSummary, skippable bool, _ error) {
		p, err := t.fetch(ctx, s, dayIndex{}, func(_ string, write func(io.Writer) error) error { return write(to) })
		return p, isServerError(err), err
	})
	if err != nil {
		return err
	}
	if err := t.writeManifest(ctx, to, manifest); err != nil {
		return err
	}
	return t.reportSaved(ctx, manifest)
}

// isServerError reports whether a host has answered a request with an error.
func isServerError(err error) bool {
	return errors.As(err, new(*client.Error))
}

// saveEach calls save for each vgroup. A vgroup whose error is skippable is recorded as
// missing. saveEach fails on any other error, and if no vgroup was saved.
func (t *Tool) saveEach(
	shards []backup.Shard,
	save func(backup.Shard) (p backup.PartSummary, skippable bool, err error),
) (backup.Manifest, error) {
	manifest := backup.Manifest{Users: t.users, Rebuild: t.rebuild, Generation: t.generation}
	t.estimate = estimate{began: time.Now()}
	for _, s := range shards {
		t.estimate.vgroups = append(t.estimate.vgroups, backup.PartSummary{Shard: s})
	}
	for _, s := range shards {
		switch p, skippable, err := save(s); {
		case err == nil:
			p.Shard.DayVersions = nil
			manifest.Parts = append(manifest.Parts, p)
		case skippable:
			t.noRetry = true
			manifest.Missing = append(manifest.Missing, backup.MissingVgroup{Database: s.Database, Group: s.Group, Reason: err.Error()})
			t.printf("%s, vgroup %d: cannot be read, skipped", s.Database, s.Group)
		default:
			return manifest, fmt.Errorf("%s, vgroup %d: %w", s.Database, s.Group, err)
		}
	}
	if len(manifest.Parts) == 0 {
		return manifest, fmt.Errorf("no vgroup could be read: %s", manifest.Missing[0])
	}
	return manifest, nil
}

// recordBackup records in the cluster which databases were saved completely.
func (t *Tool) recordBackup(ctx context.Context, manifest backup.Manifest) error {
	var names []string
	for _, p := range manifest.Parts {
		if !slices.ContainsFunc(manifest.Missing, func(g backup.MissingVgroup) bool { return g.Database == p.Shard.Database }) {
			names = append(names, p.Shard.Database)
		}
	}
	if len(names) == 0 {
		return nil
	}
	resp, err := t.client.PostOnce(ctx, "/api/v1/backup/done", []byte(strings.Join(slices.Compact(names), "\n")))
	if err != nil {
		return err
	}
	return resp.Close()
}

// reportSaved reports the result of a backup, to the cluster and to the user.
func (t *Tool) reportSaved(ctx context.Context, manifest backup.Manifest) error {
	if err := t.recordBackup(ctx, manifest); err != nil {
		t.printf("The backup is saved, but the cluster has not recorded its time: %v", err)
	}
	return t.report(manifest.Parts, missingLines(manifest.Missing, Selection{}),
		"Everything else was saved and can be restored. Check tnode status, then take another backup.")
}

// report prints the totals of a backup, and returns an error if data is missing.
func (t *Tool) report(parts []backup.PartSummary, missing []string, remedy string) error {
	tables, rows := sum(parts)
	state := "is complete:"
	if len(missing) > 0 {
		state = "is damaged or incomplete, and has"
	}
	t.printf("The backup %s %s.", state, rowsOfTables(rows, tables))
	return incompleteError(missing, remedy)
}

// writeManifest writes the manifest of a backup, with the current time and a new seal.
func (t *Tool) writeManifest(ctx context.Context, to io.Writer, manifest backup.Manifest) error {
	manifest.Taken = time.Now().UTC().Truncate(time.Second)
	if manifest.IsSealed() {
		if err := t.seal(ctx, manifest); err != nil {
			return fmt.Errorf("seal the backup: %w", err)
		}
	}

	b, err := manifest.Append(nil)
	if err != nil {
		return err
	}
	if _, err := to.Write(b); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}

var errNoDatabase = errors.New("there is no database to back up")

// fetchPlan returns the vgroups to back up. It also stores the host's data disk and the users in t.
func (t *Tool) fetchPlan(ctx context.Context, databases []string) ([]backup.Shard, error) {
	list, err := t.requestPlan(ctx, url.Values{"database": databases})
	if err != nil {
		return nil, err
	}
	if len(list.Shards) == 0 {
		return nil, errNoDatabase
	}
	t.disk, t.users, t.rebuild = list.Disk, list.Users, list.Rebuild
	return list.Shards, nil
}

func (t *Tool) requestPlan(ctx context.Context, query url.Values) (plan backup.Plan, _ error) {
	if t.newKey != "" {
		query.Set("key", t.newKey)
	}
	resp, err := t.client.Get(ctx, "/api/v1/backup?"+query.Encode())
	if err != nil {
		return plan, err
	}
	defer resp.Close()
	if err := json.NewDecoder(resp).Decode(&plan); err != nil {
		return plan, fmt.Errorf("read the backup plan: %w", err)
	}
	return plan, nil
}

// maxVgroupAttempts is the maximum number of requests for a vgroup whose connection keeps breaking.
const maxVgroupAttempts = 10

// saveGroup saves the current state of a vgroup in dir. It downloads only the days that are in
// neither dir nor the base.
func (t *Tool) saveGroup(ctx context.Context, s backup.Shard, dir location, bases []location) (backup.PartSummary, error) {
	base, err := t.openBase(ctx, dir, bases, s.Group)
	if err != nil {
		return backup.PartSummary{}, err
	}
	if err := t.linkFromBase(ctx, dir, base.dir, s.Group); err != nil {
		return backup.PartSummary{}, err
	}
	for try := 1; ; try++ {
		existing, err := t.intactDays(ctx, dir, base, s.Group)
		if err != nil {
			return backup.PartSummary{}, err
		}
		p, err := t.fetch(ctx, s, existing, func(name string, write func(io.Writer) error) error { return t.writeFile(dir, name, write) })
		if ctx.Err() != nil {
			return p, context.Cause(ctx)
		}
		if errors.Is(err, errBadBase) {
			base.finished = time.Time{} // the times of its files have proved unreliable
		}
		retriable := errors.Is(err, errTruncated) || errors.Is(err, errBadBase)
		if try == maxVgroupAttempts || !retriable {
			return p, err
		}
		t.printf("%s, vgroup %d: %v; retrying", s.Database, s.Group, err)
	}
}
