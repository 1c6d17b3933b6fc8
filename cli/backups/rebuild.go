package backups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/data/rebuild"
)

// This file fills the new cluster of tnode init --from. Every step is idempotent.
//
// Invariant: accounts, settings and pipes come only from a rebuild.State, which the recovery key authenticates.

// An Origin is the backup from which a site is rebuilt.
type Origin struct {
	Path      string
	Cluster   id.Cluster
	Taken     time.Time
	Databases []string
	backup.Rebuild
	State *rebuild.State // nil without the recovery key

	key         string // that has opened State
	sealWarning string // see source.checkVgroupFiles
}

// ReadOrigin reads the manifest of a backup. from is as for Restore, but cannot be standard input.
// Unless askKey is nil, it authenticates the manifest. If only that fails, it returns the Origin with the error.
func (t *Tool) ReadOrigin(from string, askKey func() (string, error)) (*Origin, error) {
	if from == "-" {
		return nil, errors.New("a rebuild reads its backup twice: save the stream to a file")
	}
	in, err := t.open(from, Selection{})
	if err != nil {
		return nil, err
	}
	defer in.close()
	if in.stream != nil { // the manifest is at the end
		if err := in.walkStream(func(backup.Frame, backup.PartSummary) error { return nil }); err != nil {
			return nil, err
		}
	}
	m := in.manifest
	if len(m.Parts) == 0 {
		return nil, fmt.Errorf("%s has no database: specify another backup", from)
	}
	first := m.Parts[0].Shard
	o := &Origin{Path: from, Cluster: first.Cluster, Taken: first.Taken}
	o.Rebuild = backup.Rebuild{Series: o.Cluster, SessionSeed: o.Cluster} // the defaults, for a manifest without them
	if m.Rebuild != nil {
		o.Rebuild = *m.Rebuild
	}
	for _, p := range m.Parts {
		o.Databases = append(o.Databases, p.Shard.Database)
	}
	o.Databases = slices.Compact(o.Databases)
	if askKey == nil {
		return o, nil
	}

	if !m.IsSealed() {
		return o, errors.New("the backup was taken without a recovery key, or its manifest is damaged or altered" + in.olderAdvice())
	}
	key, err := askKey()
	if err != nil {
		return o, err
	}
	o.State, err = t.unseal(in, key)
	if err == nil {
		o.Cluster, o.Taken = o.State.Cluster, o.State.Taken
		o.key, o.sealWarning = key, in.sealWarning
	}
	return o, err
}

// Rebuild restores o, and ends the rebuild. The client must be root on the Unix socket, and conf.Rebuilding
// must be set. After a GapsError the rebuild has ended too. After any other error it must be repeated.
func (t *Tool) Rebuild(ctx context.Context, o *Origin) error {
	sel := Selection{Merge: true, rebuilds: true}
	settings := map[string]string{}
	if o.State != nil {
		t.RecoveryKey = o.key
		sel.streams = &o.State.Streams
		sel.manifestSum = o.ManifestSum
		sel.alarms = &o.State.Alarms
		maps.Copy(settings, o.State.Settings)
	}

	gaps := t.Restore(ctx, o.Path, sel)
	if gaps != nil && !errors.As(gaps, new(GapsError)) {
		return gaps
	}
	if o.State != nil {
		if err := t.post(ctx, "/api/v1/rebuild", o.State.Records); err != nil {
			return err
		}
	}

	settings[conf.SessionSeed] = fmt.Sprint(uint64(o.SessionSeed))
	if gaps == nil { // otherwise new backups must not displace those that can fill the gaps
		settings[conf.BackupSeries] = fmt.Sprint(uint64(o.Series))
	}

	last := []string{conf.BackupSchedule, conf.Rebuilding} // the first backup needs all other settings
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(settings)), func(name string) bool { return slices.Contains(last, name) })
	for _, name := range append(names, last...) {
		if err := t.client.SetSetting(ctx, name, settings[name]); err != nil {
			return fmt.Errorf("restore the setting %s: %w", name, err)
		}
	}

	if gaps != nil && o.sealWarning != "" { // hours may have passed since it was printed
		return fmt.Errorf("%w\n%s", gaps, o.sealWarning)
	}
	return gaps
}

// A GapsError reports that a restore has ended, and that the backup lacks data or a stream is missing.
type GapsError struct{ error }

func (e GapsError) Unwrap() error { return e.error }
