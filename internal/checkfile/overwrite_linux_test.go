package checkfile_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/test/support/powercut"
)

const pageBytes = 4096

var (
	magic    = checkfile.Magic([]byte("TESTOVR1"))
	suffixes = []string{"", checkfile.MirrorSuffix}
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	content, err := checkfile.ReadMirrored(path, checkfile.Reader(magic))
	must(t, err)
	return string(content)
}

func garble(t *testing.T, path string) {
	t.Helper()
	must(t, os.WriteFile(path, bytes.Repeat([]byte{0xa5}, pageBytes), 0o600))
}

// No size of the content makes Overwrite replace a file, and each of the two files can be read alone.
func TestOverwriteKeepsTheFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	must(t, checkfile.Overwrite(path, magic, nil))
	linkFiles(t, path)

	for _, size := range []int{10, 600, 3 * pageBytes, 11, 0} {
		want := bytes.Repeat([]byte("x"), size)
		must(t, checkfile.Overwrite(path, magic, want))
		for _, suffix := range suffixes {
			if got, err := checkfile.Read(path+suffix+".link", magic); err != nil || !bytes.Equal(got, want) {
				t.Errorf("the first inode of file%s has %d bytes and the error %v, want %d bytes", suffix, len(got), err, size)
			}
		}
	}
}

func TestOverwriteRepairsAGarbledPage(t *testing.T) {
	for _, garbled := range suffixes {
		path := filepath.Join(t.TempDir(), "file")
		must(t, checkfile.Overwrite(path, magic, []byte("old")))
		garble(t, path+garbled)
		if got := read(t, path); got != "old" {
			t.Errorf("file%s is garbled: got %q", garbled, got)
		}

		must(t, checkfile.Overwrite(path, magic, []byte("new")))
		if got, err := checkfile.Read(path+garbled, magic); string(got) != "new" {
			t.Errorf("file%s after the next write: %q, %v", garbled, got, err)
		}
	}
}

// The power fails before each system call of Overwrite, on a disk that garbles every page that is not synced yet.
// Those are the pages that differ between a cut that keeps everything, and one that keeps only what was synced.
func TestPowerCutDuringOverwrite(t *testing.T) {
	powercut.Trace()
	volume := powercut.NewVolume(t, 16)
	path := filepath.Join(volume.Dir(), "file")
	before, longer := "old content", strings.Repeat("new", pageBytes)

	garbled := 0
	for name, c := range map[string]struct {
		prepare func()
		after   string
	}{
		"same length":    {func() {}, "new content"},
		"longer":         {func() {}, longer},
		"shorter":        {func() {}, "new"},
		"no mirror yet":  {func() { must(t, os.Remove(path+checkfile.MirrorSuffix)) }, "new content"},
		"garbled mirror": {func() { garble(t, path+checkfile.MirrorSuffix) }, "new content"},
		"garbled file":   {func() { garble(t, path) }, "new content"},
	} {
		cutAt := func(n int, how powercut.Mode) (step string, files []file) {
			must(t, checkfile.Overwrite(path, magic, []byte(before)))
			c.prepare()
			linkFiles(t, path)
			volume.Sync()
			var err error
			step = volume.AtStep(n, powercut.Strike{How: how}, func() { err = checkfile.Overwrite(path, magic, []byte(c.after)) })
			volume.Restore()

			if got := read(t, path); got != c.after && (got != before || err == nil) {
				t.Fatalf("%s, %s before step %d (%s): Overwrite returned %v, and the content is %.20q", name, how, n, step, err, got)
			}
			return step, readFiles(t, path)
		}

		for n, step := 0, "first"; step != ""; n++ {
			_, everything := cutAt(n, powercut.Default)
			cutAt(n, powercut.LogFlush)
			var synced []file
			step, synced = cutAt(n, powercut.NoLogFlush)

			for i, suffix := range suffixes {
				if everything[i].isInPlace && everything[i].content != synced[i].content {
					garble(t, path+suffix)
					garbled++
				}
			}
			if got := read(t, path); got != before && got != c.after {
				t.Fatalf("%s, garbled before step %d (%s): the content is %.20q", name, n, step, got)
			}
		}
	}
	if garbled == 0 {
		t.Error("no cut has interrupted a write")
	}
}

// A file is one of the two copies after a power cut.
type file struct {
	content   string
	isInPlace bool // it still has the inode from before Overwrite
}

// linkFiles gives the copies that exist a second name, by which readFiles recognizes their inodes.
func linkFiles(t *testing.T, path string) {
	for _, suffix := range suffixes {
		must(t, os.RemoveAll(path+suffix+".link"))
		if err := os.Link(path+suffix, path+suffix+".link"); !errors.Is(err, fs.ErrNotExist) {
			must(t, err)
		}
	}
}

func readFiles(t *testing.T, path string) []file {
	files := make([]file, len(suffixes))
	for i, suffix := range suffixes {
		content, err := os.ReadFile(path + suffix)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		must(t, err)
		now, err := os.Stat(path + suffix)
		must(t, err)
		linked, err := os.Stat(path + suffix + ".link")
		files[i] = file{string(content), err == nil && os.SameFile(now, linked)}
	}
	return files
}
