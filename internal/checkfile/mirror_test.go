package checkfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

var mirrorMagic = Magic([]byte("TESTMIR1"))

func mirrored(t *testing.T, contents ...string) (path string) {
	path = filepath.Join(t.TempDir(), "file")
	for _, content := range contents {
		if err := WriteMirrored(path, mirrorMagic, []byte(content)); err != nil {
			t.Fatal(err)
		}
	}
	return path
}

func TestReadMirrored(t *testing.T) {
	keep := func(string) error { return nil }
	cut := func(path string) error { return os.Truncate(path, 17) }
	for name, c := range map[string]struct {
		file, mirror func(string) error
		want         error
	}{
		"file missing":                 {os.Remove, keep, nil},
		"file damaged":                 {cut, keep, nil},
		"mirror missing":               {keep, os.Remove, nil},
		"mirror damaged":               {keep, cut, nil},
		"both missing":                 {os.Remove, os.Remove, fs.ErrNotExist},
		"file missing, mirror damaged": {os.Remove, cut, ErrCorrupt},
		"file damaged, mirror missing": {cut, os.Remove, ErrCorrupt},
	} {
		path := mirrored(t, "old", "new")
		if err := errors.Join(c.file(path), c.mirror(path+MirrorSuffix)); err != nil {
			t.Fatal(err)
		}
		got, err := ReadMirrored(path, Reader(mirrorMagic))
		if !errors.Is(err, c.want) || err == nil && string(got) != "new" {
			t.Errorf("%s: got %q, %v, want %v", name, got, err, c.want)
		}
	}
}

// A write that stops halfway, as in a crash, leaves the old content in the file and no mirror.
func TestFailedWriteMirrored(t *testing.T) {
	for _, damaged := range []string{"", MirrorSuffix} {
		path := mirrored(t, "old")
		if err := errors.Join(os.Truncate(path+damaged, 17), os.Mkdir(path+".new", 0o700)); err != nil {
			t.Fatal(err)
		}
		if WriteMirrored(path, mirrorMagic, []byte("new")) == nil {
			t.Fatal("the write has succeeded")
		}
		if got, err := Read(path, mirrorMagic); string(got) != "old" {
			t.Errorf("got %q, %v", got, err)
		}
		if _, err := os.Stat(path + MirrorSuffix); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("got %v, want no mirror", err)
		}
	}
}

func TestRepairMirrored(t *testing.T) {
	path := mirrored(t, "old")
	if err := Write(path, mirrorMagic, []byte("new")); err != nil { // without the mirror
		t.Fatal(err)
	}
	rewrites := 0
	rewrite := func() error { rewrites++; return nil }
	if err := RepairMirrored(path, mirrorMagic, rewrite); err != nil || rewrites != 0 {
		t.Fatalf("intact file: %v, %d rewrites", err, rewrites)
	}
	if err := os.Truncate(path, 17); err != nil {
		t.Fatal(err)
	}
	if err := RepairMirrored(path, mirrorMagic, rewrite); !errors.Is(err, ErrCorrupt) || rewrites != 1 {
		t.Errorf("damaged file: %v, %d rewrites", err, rewrites)
	}
	if got, err := Read(path+MirrorSuffix, mirrorMagic); string(got) != "new" {
		t.Errorf("the mirror has %q, %v", got, err)
	}
}

// A bad sector is damage, like wrong bytes. Reading the start of /proc/self/mem fails with EIO.
func TestUnreadableFileIsRepaired(t *testing.T) {
	path := mirrored(t, "old")
	if err := errors.Join(os.Remove(path), os.Symlink("/proc/self/mem", path)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.ReadFile(path); !IsUnreadable(err) {
		t.Skip("this system has no file that fails with EIO: ", err)
	}
	if _, err := Read(path, mirrorMagic); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}

	damage := RepairMirrored(path, mirrorMagic, func() error { return WriteMirrored(path, mirrorMagic, []byte("new")) })
	if got, err := Read(path, mirrorMagic); damage == nil || string(got) != "new" {
		t.Errorf("the damage is %v, and then the file has %q, %v", damage, got, err)
	}
}
