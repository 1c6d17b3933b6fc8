package arbitrator

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/reread"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file renews a data directory whose WAL is garbled (R30 in docs/internals/quorum.md). Any vote may be
// among the lost records, so the old identity must never vote again. Its key only endorses a new identity
// without votes (R57), as after Store.Reinitialize.
//
// The power may fail again during a renewal. The next start continues it:
//
//	the directory has              the next step
//	a garbled WAL                  create movingDir
//	movingDir                      move the WAL into it, and rename it to damagedDir
//	damagedDir, but no identity    write a new identity, together with the key in damagedDir
//
// Invariant: a WAL of which some files have moved is never opened, because it could look complete.

const (
	// damagedDir holds the last garbled WAL. An earlier one is deleted, so that a bad card does not fill up.
	damagedDir = "damaged"
	movingDir  = damagedDir + ".new"
)

// OpenDir opens the store in the directory dir like OpenStore. retrier repeats the reads that fail, and may be nil.
//
// If the WAL is garbled, OpenDir sets it aside and returns an empty store that succeeds it. It returns a
// *wal.DamageError instead, and changes nothing, if a read fails or no record has the key.
func OpenDir(ctx context.Context, dir string, opt wal.Options, retrier *reread.Retrier, log *slog.Logger) (*Store, error) {
	files, err := wal.DirFS(dir)
	if err != nil {
		return nil, err
	}
	return directory{path: dir, files: files}.open(ctx, opt, retrier, log)
}

// A directory is the data directory of an arbitrator.
type directory struct {
	path  string
	files wal.FS // of path
}

func (d directory) open(ctx context.Context, opt wal.Options, retrier *reread.Retrier, log *slog.Logger) (*Store, error) {
	store, firstErr := reread.OpenWAL(ctx, retrier, opt, d.openOnce)
	damage, isDamaged := errors.AsType[*wal.DamageError](firstErr)
	if !isDamaged {
		return store, firstErr
	}

	// A renewal costs all votes, so a second reading must confirm the damage. It must come from the
	// card and not from the kernel's cache, and no read of it may fail.
	if err := d.dropCache(); err != nil {
		log.Warn("dropping the cached WAL failed", "err", err)
	}
	strict := opt
	strict.StrictReads = true
	store, err := d.openOnce(strict)
	if err == nil {
		log.Warn("WAL was garbled only at the first reading; check the disk or memory card", "dir", d.path)
		return store, nil
	}
	if errors.As(err, &damage) {
		_, err = salvageKey(d.files)
	}
	if err != nil {
		log.Warn("damaged WAL cannot be renewed", "err", err)
		return nil, firstErr
	}

	log.Warn("WAL is garbled; setting it aside and taking a new identity; replace the disk or memory card",
		"to", filepath.Join(d.path, damagedDir), "file", filepath.Base(damage.Path), "offset", damage.Offset, "reason", damage.Reason)
	if err := d.setAside(); err != nil {
		return nil, err
	}
	return reread.OpenWAL(ctx, retrier, opt, d.openOnce)
}

// openOnce completes an interrupted renewal, and opens the store.
func (d directory) openOnce(opt wal.Options) (*Store, error) {
	switch _, err := os.Stat(filepath.Join(d.path, movingDir)); {
	case err == nil:
		if err := d.setAside(); err != nil {
			return nil, err
		}
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	}
	return openEndorsed(d.files, opt, d.formerKey)
}

// setAside moves the WAL to damagedDir. It can be repeated after an interruption.
func (d directory) setAside() (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("set the garbled WAL aside: %w", err)
		}
	}()
	lock, err := d.files.Lock()
	if err != nil {
		return err
	}
	defer lock.Close()

	moving, damaged := filepath.Join(d.path, movingDir), filepath.Join(d.path, damagedDir)
	names, err := d.logFiles()
	if err != nil {
		return err
	}
	if err := checkfile.MakeDir(moving); err != nil {
		return err
	}
	for _, name := range names {
		if err := d.files.Rename(name, filepath.Join(movingDir, name)); err != nil {
			return err
		}
	}

	// The successor knows no cluster. It would take a site that is still down for one whose alarm has ended.
	if err := notify.ForgetUncleared(d.path); err != nil {
		return err
	}

	// The last rename ends the protection of movingDir, so all others must be durable before it.
	if err := errors.Join(checkfile.SyncDir(moving), os.RemoveAll(damaged), d.files.SyncDir()); err != nil {
		return err
	}
	return checkfile.Rename(moving, damaged)
}

// logFiles returns the names of the WAL's files. The directory also has others, such as the enrolment key.
func (d directory) logFiles() (names []string, _ error) {
	files, err := d.files.List()
	for _, f := range files {
		if wal.IsLogFile(f.Name) {
			names = append(names, f.Name)
		}
	}
	return names, err
}

func (d directory) dropCache() error {
	names, err := d.logFiles()
	for _, name := range names {
		err = errors.Join(err, checkfile.DropCache(d.files.Path(name)))
	}
	return err
}

// formerKey returns the key of the WAL that was set aside, or zero if there is no such WAL.
func (d directory) formerKey() (key peer.Key, _ error) {
	damaged := filepath.Join(d.path, damagedDir)
	if _, err := os.Stat(damaged); errors.Is(err, fs.ErrNotExist) {
		return key, nil
	}

	files, err := wal.DirFS(damaged)
	if err == nil {
		key, err = salvageKey(files)
	}
	if err != nil && !errors.Is(err, errNoKey) {
		return key, fmt.Errorf("read the former key: %w; if that lasts, move %s elsewhere", err, damaged)
	}
	return key, nil
}

var errNoKey = errors.New("no record with the arbitrator's key is readable")

// salvageKey returns the newest readable key in a garbled WAL. If a later one is lost, clusters ignore its endorsement.
func salvageKey(files wal.FS) (peer.Key, error) {
	meta, err := wal.SalvageMeta(files, identitySlot)
	if err != nil {
		return peer.Key{}, err
	}
	if len(meta) == 0 || meta[0] != slotIdentity {
		return peer.Key{}, errNoKey
	}

	var old Store
	if err := old.read(identitySlot, meta); err != nil {
		return peer.Key{}, fmt.Errorf("%w: %w", errNoKey, err)
	}
	return old.key, nil
}
