package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file finds the days of a vgroup that need no download. An incremental backup starts from the
// day files of an earlier backup, its base, in the same way that a resumed backup starts from its
// own. A day (backup.Day) is the vgroup's rows with timestamps in one day. A day file holds the range
// of days that its name gives.
//
// Invariant: a file with its final name is replaced or removed, but never modified, because another
// backup may share it.

// newestWith returns the newest of the bases that has a vgroup, or zero. bases is sorted oldest first.
func newestWith(bases []location, g id.Group) (base location) {
	for _, b := range bases {
		if b.join(vgroupFileName(g)).exists() {
			base = b
		}
	}
	return base
}

// linkFromBase links or copies the days of a vgroup from base into dir. It does not check the files;
// intactDays does.
func (t *Tool) linkFromBase(ctx context.Context, dir, base location, g id.Group) error {
	if base.isZero() {
		return nil
	}
	names, err := dayFiles(base, g)
	if err != nil {
		return fmt.Errorf("read the base backup: %w", err)
	}
	for _, name := range names {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		from := base.join(name)
		if err := dir.target.Link(from.name, dir.join(name).name); err == nil || errors.Is(err, fs.ErrExist) {
			continue
		}
		if err := t.writeFile(dir, name, func(to io.Writer) error { return copyRange(to, from, 0, math.MaxInt64) }); err != nil {
			t.printf("%v: downloading its rows from the cluster instead", err)
		}
	}
	return nil
}

// copyRange copies up to n bytes of a file, starting at offset.
func copyRange(to io.Writer, path location, offset, n int64) error {
	f, err := path.open()
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(to, io.NewSectionReader(f, offset, n))
	return err
}

// dayIndex lists the intact days that a directory holds of one vgroup.
//
// Invariant: a day file is only replaced by one with the same range. So a day is never
// needed from a file that has been replaced.
type dayIndex struct {
	days  map[backup.Day]storedDay
	files map[string][]backup.Day // the contents of each undamaged file, by name
	// base is the vgroup's part in an earlier backup or attempt, or zero. Its days need not be on disk.
	base backup.PartSummary
	// ledger is nil unless the backup is sealed and has a directory. The index has only days that it lists.
	ledger *ledger
}

// known returns the body of the request for the vgroup s.
func (x dayIndex) known(s backup.Shard) backup.Known {
	k := backup.Known{Digests: backup.DigestSet{}}
	for d := range x.days {
		if len(k.Digests) < backup.MaxDigests {
			k.Digests[d.Digest] = true
		}
	}
	if x.base.Shard.Cluster == s.Cluster && len(x.base.Days) <= backup.MaxDigests {
		k.Versions, k.Days = x.base.Shard.DayVersions, x.base.Days
	}
	return k
}

// storedDay is the summary of one day and its location on disk.
type storedDay struct {
	backup.PartSummary
	path   location
	offset int64
	// trusted means that the file was not read. The offset is unknown, and its first day has all its bytes.
	trusted bool
}

// verifyGenerations is the number of consecutive backups that together verify all the files that they share.
const verifyGenerations = 30

// verifyBudgetBytes is how much a sealed backup reads before it trusts any file. A writer can set the modification
// times, so only reading reveals a change. The budget keeps a large site from reading its whole share every night.
const verifyBudgetBytes = 1 << 30

// A baseGroup is what a finished backup has of one vgroup. The zero value has nothing.
type baseGroup struct {
	dir      location
	all      []location         // dir and the other bases
	finished time.Time          // when its manifest was written
	part     backup.PartSummary // of the vgroup; zero if its file is damaged

	// These are nil unless the new backup is sealed.
	sums   *backup.Sums // authentic
	ledger *ledger
}

// openBase reads the vgroup's file in the newest of the bases that has one. If the new backup in dir is sealed,
// that base must also have authentic sums.
func (t *Tool) openBase(ctx context.Context, dir location, bases []location, g id.Group) (b baseGroup, err error) {
	b.dir, b.all = newestWith(bases, g), bases
	if t.seals() {
		b.sums = &backup.Sums{}
		if b.dir, *b.sums, err = t.newestAuthentic(ctx, bases, g); err != nil {
			return b, err
		}
		if b.ledger, err = t.openLedger(ctx, dir, g, *b.sums); err != nil {
			return b, err
		}
	}
	if b.dir.isZero() {
		return b, nil
	}

	info, statErr := b.dir.join(manifestName).stat()
	part, err := readVgroupFile(b.dir.join(vgroupFileName(g)))
	if err == nil && b.sums != nil && !b.sums.Has(part) {
		err = errChanged
		t.printf("%s: %v: find out who can write to it", b.dir.join(vgroupFileName(g)), err)
	}
	if statErr == nil && err == nil { // otherwise the tool and the host read all days
		b.finished, b.part = info.ModTime(), part
	}
	if b.sums != nil && b.dir.join(damagedName).exists() {
		b.finished = time.Time{} // a writer that has changed one file may have hidden other changes
	}
	if isRot(err) {
		return b, markDamaged(b.dir, bases, vgroupFileName(g))
	}
	return b, b.markIfDayIsMissing()
}

