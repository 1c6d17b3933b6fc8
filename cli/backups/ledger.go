package backups

import (
	"context"
	"maps"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

const (
	// ledgerInterval limits how much of a download is repeated after the process was killed.
	ledgerInterval = 10 * time.Second
	// ledgerTimeout limits how long an interrupted download waits for a MAC.
	ledgerTimeout = 2 * time.Second
)

// A ledger holds the hashes of the parts that a sealed backup may keep of one vgroup: those of the base, and those that
// the host has sent since. It writes them to the backup's directory, so that an interrupted backup can be resumed.
// The nil ledger is that of a backup without a seal or without a directory. It accepts every part, and writes nothing.
type ledger struct {
	tool    *Tool
	dir     location
	base    backup.Sums
	sums    backup.Sums // of the files in dir that differ from the base's
	saved   time.Time
	unsaved bool
}

// openLedger continues the ledger of an interrupted attempt, if that is authentic. base may be zero.
func (t *Tool) openLedger(ctx context.Context, dir location, g id.Group, base backup.Sums) (*ledger, error) {
	resumed, _, err := t.authenticSums(ctx, dir, g) // without them, the days are downloaded again
	l := &ledger{tool: t, dir: dir, base: base, saved: time.Now()}
	l.sums = backup.Sums{Group: g, Vgroup: resumed.Vgroup, Days: map[int64]backup.Hash{}}
	maps.Copy(l.sums.Days, resumed.Days)
	return l, err
}

// accepts reports whether a part on disk may be kept.
func (l *ledger) accepts(p backup.PartSummary) bool {
	return l == nil || l.base.Has(p) || l.sums.Has(p)
}

// add records that the file with these days is stored. current has their hashes.
func (l *ledger) add(ctx context.Context, current backup.Sums, days []backup.Day) error {
	if l == nil {
		return nil
	}
	l.sums.Vgroup = current.Vgroup
	for _, d := range days {
		if sum := current.Days[d.Number]; sum != l.base.Days[d.Number] && sum != l.sums.Days[d.Number] {
			l.sums.Days[d.Number], l.unsaved = sum, true
		}
	}

	if !l.unsaved || time.Since(l.saved) < ledgerInterval {
		return nil
	}
	l.saved, l.unsaved = time.Now(), false
	return l.tool.saveSums(ctx, l.dir, l.sums)
}

// saveInterrupted writes the ledger after a failure, even if ctx has ended.
func (l *ledger) saveInterrupted(ctx context.Context) {
	if l == nil || !l.unsaved {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ledgerTimeout)
	defer cancel()
	l.unsaved = l.tool.saveSums(ctx, l.dir, l.sums) != nil // the caller reports the first failure; this one costs only time
}

// finish replaces the ledger's file by the sums of the complete vgroup.
func (l *ledger) finish(ctx context.Context, complete backup.Sums) error {
	if l == nil {
		return nil
	}
	return l.tool.saveSums(ctx, l.dir, complete)
}
