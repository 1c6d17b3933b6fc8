package backups

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

func TestChangeBetweenThePassesIsNotVisited(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(days []backup.Day) {
		var b bytes.Buffer
		writeDays(&b, backup.Shard{}, days, nil)
		vtest.Must(t, os.WriteFile(filepath.Join(dir, "days"), b.Bytes(), 0o600))
	}
	days := smallDays(2000) // far more than the reader buffers
	write(days)
	path, sums := at(t, dir).join("days"), backup.Sums{Days: map[int64]backup.Hash{}}
	damage, _ := scanFile(path, func(f backup.Frame, p backup.PartSummary, _ int64) error {
		if f.Kind == backup.KindEnd && p.Day.Rows > 0 {
			sums.AddDay(p)
		}
		return nil
	})
	vtest.Must(t, damage)

	var visited []backup.Day
	damage, err := scanAuthentic(path, &sums, func(f backup.Frame, p backup.PartSummary, _ int64) error {
		if !f.Kind.HasTables() {
			return nil
		}
		if visited = append(visited, p.Day); len(visited) == 1 {
			changed := slices.Clone(days)
			changed[len(days)-1].Digest[15]++
			write(changed)
		}
		return nil
	})
	if err != nil || !errors.Is(damage, errChanged) || !slices.Equal(visited, days[:len(days)-1]) {
		t.Errorf("got %v, %v and %d days, want all but the last one", damage, err, len(visited))
	}
}
