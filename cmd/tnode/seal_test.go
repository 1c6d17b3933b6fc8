package main

import (
	"bytes"
	"compress/flate"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// These tests change a sealed backup as someone who can write to the share and knows the format, but has no key.

const allFailed = "[[FAIL] [FAIL] [FAIL]]"

// A sealedSite is a host with a recovery key, and a row with the result FAIL on each of January 1 to 3, 2026.
type sealedSite struct {
	*testing.T
	host   *programs.Process
	client *client.Client
	key    string // a file
	copies int
}

func newSealedSite(t *testing.T) *sealedSite {
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE plant VGROUPS 1 KEEP 36500 CHANGES 0") // the tests edit the only vgroup
	programs.Query(t, c, "CREATE TABLE plant.batches (ts TIMESTAMP, result VARCHAR(8))")
	for day := 1; day <= 3; day++ {
		programs.Query(t, c, fmt.Sprintf("INSERT INTO plant.batches VALUES ('2026-01-0%dT12:00:00Z', 'FAIL')", day))
	}
	return &sealedSite{T: t, host: h, client: c, key: newRecoveryKey(t, h)}
}

// add adds a backup to a series over the network, and returns its directory and the output.
func (s *sealedSite) add(series string) (dir, out string) {
	s.Helper()
	out = mustRunTnode(s.T, "backup", "-h", s.host.HTTP, "--keep", "9", series)
	all, _ := filepath.Glob(filepath.Join(series, "0*"))
	return all[len(all)-1], out
}

// checkRestore restores a copy of the database, and checks the exit code, the output and the results.
func (s *sealedSite) checkRestore(code int, text, results string, args ...string) {
	s.Helper()
	s.copies++
	as := fmt.Sprint("copy", s.copies)
	expectExit(s.T, code, text, append([]string{"restore", "-h", s.host.HTTP, "--as", as}, args...))
	checkData(s.T, s.client, "SELECT result FROM "+as+".batches", results)
	programs.Query(s.T, s.client, "DROP DATABASE "+as+" PURGE")
}

// forged returns parts in which the first occurrence of old in a table is replaced. All checksums are correct.
func forged(t *testing.T, parts []byte, old, replacement string) (result []byte) {
	t.Helper()
	const magicBytes, countBytes = 8, 2
	replaced := false
	for from := bytes.NewBuffer(parts); from.Len() > 0; {
		part := slices.Clone(from.Next(magicBytes))
		for ended := false; !ended; {
			f, err := backup.ReadFrame(from)
			vtest.Must(t, err)
			ended = f.Kind == backup.KindEnd || f.Kind == backup.KindManifest
			if f.Kind == backup.KindEnd {
				sum := sha256.Sum256(part)
				copy(f.Payload[len(f.Payload)-len(sum):], sum[:])
			}

			if f.Kind == backup.KindTables && len(f.Payload) > countBytes && !replaced {
				tables, err := io.ReadAll(flate.NewReader(bytes.NewReader(f.Payload[countBytes:])))
				vtest.Must(t, err)
				if bytes.Contains(tables, []byte(old)) {
					payload := bytes.NewBuffer(f.Payload[:countBytes])
					w, _ := flate.NewWriter(payload, flate.BestSpeed)
					w.Write(bytes.Replace(tables, []byte(old), []byte(replacement), 1))
					vtest.Must(t, w.Close())
					f.Payload, replaced = payload.Bytes(), true
				}
			}
			part = f.Append(part)
		}
		result = append(result, part...)
	}
	if !replaced {
		t.Fatalf("no table contains %q", old)
	}
	return result
}

// swapFile leaves the backups that are linked to the old file unchanged.
func swapFile(t *testing.T, path string, content []byte) {
	t.Helper()
	vtest.Must(t, os.WriteFile(path+".new", content, 0o600))
	vtest.Must(t, os.Chtimes(path+".new", time.Time{}, time.Now().Add(time.Second))) // the clock of files is coarse
	vtest.Must(t, os.Rename(path+".new", path))
}

// forgeDay changes the result of January 2 to PASS.
func forgeDay(t *testing.T, dir string) {
	t.Helper()
	swapFile(t, dayFile(dir, 2), forged(t, contentOf(t, dayFile(dir, 2)), "FAIL", "PASS"))
}

// forgeDayAndSums also corrects the list of hashes.
func forgeDayAndSums(t *testing.T, dir string) backup.Sums {
	t.Helper()
	forgeDay(t, dir)
	path := filepath.Join(dir, "sums-2")
	sums, mac, err := backup.DecodeSums(contentOf(t, path))
	vtest.Must(t, err)
	day, err := backup.ReadPart(bytes.NewReader(contentOf(t, dayFile(dir, 2))), func(backup.Frame, backup.PartSummary) error { return nil })
	vtest.Must(t, err)
	sums.AddDay(day)
	swapFile(t, path, sums.Append(nil, mac))
	return sums
}

func isMarked(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "damaged"))
	return err == nil
}

