package backups

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/node/data/schedule"
)

// at returns the location of an absolute path, in a target that contains all files.
func at(t *testing.T, path string) location {
	root, err := openTarget("/")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(root.close)
	return root.join(path[1:])
}

// saveWithBase takes a backup that shares files with base, which may be empty.
func saveWithBase(t *testing.T, tool *Tool, databases []string, dir, base string) error {
	shards, err := tool.fetchPlan(t.Context(), databases)
	if err != nil {
		return err
	}
	to := at(t, dir)
	var bases []location
	if base != "" {
		bases = append(bases, location{to.target, base[1:]})
	}
	return tool.save(t.Context(), shards, to, bases)
}

// A share is the target of a schedule, with one backup.
type share struct {
	*testing.T
	host *fakeHost
	job  schedule.Job
}

func newShare(t *testing.T) *share {
	s := &share{t, newFakeHost(t), schedule.Job{Schedule: schedule.Schedule{Dir: t.TempDir(), Keep: 5, LocalDisk: true}}}
	s.host.days.Store(new(smallDays(2)))
	s.must(s.run())
	return s
}

func (s *share) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *share) run() error { return s.host.tool(s.T).RunJob(s.Context(), s.job, 7, 1) }

func (s *share) backups() []string {
	paths, _ := filepath.Glob(filepath.Join(s.job.Dir, "*", "0*"))
	return paths
}

// Each file and directory of a share is replaced by a link to a copy outside it. Nothing there may be used.
func TestLinksDoNotLeaveTheShare(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"vgroup-1.1970-01-01", "vgroup-1", manifestName, ".", "..", "../" + nextName, "../" + removedName} {
		s, outside := newShare(t), filepath.Join(t.TempDir(), "outside")
		first := s.backups()[0]
		if name == "." {
			s.must(s.run()) // so that the next backup does not get the name of the link
		}
		link := filepath.Join(first, name)
		if errors.Is(os.Rename(link, outside), fs.ErrNotExist) {
			s.must(os.Mkdir(outside, 0o700))
		}
		s.must(os.Symlink(outside, link))
		list := func() (files []byte) {
			s.must(filepath.WalkDir(outside, func(path string, _ fs.DirEntry, err error) error {
				files = append(files, path...)
				return err
			}))
			return files
		}
		before := list()
		if isFile := filepath.Dir(link) == first; isFile && s.host.tool(t).Verify(first) == nil {
			t.Errorf("%s: the link was followed", name)
		}
		s.job.Keep = 1
		err := s.run()
		if err == nil {
			err = s.host.tool(t).Verify(s.job.Dir)
		}
		if refused := name == ".." || name == "../"+nextName; refused != (err != nil) {
			t.Errorf("%s: got %v", name, err)
		}
		if !bytes.Equal(before, list()) {
			t.Errorf("%s: the files outside the share have changed", name)
		}
	}
}

func TestOnlyRegularFilesAreRead(t *testing.T) {
	t.Parallel()
	s := newShare(t)
	for _, name := range []string{"vgroup-1.1970-01-01", manifestName} {
		path := filepath.Join(s.backups()[0], name)
		s.must(errors.Join(os.Remove(path), syscall.Mkfifo(path, 0o600)))
	}
	if s.host.tool(t).Verify(s.job.Dir) == nil {
		t.Error("a FIFO was accepted")
	}
	s.must(s.run())
	s.must(s.host.tool(t).Verify(s.job.Dir))
}
