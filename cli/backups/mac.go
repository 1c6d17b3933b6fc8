package backups

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A sealed backup vouches for the days that it takes over from its base, or from an interrupted attempt.
// It has no recovery key with which to open their seal. So the host computes a MAC for two kinds of files:
//
//	sums-7      the hashes of the vgroup's parts (backup.Sums), followed by their MAC
//	whole.mac   the MAC of the manifest, including its seal
//
// Invariant: the sums of a sealed backup hold only hashes of what the host has sent, in this backup or
// according to sums with a valid MAC. Older sums are harmless, because the host decides by
// its digest whether a day is current.

// errChanged reports a file with intact checksums that differs from what was saved.
var errChanged = errors.New("the file was changed after it was saved")

// seals reports whether the backup that is being saved gets a seal.
func (t *Tool) seals() bool { return backup.Manifest{Rebuild: t.rebuild}.IsSealed() }

// hasCurrentKey reports whether m claims to have MACs that the host can check.
func (t *Tool) hasCurrentKey(m backup.Manifest) bool {
	return t.seals() && len(t.rebuild.KeyID) > 0 && m.Rebuild != nil && bytes.Equal(m.Rebuild.KeyID, t.rebuild.KeyID)
}

// requestMAC returns the MAC of a hash. It is empty if the cluster has no recovery key.
func (t *Tool) requestMAC(ctx context.Context, sum []byte) ([]byte, error) {
	if len(t.rebuild.KeyID) == 0 {
		return nil, nil
	}
	plan, err := t.requestPlan(ctx, url.Values{"manifest": {hex.EncodeToString(sum)}})
	if err != nil {
		return nil, fmt.Errorf("authenticate a file: %w", err)
	}
	if !t.hasCurrentKey(backup.Manifest{Rebuild: plan.Rebuild}) { // intact files would look changed
		return nil, errors.New("authenticate a file: the recovery key, the account's rights or the host has changed")
	}
	return plan.Rebuild.MAC, nil
}

// isAuthentic reports whether mac is the MAC of a hash.
func (t *Tool) isAuthentic(ctx context.Context, sum, mac []byte) (bool, error) {
	if len(mac) == 0 {
		return false, nil
	}
	want, err := t.requestMAC(ctx, sum)
	return hmac.Equal(mac, want), err
}

// readFile returns a manifest, a MAC or sums.
func readFile(path location) ([]byte, error) {
	var b bytes.Buffer
	err := copyRange(&b, path, 0, maxManifestBytes)
	return b.Bytes(), err
}

func (t *Tool) writeBytes(dir location, name string, content []byte) error {
	return t.writeFile(dir, name, func(to io.Writer) error {
		_, err := to.Write(content)
		return err
	})
}

// readSums reads the sums of a vgroup, without authenticating them.
func readSums(dir location, g id.Group) (_ backup.Sums, mac []byte, _ error) {
	path := dir.join(sumsFileName(g))
	b, err := readFile(path)
	if err != nil {
		return backup.Sums{}, nil, err
	}
	sums, mac, err := backup.DecodeSums(b)
	if err == nil && sums.Group != g {
		err = errWrongBackup
	}
	if err != nil {
		return backup.Sums{}, nil, fmt.Errorf("%s: %w", path, err)
	}
	return sums, mac, nil
}

// authenticSums returns the sums of a vgroup in dir. damage is set if they are unreadable or lack a valid MAC.
func (t *Tool) authenticSums(ctx context.Context, dir location, g id.Group) (_ backup.Sums, damage, _ error) {
	sums, mac, damage := readSums(dir, g)
	if damage != nil {
		return backup.Sums{}, damage, nil
	}
	if valid, err := t.isAuthentic(ctx, sums.Hash(), mac); !valid {
		return backup.Sums{}, fmt.Errorf("%s: %w", dir.join(sumsFileName(g)), errChanged), err
	}
	return sums, nil, nil
}

// saveSums writes sums to dir, with their MAC.
func (t *Tool) saveSums(ctx context.Context, dir location, sums backup.Sums) error {
	mac, err := t.requestMAC(ctx, sums.Hash())
	if err != nil {
		return err
	}
	return t.writeBytes(dir, sumsFileName(sums.Group), sums.Append(nil, mac))
}