func TestScheduledJobReplacesAChangedDay(t *testing.T) {
	t.Setenv("RUN_AS_TNODE", "1") // each job starts this executable
	s, share := newSealedSite(t), t.TempDir()
	night := func() (dir, out string) {
		out = mustRunTnode(t, "backup", "schedule", "-c", s.host.Conf, "--local-disk", share)
		all, _ := filepath.Glob(filepath.Join(share, "*", "0*"))
		return all[len(all)-1], out
	}
	first, _ := night()
	second, _ := night()
	programs.Query(t, s.client, "ALTER CLUSTER SECRET")
	programs.Await(t, "the secret has changed", func() bool { return len(programs.Query(t, s.client, "SHOW TRANSACTIONS").Data) == 0 })
	forgeDay(t, second)
	third, out := night()
	if !strings.Contains(out, "2026-01-02: the file was changed") || !isMarked(second) || isMarked(first) {
		t.Errorf("the change was not reported for the second backup alone: %s", out)
	}
	if shared := sharedDays(second, third); !slices.Equal(shared, []int{1, 3}) {
		t.Errorf("the days %v are shared, want the unchanged ones", shared)
	}

	// Without its MAC, the backup differs from an unsealed one only by its place in the series.
	editManifest(t, second, func(m *backup.Manifest) { m.Rebuild = nil })
	vtest.Must(t, os.Remove(filepath.Join(second, "whole.mac")))
	checkTnodeFails(t, "the seal is missing", "backup", "verify", second)
	vtest.Must(t, os.Remove(filepath.Join(second, "damaged")))
	if _, out := night(); !strings.Contains(out, "the seal is missing") || !isMarked(second) {
		t.Errorf("the missing seal was not reported: %s", out)
	}

	burn(t, s.host)
	command := []string{"init", "-c", s.host.Conf, "--from", share, "--recovery-key", s.key}
	mustRunTnode(t, command...)
	local := startHost(t, s.host)
	mustRunTnode(t, command...)
	checkData(t, local, "SELECT result FROM plant.batches", allFailed)

	// The new cluster continues the series. It accepts the old backups, and notices a change in its own.
	night()
	own, _ := night()
	forgeDay(t, own)
	night()
	if isMarked(third) || !isMarked(own) {
		t.Errorf("marked: the lost cluster's intact backup %v, the changed one %v", isMarked(third), isMarked(own))
	}
	s.checkRestore(0, "authenticates", allFailed, "--recovery-key", s.key, share)
}

