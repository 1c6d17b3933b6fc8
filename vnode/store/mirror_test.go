package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// described returns the manifest and the record files.
func (s *recordStore) described() []string {
	return append(s.paths(), filepath.Join(s.cfg.Dir, manifestName))
}

// wantMirrors checks that the directory has exactly the intact files of described, and their mirrors.
func (s *recordStore) wantMirrors() {
	s.t.Helper()
	paths := s.described()
	for _, path := range paths {
		file, err := os.ReadFile(path)
		s.must(errors.Join(err, verifyFile(path, file)))
		if mirror, err := os.ReadFile(path + checkfile.MirrorSuffix); !slices.Equal(mirror, file) {
			s.t.Fatalf("the mirror of %s differs: %v", path, err)
		}
	}
	if mirrors, _ := filepath.Glob(filepath.Join(s.cfg.Dir, "*"+checkfile.MirrorSuffix)); len(mirrors) != len(paths) {
		s.t.Fatalf("got the mirrors %v of %v", mirrors, paths)
	}
}

func TestOpenSurvivesLossOfOneCopy(t *testing.T) {
	s := newRecordStore(t)
	for _, damage := range []func(string) error{os.Remove, func(path string) error { return os.Truncate(path, 20) }} {
		for _, suffix := range []string{"", checkfile.MirrorSuffix} {
			s.remove(int(s.pending.index))
			s.must(s.commitAndFlush())
			s.wantMirrors()
			for _, path := range s.described() {
				s.must(damage(path + suffix))
			}
			s.open(s.cfg.Dir)
			s.must(s.CheckFiles())
			s.must(s.Flush(t.Context()))
			s.wantMirrors()
		}
	}
}

func TestScrubRestoresMirrors(t *testing.T) {
	s := newRecordStore(t)
	for _, path := range s.described() {
		s.must(os.Truncate(path+checkfile.MirrorSuffix, 20))
	}
	s.must(s.Scrub(0, func(uint64, int) error { return nil }))
	s.wantMirrors()
}

func TestOrphanedMirrorIsRemoved(t *testing.T) {
	s := newRecordStore(t)
	s.must(os.WriteFile(numberedPath(s.cfg.Dir, 99, recordsSuffix)+checkfile.MirrorSuffix, nil, 0o600))
	s.open(s.cfg.Dir)
	s.wantMirrors()
}

func TestLargeFileHasNoMirror(t *testing.T) {
	path := filepath.Join(t.TempDir(), manifestName)
	for size, want := range map[int]error{maxMirroredBytes: ErrDamaged, maxMirroredBytes + 1: nil} {
		if err := os.WriteFile(path, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := updateMirror(path); !errors.Is(err, want) {
			t.Errorf("%d bytes: got %v, want %v", size, err, want)
		}
		if _, err := os.Stat(path + checkfile.MirrorSuffix); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%d bytes: got %v, want no mirror", size, err)
		}
	}
}
