package backups

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/node/data/schedule"
)

// A new backup downloads again what has rotted or was changed in its base, but the older backups stay damaged, and their
// disk may be failing. This file marks those backups, so that scheduled jobs report them for as long as they exist.

// damagedName is an empty file in a backup in which a later one has found damage.
const damagedName = "damaged"

// isRot reports whether an error of reading a file is the fault of that file.
func isRot(err error) bool {
	if errno, is := errors.AsType[syscall.Errno](err); is {
		return errno == syscall.EIO // others concern the share or the rights
	}
	return err != nil && !errors.Is(err, backup.ErrOlder)
}

// markDamaged marks base, whose file name is damaged, and those of the older backups that share the file.
func markDamaged(base location, older []location, name string) error {
	for _, dir := range older {
		if dir != base && !isShared(name, dir, base) {
			continue
		}
		f, err := dir.join(damagedName).create()
		if err == nil {
			err = f.Close()
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("mark a damaged backup: %w", err)
		}
	}
	return nil
}

// damageOf returns the damage of a day file of the base, including a change that only its sums reveal.
func (b baseGroup) damageOf(name string) error {
	if b.dir.isZero() {
		return nil
	}
	damage, changed := scanFile(b.dir.join(name), func(f backup.Frame, p backup.PartSummary, _ int64) error {
		if f.Kind == backup.KindEnd && b.sums != nil && !b.sums.Has(p) {
			return errChanged
		}
		return nil
	})
	return cmp.Or(damage, changed)
}

// markIfDayIsMissing marks the base if none of its files has one of the days that it lists.
func (b baseGroup) markIfDayIsMissing() error {
	if len(b.part.Days) == 0 {
		return nil
	}
	names, err := dayFiles(b.dir, b.part.Shard.Group)
	if err != nil {
		return fmt.Errorf("read the base backup: %w", err)
	}
	found := map[backup.Day]bool{}
	for _, name := range names {
		_, days, _ := cutDays(b.part.Days, name)
		for _, d := range days {
			found[d] = true
		}
	}
	if len(found) == len(b.part.Days) {
		return nil
	}
	return markDamaged(b.dir, []location{b.dir}, "")
}

// lacksVgroups reports whether the manifest of a backup is damaged, or lists a vgroup without a file.
func lacksVgroups(dir location) bool {
	manifest, err := readManifest(dir)
	return isRot(err) || slices.ContainsFunc(manifest.Parts, func(p backup.PartSummary) bool {
		_, err := dir.join(vgroupFileName(p.Shard.Group)).stat()
		return errors.Is(err, fs.ErrNotExist)
	})
}

// checkUndamaged returns a failure if the series has a marked backup.
func checkUndamaged(dir location) error {
	all, err := series(dir)
	damaged := 0
	for _, path := range all {
		if lacksVgroups(path) {
			if err := markDamaged(path, []location{path}, manifestName); err != nil {
				return err
			}
		}
		if path.join(damagedName).exists() {
			damaged++
		}
	}
	if damaged == 0 {
		return err
	}
	text := fmt.Sprintf("the disk or a writer has damaged %d of the %d backups in %s, "+
		"and the newer ones are complete again: check that disk, and who can write to it; "+
		"this ends when those that contain the file %q have expired or are removed", damaged, len(all), dir, damagedName)
	return &schedule.Failure{Public: true, BackedUp: true, Text: text}
}
