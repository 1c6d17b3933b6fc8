package vnode

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file implements tnode skip-entry, the operator's remedy for a log entry that cannot be applied.
// Such an entry stops the replica, and again after each restart. Files in the replica's directory
// record the steps:
//
//  1. Apply fails on entry N, and saveFailed writes it to failed-entry-N.
//  2. The operator's command calls SkipEntry, which renames the file to skipped-entry-N.
//  3. At the next start, loadSkips finds that file, and the replay treats entry N as empty.
//
// An operator skips an entry host by host, so one replica may skip what another has applied.
// The log detects that. The state has a checksum of the skipped indexes, and the leader copies its
// checksum into every entry. A leader proposes only after it has applied or skipped all earlier
// entries, so a replica with another checksum has another state. It stops at that entry.

// The names of the files are these prefixes and an index.
const (
	failedPrefix  = "failed-entry-"
	skippedPrefix = "skipped-entry-"
)

var savedEntryMagic = checkfile.Magic([]byte("TARENTR1"))

func savedEntryPath(dir, prefix string, index id.Index) string {
	return filepath.Join(dir, prefix+strconv.FormatUint(uint64(index), 10))
}

// SkipEntry makes the replica in dir skip an entry from its next start on, and returns the file
// that holds the entry. It refuses unless the replica has failed to apply that entry since
// it was last opened. The replica may be open. SkipEntry is idempotent.
func SkipEntry(dir string, index id.Index) (path string, err error) {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("skip entry %d: this host has no replica of that vgroup (%s does not exist); "+
			"SHOW ALARMS names the host and the vgroup", index, dir)
	}
	path = savedEntryPath(dir, skippedPrefix, index)
	err = os.Rename(savedEntryPath(dir, failedPrefix, index), path)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err = os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("skip entry %d: the replica in %s has not failed to apply it; "+
				"SHOW ALARMS names the host, the vgroup and the entry", index, dir)
		}
	}
	if err == nil {
		err = checkfile.SyncDir(dir)
	}
	if err != nil {
		return "", fmt.Errorf("skip entry %d: %w", index, err)
	}
	return path, nil
}

// loadSkips returns the entries that the replica in dir must skip. It removes the files of failed
// entries: an entry that still fails is saved again, and any other must not be skipped.
func loadSkips(dir string) (map[id.Index]bool, error) {
	files, err := os.ReadDir(dir)
	skips := map[id.Index]bool{}
	for _, f := range files {
		if strings.HasPrefix(f.Name(), failedPrefix) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, f.Name())))
		} else if digits, ok := strings.CutPrefix(f.Name(), skippedPrefix); ok {
			if index, err := strconv.ParseUint(digits, 10, 64); err == nil {
				skips[id.Index(index)] = true
			}
		}
	}
	return skips, err
}

// saveFailed saves an entry that Apply has failed on, and returns the error of Apply.
func (v *Vnode) saveFailed(e consensus.Entry, cause error) error {
	if err := checkfile.Write(savedEntryPath(v.cfg.Dir, failedPrefix, e.Index), savedEntryMagic, e.Data); err != nil {
		cause = fmt.Errorf("%w (the entry cannot be skipped until a restart has saved it: %w)", cause, err)
	}
	return &consensus.ApplyError{Group: v.cfg.Group, Index: e.Index, Err: cause}
}

// mustSkip reports whether an operator has asked to skip an entry, and logs it if so.
func (v *Vnode) mustSkip(index id.Index) bool {
	if !v.skips[index] {
		return false
	}
	v.log.Warn("log entry skipped", "index", index, "file", savedEntryPath(v.cfg.Dir, skippedPrefix, index))
	return true
}
