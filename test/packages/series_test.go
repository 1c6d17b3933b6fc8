package packages

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// This file has the scheduled backups of TestUpgrade.

const (
	keptBackups = 14 // the default of tnode backup schedule
	day         = 24 * time.Hour
)

// bootWithShare is like boot, but /mnt/nas is one directory for all machines, and survives their reboots.
// Commands run in the packages of the first version.
func bootWithShare(t *testing.T, versions ...string) *machines {
	b := newMachines(t, rig.Bin())
	b.version, b.versions = versions[0], versions
	b.must(os.Mkdir(b.share(), 0o755))
	for _, name := range rig.AllMachines {
		b.createDisk(name)
		b.startWithShare(name)
	}
	return b
}

func (b *machines) share() string { return filepath.Join(b.dir, "nas") }

func (b *machines) startWithShare(name string) {
	b.switchOn(name, "--bind="+b.share()+":/mnt/nas")
	b.awaitBoot(name)
}

// series returns the backups of a and those of b, oldest first. The paths are relative to the share.
func (b *machines) series() (both [2][]string) {
	for i := range both {
		var err error
		both[i], err = fs.Glob(os.DirFS(b.share()), fmt.Sprintf("cluster-*-dnode-%d/0*", i+1))
		b.must(err)
	}
	return both
}

// addBackups repeats the command of the schedule, and waits until each host has added a backup and deleted the expired ones.
func (b *machines) addBackups() {
	b.t.Helper()
	before := b.series()
	b.sh(rig.A, "sleep 1; tnode backup schedule /mnt/nas") // b skips its backup if it has one of the same second
	for i, name := range dataHosts {
		b.wait("a further backup of "+name, func() bool {
			now := b.series()[i]
			hasNew := len(now) > 0 && !slices.Contains(before[i], now[len(now)-1])
			return hasNew && len(now) <= keptBackups
		})
	}
}

// fillSeries gives each host a full series, with one backup for each day until today, and returns both.
// A container has no clock of its own, so fillSeries backdates the manifests. The newest backups stay as they were written.
func (b *machines) fillSeries() [2][]string {
	for range keptBackups {
		b.addBackups()
	}

	both := b.series()
	for _, nights := range both {
		expect.Equal(b.t, len(nights), keptBackups, nights)
		for i, night := range nights[:len(nights)-1] {
			m := b.manifest(night)
			m.Taken = m.Taken.AddDate(0, 0, i+1-len(nights))
			b.rewriteManifest(night, m)
		}
	}
	return both
}

// rewriteManifest replaces a manifest, and its MAC. Without the host's MAC, the next backup would report the change as damage.
func (b *machines) rewriteManifest(path string, m backup.Manifest) {
	data, err := m.Append(nil)
	b.must(err)
	response, err := b.clients(b.trusted()).Get(b.t.Context(), fmt.Sprintf("/api/v1/backup?manifest=%x", sha256.Sum256(data)))
	b.must(err)
	defer response.Close()
	var plan struct{ Rebuild backup.Rebuild }
	b.must(json.NewDecoder(response).Decode(&plan))

	b.must(os.WriteFile(b.manifestFile(path), data, 0o600))
	b.must(os.WriteFile(b.manifestFile(path)+".mac", plan.Rebuild.MAC, 0o600))
}

func (b *machines) manifestFile(path string) string { return filepath.Join(b.share(), path, "whole") }

func (b *machines) manifest(path string) backup.Manifest {
	data, err := os.ReadFile(b.manifestFile(path))
	b.must(err)
	m, err := backup.DecodeManifest(data)
	b.must(err)
	return m
}

// checkSeriesContinue adds backups to the result of fillSeries. The reference promises that any number of them
// leaves the first backups of 13 days, and the newest. All must be undamaged.
func (b *machines) checkSeriesContinue(nights [2][]string) {
	b.addBackups()
	b.addBackups()

	for i, now := range b.series() {
		dayOf := func(path string) time.Time { return b.manifest(path).Taken.Truncate(day) }
		newDays := int(dayOf(now[len(now)-1]).Sub(dayOf(nights[i][keptBackups-1])) / day) // 1 if the test has passed midnight
		want := nights[i][1+newDays:]
		isLost := func(path string) bool { return !slices.Contains(now, path) }
		if len(now) != keptBackups || slices.ContainsFunc(want, isLost) {
			b.t.Errorf("%s has the backups %q, want %d that include %q", dataHosts[i], now, keptBackups, want)
		}

		for _, path := range now {
			b.sh(dataHosts[i], "tnode backup verify /mnt/nas/"+path)
		}
	}
}

// checkRestore restores a backup under another name. count is what countMessages printed when the backup was taken.
func (b *machines) checkRestore(path, count string) {
	restore := docs.Command(b.t, "guides/repair/restore.md#restore-under-another-name", "tnode restore")
	b.follow(filledIn([]block{{machine: rig.A, lines: []string{restore}}}, "/backup/monday", "/mnt/nas/"+path)...)
	b.awaitOutput(rig.A, strings.Replace(countMessages, "plant.", "plant_yesterday.", 1), count)
}