// trustedDays returns the days that the base lists for a file in dir, and the file's size. It returns none if
// the file must be verified: because its turn has come, or because it is not as the base has left it.
func (b baseGroup) trustedDays(dir location, name string, generation uint64) (_ []backup.Day, bytes uint64) {
	_, days, _ := cutDays(b.part.Days, name)
	info, err := dir.join(name).stat()
	if err != nil || len(days) == 0 || !isShared(name, dir, b.dir) {
		return nil, 0
	}
	due := (uint64(days[0].Number)+generation)%verifyGenerations == 0
	if due || info.ModTime().After(b.finished) {
		return nil, 0
	}
	return days, uint64(info.Size())
}

// sumOf returns the authentic hash of one of the base's days, or nil if the backup is not sealed.
func (b baseGroup) sumOf(d backup.Day) []byte {
	if b.sums == nil {
		return nil
	}
	sum := b.sums.Days[d.Number]
	return sum[:]
}

// distrust makes the next backup verify a file in which damage was found, and so replace it. If the file is
// read-only, the rotation does that later.
func distrust(path location) {
	_ = path.target.Chtimes(path.name, time.Time{}, time.Now())
}

// intactDays returns the days of a vgroup in dir that are trusted or pass verification. That keeps damage
// in the base from spreading to more than verifyGenerations newer backups.
func (t *Tool) intactDays(ctx context.Context, dir location, base baseGroup, g id.Group) (dayIndex, error) {
	x := dayIndex{days: map[backup.Day]storedDay{}, files: map[string][]backup.Day{}, base: base.part, ledger: base.ledger}
	if part, err := readVgroupFile(dir.join(vgroupFileName(g))); err == nil && x.ledger.accepts(part) { // of an interrupted attempt
		x.base = part
	}

	names, err := dayFiles(dir, g)
	if err != nil {
		return x, fmt.Errorf("write backup: %w", err)
	}

	for _, name := range names {
		path := dir.join(name)
		mayTrust := base.sums == nil || t.verifiedBytes >= verifyBudgetBytes
		if days, bytes := base.trustedDays(dir, name, t.generation); days != nil && mayTrust {
			x.files[name] = days
			for _, d := range days {
				day := backup.PartSummary{Day: d, Rows: d.Rows, Bytes: bytes, Sum: base.sumOf(d)}
				x.days[d] = storedDay{PartSummary: day, path: path, trusted: true}
				// The size is that of the whole file, so only the first day counts it.
				bytes = 0
			}
			continue
		}

		damage, err := x.verify(ctx, path)
		if err != nil {
			return x, err
		}
		if damage == nil {
			t.verifiedBytes += x.bytesIn(path)
			continue
		}
		baseDamage := base.damageOf(name)
		if errors.Is(damage, errChanged) && !isRot(baseDamage) {
			continue // an interrupted attempt may have written the file after its last sums
		}
		t.printf("%v: downloading the damaged rows from the cluster; verify the older backups, which may share the file", damage)
		if !isRot(baseDamage) {
			continue
		}
		if err := markDamaged(base.dir, base.all, name); err != nil {
			return x, err
		}
	}
	return x, nil
}

// verify reads a file and adds its intact days. It returns the results of scanFile. A day that x.ledger
// does not accept is damage.
func (x dayIndex) verify(ctx context.Context, path location) (damage, _ error) {
	name := path.base()
	var days []backup.Day
	var changed error
	damage, err := scanFile(path, func(f backup.Frame, p backup.PartSummary, offset int64) error {
		if f.Kind == backup.KindEnd && !x.ledger.accepts(p) {
			changed = fmt.Errorf("%s: %w", path, errChanged)
		} else if f.Kind == backup.KindEnd {
			days = append(days, p.Day)
			if _, within, _ := cutDays([]backup.Day{p.Day}, name); len(within) > 0 {
				x.days[p.Day] = storedDay{PartSummary: p, path: path, offset: offset}
			}
		}
		return context.Cause(ctx)
	})
	damage = cmp.Or(damage, changed)
	x.files[name] = days
	if damage != nil {
		delete(x.files, name)
	}
	return damage, err
}

// bytesIn returns the size of the days that verify has found in an undamaged file. It counts each day once and
// ignores the size of the file, so that a writer cannot use up the budget with padding.
func (x dayIndex) bytesIn(path location) (bytes uint64) {
	seen := map[backup.Day]bool{}
	for _, day := range x.files[path.base()] {
		if d := x.days[day]; d.path == path && !seen[day] {
			seen[day] = true
			bytes += d.Bytes
		}
	}
	return bytes
}

// copyDay copies the part of a day that x lists. If it was trusted wrongly, the download must be repeated.
func (x dayIndex) copyDay(ctx context.Context, to io.Writer, day backup.Day) (backup.PartSummary, error) {
	d := x.days[day]
	if d.trusted {
		damage, err := x.verify(ctx, d.path)
		if err != nil {
			return d.PartSummary, err
		}
		d = x.days[day]
		if d.trusted {
			distrust(d.path)
			return d.PartSummary, fmt.Errorf("%w: %w", errBadBase, cmp.Or(damage, errWrongBackup))
		}
	}
	return d.PartSummary, copyRange(to, d.path, d.offset, int64(d.Bytes))
}

var errBadBase = errors.New("a file of the base is damaged")
