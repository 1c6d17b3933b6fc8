package backups

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/node/data/rebuild"
)

// The seal of a backup is a rebuild.State, encrypted with the recovery key. It is made last, and holds the hash
// of the manifest. The manifest has the options of each database, and the hash of each vgroup's definitions.
// authentic.go extends that to the rows.
//
// Invariant: a seal is used only with its own manifest and vgroup files, or with a note that gives its date.

// seal replaces the seal that came with the plan by one for m.
func (t *Tool) seal(ctx context.Context, m backup.Manifest) error {
	sum, err := m.Sum()
	if err != nil {
		return err
	}
	query := url.Values{"manifest": {hex.EncodeToString(sum)}}
	if t.newSchedule != nil {
		value, err := json.Marshal(t.newSchedule)
		if err != nil {
			return err
		}
		query.Set("schedule", string(value))
	}

	plan, err := t.requestPlan(ctx, query)
	if err != nil {
		return err
	}
	if plan.Rebuild == nil || len(plan.Rebuild.Sealed) == 0 {
		return errors.New("the account is no longer a super user, or the recovery key was removed: repeat the command")
	}
	m.Rebuild.Sealed = plan.Rebuild.Sealed
	return nil
}

var errAltered = errors.New("the seal does not match the manifest, so the backup was altered: find out who can write to it")

// unseal authenticates the manifest of in, which must be sealed, and returns its State.
func (t *Tool) unseal(in *source, key string) (*rebuild.State, error) {
	state, err := rebuild.Open(in.manifest.Rebuild.Sealed, key)
	switch {
	case errors.Is(err, rebuild.ErrWrongKey):
		return nil, fmt.Errorf("%w%s", err, in.olderAdvice())
	case err != nil:
		return nil, err
	case len(state.ManifestSum) == 0:
		t.printf("Note: the seal is from an older release, and is not bound to this backup. Its accounts and settings are those of %s.\n"+
			"If the backup was taken later than that, it was altered, and may bring back dropped accounts and former passwords.",
			state.Taken.Local().Format(time.DateTime))
	case !bytes.Equal(state.ManifestSum, in.manifest.Rebuild.ManifestSum):
		return nil, fmt.Errorf("%w%s", errAltered, in.olderAdvice())
	}

	if err := in.checkVgroupFiles(state.Taken); err != nil {
		return nil, err
	}
	if in.sealWarning != "" {
		t.printf("%s", in.sealWarning)
	}
	return state, nil
}

// checkVgroupFiles fails if the manifest of s was copied from another backup, together with its seal. Rot never leaves a
// file intact with another hash. An unreadable file may be rot or may hide such a copy, so it only sets s.sealWarning.
// So does a changed file beside the sums that the manifest lists. The reader of a stream makes its own check.
func (s *source) checkVgroupFiles(sealed time.Time) error {
	for _, listed := range s.vgroups {
		_, err := s.readListedVgroup(listed)
		if errors.Is(err, errWrongBackup) {
			if _, sumsErr := s.readListedSums(listed); sumsErr != nil {
				return fmt.Errorf("%w, so the backup was altered: find out who can write to it%s", err, s.olderAdvice())
			}
		}
		if err != nil {
			s.sealWarning = fmt.Sprintf("Warning: a damaged file hides whether the seal belongs to these rows. "+
				"The accounts, passwords and settings are those of %s.\n"+
				"If %s was taken later than that, it was altered, and may bring back dropped accounts and former passwords.",
				sealed.Local().Format(time.DateTime), s.dir)
		}
	}
	return nil
}

// olderAdvice names the backups that the operator can specify instead of s. Each line begins with a newline.
func (s *source) olderAdvice() (advice string) {
	if s.stream != nil {
		return ""
	}
	for _, other := range s.others {
		if other.parent() != s.dir.parent() {
			advice += fmt.Sprintf("\nThe newest backup of another host is %s", other)
		}
	}

	path := s.dir.String()
	all, release := s.ownSeries()
	defer release()
	if i := slices.IndexFunc(all, func(l location) bool { return l.String() == path }); i > 0 {
		advice += fmt.Sprintf("\nThe next older backup, which lacks the later rows and changes of accounts, is %s", all[i-1])
	}
	return advice
}

// ownSeries returns the backups beside the directory of s, oldest first, or none if they cannot be listed.
// They are readable until release is called.
func (s *source) ownSeries() (all []location, release func()) {
	// The command may have named the backup itself, so its series can lie outside of the target.
	parent, err := openTarget(filepath.Dir(s.dir.String()))
	if err != nil {
		return nil, func() {}
	}
	all, _ = series(parent)
	return all, parent.close
}

// hasSealedNeighbour reports whether a backup in the series of s, or the newest of another host, has a seal.
func (s *source) hasSealedNeighbour() bool {
	if s.stream != nil {
		return false
	}
	all, release := s.ownSeries()
	defer release()
	return slices.ContainsFunc(append(all, s.others...), func(dir location) bool {
		m, err := readManifest(dir)
		return err == nil && m.IsSealed()
	})
}

// hasManifest reports whether the manifest of s has this backup.Rebuild.ManifestSum.
func (s *source) hasManifest(sum []byte) bool {
	return s.manifest.IsSealed() && bytes.Equal(s.manifest.Rebuild.ManifestSum, sum)
}