func TestNextBackupTakesOverNoChange(t *testing.T) {
	t.Parallel()
	s := newSealedSite(t)
	move := func(from, to string, names ...string) {
		for _, name := range names {
			swapFile(t, filepath.Join(to, name), contentOf(t, filepath.Join(from, name)))
		}
	}
	remove := func(dir string, names ...string) {
		for _, name := range names {
			vtest.Must(t, os.Remove(filepath.Join(dir, name)))
		}
	}
	for _, c := range []struct {
		name     string
		change   func(older, base string)
		unmarked bool
	}{
		{name: "a day", change: func(_, base string) { forgeDay(t, base) }},
		{name: "a day and the sums", change: func(_, base string) { forgeDayAndSums(t, base) }},
		{name: "a day, the sums and the manifest", change: func(_, base string) {
			sums := forgeDayAndSums(t, base)
			editManifest(t, base, func(m *backup.Manifest) { m.Parts[0].SumsHash = sums.Hash() })
		}},
		{name: "a day, without sums", change: func(_, base string) { forgeDay(t, base); remove(base, "sums-2") }},
		{name: "a day that is older than a changed manifest", change: func(_, base string) {
			forgeDay(t, base)
			vtest.Must(t, os.Chtimes(dayFile(base, 2), time.Time{}, time.Now().Add(-time.Hour)))
			editManifest(t, base, func(m *backup.Manifest) { m.Generation++ })
		}},
		{name: "the definitions", change: func(_, base string) {
			path := filepath.Join(base, "vgroup-2")
			swapFile(t, path, forged(t, contentOf(t, path), "result", "RESULT"))
		}},
		{name: "no seal", change: func(_, base string) { editManifest(t, base, func(m *backup.Manifest) { m.Rebuild.Sealed = nil }) }},
		{name: "no MAC", change: func(_, base string) { remove(base, "whole.mac") }},
		{name: "an older seal", change: func(older, base string) {
			old, err := backup.DecodeManifest(contentOf(t, filepath.Join(older, "whole")))
			vtest.Must(t, err)
			editManifest(t, base, func(m *backup.Manifest) { m.Rebuild.Sealed = old.Rebuild.Sealed })
		}},
		{name: "an older manifest", change: func(older, base string) { move(older, base, "whole", "whole.mac") }},
		{name: "an older vgroup", change: func(older, base string) { move(older, base, "vgroup-2", "sums-2") }},
		{name: "an older day", change: func(older, base string) { move(older, base, "vgroup-2.2026-01-03") }},
		{name: "a day in the likeness of release 0.7.0", unmarked: true, change: func(_, base string) {
			forgeDay(t, base)
			remove(base, "sums-2", "whole.mac")
			editManifest(t, base, func(m *backup.Manifest) { m.Rebuild.KeyID, m.Parts[0].SumsHash = nil, nil })
		}},
		{name: "a day of an interrupted attempt", unmarked: true, change: func(_, base string) {
			next := filepath.Join(filepath.Dir(base), ".tnode-next")
			vtest.Must(t, os.CopyFS(next, os.DirFS(base)))
			forgeDayAndSums(t, next)
		}},
	} {
		series := t.TempDir()
		programs.Query(t, s.client, "INSERT INTO plant.batches VALUES ('2026-01-03T12:00:00Z', 'OPEN')")
		older, _ := s.add(series)
		programs.Query(t, s.client, "INSERT INTO plant.batches VALUES ('2026-01-03T12:00:00Z', 'FAIL')")
		base, _ := s.add(series)
		c.change(older, base)

		next, out := s.add(series)
		if isMarked(base) == c.unmarked || isMarked(older) {
			t.Errorf("%s: the base is marked: %v; the older one: %v\n%s", c.name, isMarked(base), isMarked(older), out)
		}
		if code, out := runTnode(t, "backup", "verify", "--recovery-key", s.key, next); code != 0 {
			t.Errorf("%s: the next backup is damaged: %s", c.name, out)
		}
		s.checkRestore(0, "Restored: 3 rows", allFailed, next)
	}
}