// saveManifest writes the manifest to dir, after its MAC if it is sealed.
func (t *Tool) saveManifest(ctx context.Context, dir location, manifest backup.Manifest) error {
	var b bytes.Buffer
	if err := t.writeManifest(ctx, &b, manifest); err != nil {
		return err
	}
	if t.hasCurrentKey(manifest) {
		sum := sha256.Sum256(b.Bytes())
		mac, err := t.requestMAC(ctx, sum[:])
		if err != nil {
			return err
		}
		if err := t.writeBytes(dir, macName, mac); err != nil {
			return err
		}
	}
	return t.writeBytes(dir, manifestName, b.Bytes())
}

// checkManifests marks the bases whose manifest was changed or has lost its seal.
func (t *Tool) checkManifests(ctx context.Context, bases []location) error {
	if !t.seals() {
		return nil
	}

	followsSeal, hasUsableBase := false, false
	for _, dir := range bases {
		content, readErr := readFile(dir.join(manifestName))
		manifest, err := backup.DecodeManifest(content)
		if readErr != nil || err != nil {
			continue // checkUndamaged reports it
		}

		var damage error
		switch {
		case !manifest.IsSealed() && (followsSeal && t.scheduled || dir.join(macName).exists()):
			damage = errSealRemoved
		case t.hasCurrentKey(manifest):
			hasUsableBase = true
			if damage, err = t.checkManifestMAC(ctx, dir, content); err != nil {
				return err
			}
		}
		followsSeal = followsSeal || manifest.IsSealed()
		if damage != nil {
			if err := t.reportChanged(dir, fmt.Errorf("%s: %w", dir.join(manifestName), damage)); err != nil {
				return err
			}
		}
	}

	if len(bases) > 0 && !hasUsableBase {
		t.printf("This backup is a full copy, because the earlier ones have no seal, another recovery key, or an older format.")
	}
	return nil
}

// checkManifestMAC compares the content of the manifest in dir with its MAC.
func (t *Tool) checkManifestMAC(ctx context.Context, dir location, content []byte) (damage, _ error) {
	mac, damage := readFile(dir.join(macName))
	if damage != nil {
		return damage, nil
	}
	sum := sha256.Sum256(content)
	if valid, err := t.isAuthentic(ctx, sum[:], mac); !valid {
		return errChanged, err
	}
	return nil, nil
}

// reportChanged prints and marks the damage of a file that dir shares with no other backup.
func (t *Tool) reportChanged(dir location, damage error) error {
	isFileAtFault := isRot(damage) || errors.Is(damage, fs.ErrNotExist)
	if !isFileAtFault || dir.join(damagedName).exists() {
		return nil
	}
	t.printf("%v: check the disk, and find out who can write to it", damage)
	return markDamaged(dir, []location{dir}, "")
}

// newestAuthentic returns the newest of the bases that has authentic sums of a vgroup, or zero.
// It marks the bases whose sums should be authentic, or should be others.
func (t *Tool) newestAuthentic(ctx context.Context, bases []location, g id.Group) (location, backup.Sums, error) {
	for _, dir := range slices.Backward(bases) {
		if !dir.join(vgroupFileName(g)).exists() && !dir.join(sumsFileName(g)).exists() {
			continue
		}
		sums, damage, err := t.authenticSums(ctx, dir, g)
		if err != nil {
			return location{}, backup.Sums{}, err
		}

		// Authentic sums were saved with the current key, whatever the manifest says.
		manifest, manifestErr := readManifest(dir)
		hash := sums.Hash()
		isListed := func(p backup.PartSummary) bool { return bytes.Equal(p.SumsHash, hash) }
		fitsManifest := t.hasCurrentKey(manifest) && slices.ContainsFunc(manifest.Parts, isListed)
		switch {
		case damage != nil && t.hasCurrentKey(manifest):
			err = t.reportChanged(dir, damage)
		case damage == nil && !fitsManifest:
			err = t.reportChanged(dir, cmp.Or(manifestErr, fmt.Errorf("%s does not match the manifest", dir.join(sumsFileName(g)))))
		}
		if err != nil || damage == nil {
			return dir, sums, err
		}
	}
	return location{}, backup.Sums{}, nil
}