func TestKeySkipsChangedFiles(t *testing.T) {
	t.Parallel()
	s := newSealedSite(t)
	take := func() string {
		dir, _ := s.add(t.TempDir())
		return dir
	}
	const secondDay, oneSkipped = "lost 1 of 1 row of 2026-01-02", "[[FAIL] [FAIL]]"

	changed := take()
	forgeDay(t, changed)
	expectExit(t, 0, "nothing is authenticated", []string{"backup", "verify", changed})
	s.checkRestore(0, "nothing is authenticated", "[[FAIL] [PASS] [FAIL]]", changed)
	checkTnodeFails(t, secondDay, "backup", "verify", "--recovery-key", s.key, changed)
	s.checkRestore(1, secondDay, oneSkipped, "--recovery-key", s.key, changed)
	checkTnodeFails(t, "does not fit", "backup", "verify", "--recovery-key", newRecoveryKey(t, nil), changed)
	empty := filepath.Join(t.TempDir(), "key")
	swapFile(t, empty, nil)
	checkTnodeFails(t, "empty", "backup", "verify", "--recovery-key", empty, changed)

	// Without the definitions, the days are salvaged. They are authenticated all the same.
	dir := take()
	forgeDay(t, dir)
	definitions := filepath.Join(dir, "vgroup-2")
	swapFile(t, definitions, forged(t, contentOf(t, definitions), "result", "RESULT"))
	s.checkRestore(1, "lost rows of 2026-01-02", oneSkipped, "--recovery-key", s.key, dir)

	dir = take()
	corruptFile(t, filepath.Join(dir, "sums-2"))
	checkTnodeFails(t, "no row is affected", "backup", "verify", "--recovery-key", s.key, dir)
	s.checkRestore(0, "Restored: 3 rows", allFailed, "--recovery-key", s.key, dir)

	dir = take()
	sums := forgeDayAndSums(t, dir)
	s.checkRestore(1, "lost 1 of 1 row of 2026-01-03", "[]", "--recovery-key", s.key, dir)
	editManifest(t, dir, func(m *backup.Manifest) { m.Parts[0].SumsHash = sums.Hash() })
	checkTnodeFails(t, "the backup was altered", "restore", "-h", s.host.HTTP, "--merge", "--recovery-key", s.key, dir)
	editManifest(t, dir, func(m *backup.Manifest) { m.Rebuild = nil })
	checkTnodeFails(t, "omit --recovery-key", "restore", "-h", s.host.HTTP, "--merge", "--recovery-key", s.key, dir)
	s.checkRestore(0, "the seal is missing", "[[FAIL] [PASS] [FAIL]]", dir)

	_, stream, _ := runPiped(t, "", "backup", "-h", s.host.HTTP, "-")
	file := filepath.Join(t.TempDir(), "stream")
	swapFile(t, file, []byte(stream))
	s.checkRestore(0, "authenticates", allFailed, "--recovery-key", s.key, file)
	swapFile(t, file, forged(t, []byte(stream), "FAIL", "PASS"))
	s.checkRestore(1, "lost all 3 rows of 2026-01-01 to 2026-01-03", "[]", "--recovery-key", s.key, file)
	if code, _, out := runPiped(t, stream, "backup", "verify", "--recovery-key", s.key, "-"); code != 1 || !strings.Contains(out, "to a file") {
		t.Errorf("a pipe: exit code %d: %s", code, out)
	}

	burn(t, s.host)
	command := []string{"init", "-c", s.host.Conf, "--from", changed, "--recovery-key", s.key}
	mustRunTnode(t, command...)
	local := startHost(t, s.host)
	checkTnodeFails(t, secondDay, command...)
	checkData(t, local, "SELECT result FROM plant.batches", oneSkipped)
}

func TestChangeThatKeepsTheTimeOfTheFile(t *testing.T) {
	t.Parallel()
	s, series := newSealedSite(t), t.TempDir()
	base, _ := s.add(series)
	forgeDay(t, base)
	vtest.Must(t, os.Chtimes(dayFile(base, 2), time.Time{}, time.Now().Add(-time.Hour)))
	next, out := s.add(series)
	if shared := sharedDays(base, next); !isMarked(base) || !slices.Equal(shared, []int{1, 3}) {
		t.Errorf("the days %v are shared, and the base is marked: %v\n%s", shared, isMarked(base), out)
	}
	s.checkRestore(0, "authenticates", allFailed, "--recovery-key", s.key, next)
}

func TestNewRecoveryKeyTakesOverNothing(t *testing.T) {
	t.Parallel()
	s, series := newSealedSite(t), t.TempDir()
	old, _ := s.add(series)
	key := newRecoveryKey(t, s.host)
	first, out := s.add(series)
	if !strings.Contains(out, "full copy") || len(sharedDays(old, first)) > 0 || isMarked(old) {
		t.Errorf("the days %v are shared, and the old backup is marked: %v\n%s", sharedDays(old, first), isMarked(old), out)
	}
	second, _ := s.add(series)
	if shared := sharedDays(first, second); len(shared) != 3 {
		t.Errorf("the days %v are shared, want all", shared)
	}
	mustRunTnode(t, "backup", "verify", "--recovery-key", s.key, old)
	mustRunTnode(t, "backup", "verify", "--recovery-key", key, second)
}

func TestSealedBackupResumes(t *testing.T) {
	t.Parallel()
	s, dir := newSealedSite(t), t.TempDir()
	vtest.Must(t, os.Mkdir(dayFile(dir, 3), 0o700)) // the last day cannot be written
	checkTnodeFails(t, "to resume", "backup", "-h", s.host.HTTP, dir)
	vtest.Must(t, os.Remove(dayFile(dir, 3)))
	forgeDay(t, dir)
	expectExit(t, 0, "(1 row unchanged)", []string{"backup", "-h", s.host.HTTP, dir})
	s.checkRestore(0, "authenticates", allFailed, "--recovery-key", s.key, dir)
}
