package backups

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/tarbitrator/tarbitrator/backup"
)

// open opens a backup: a directory, the newest of a series, a file that was a stream, or "-",
// which is standard input.
//
// Of a directory only the databases that are wanted are read, and their parts are known
// in advance; of the others parts is nil.
func (t *Tool) open(from string, wanted func(database string) bool) (in io.ReadCloser, parts []backup.Part, err error) {
	if from == "-" {
		return os.Stdin, nil, nil
	}
	info, err := os.Stat(from)
	if err != nil {
		return nil, nil, fmt.Errorf("open backup: %w", err)
	}
	if !info.IsDir() {
		in, err = os.Open(from)
		return in, nil, err
	}
	all, err := series(from)
	if err != nil {
		return nil, nil, err
	}
	if len(all) > 0 {
		from = all[len(all)-1]
		t.say("The newest backup there is %s.", from)
	}
	whole, err := readWhole(from)
	if err != nil {
		return nil, nil, err
	}
	whole.Parts = slices.DeleteFunc(whole.Parts, func(p backup.Part) bool { return !wanted(p.Shard.Database) })
	end, err := whole.Append(nil)
	if err != nil {
		return nil, nil, err
	}
	files := &files{end: bytes.NewReader(end)}
	for _, p := range whole.Parts {
		group, err := readFile(filepath.Join(from, partName(p.Shard.Group)))
		if err != nil {
			return nil, nil, fmt.Errorf("database %s: %w", p.Shard.Database, err)
		}
		for _, name := range fileNames(group) {
			files.names = append(files.names, filepath.Join(from, name))
		}
	}
	return files, whole.Parts, nil
}

// readWhole reads the end of the backup in a directory.
func readWhole(dir string) (backup.Whole, error) {
	b, err := os.ReadFile(filepath.Join(dir, wholeName))
	if errors.Is(err, fs.ErrNotExist) {
		return backup.Whole{}, fmt.Errorf("%w: %s lacks the file %q. If tnode backup was interrupted there, run it again: it goes on", backup.ErrNotWhole, dir, wholeName)
	}
	if err != nil {
		return backup.Whole{}, fmt.Errorf("open backup: %w", err)
	}
	whole, err := backup.DecodeWhole(b)
	if err != nil {
		return whole, fmt.Errorf("%s: %w", filepath.Join(dir, wholeName), err)
	}
	return whole, nil
}

// walk calls do for each frame of a backup, which must be whole.
func walk(r *backup.Reader, do func(backup.Frame) error) error {
	for whole := false; ; {
		f, err := r.Next()
		switch {
		case errors.Is(err, io.EOF) && whole:
			return nil
		case errors.Is(err, io.EOF):
			return fmt.Errorf("%w: its end is missing", backup.ErrNotWhole)
		case err != nil:
			return err
		}
		if err := do(f); err != nil {
			return err
		}
		whole = f.Kind == backup.KindWhole
	}
}

// files reads one file after the other.
type files struct {
	names []string // that are not opened yet
	at    *os.File
	end   io.Reader // follows the last
}

// Read implements io.Reader.
func (f *files) Read(b []byte) (int, error) {
	for {
		if f.at != nil {
			if n, err := f.at.Read(b); n > 0 || !errors.Is(err, io.EOF) {
				return n, err
			}
			_ = f.Close() // it was only read
		}
		if len(f.names) == 0 {
			return f.end.Read(b)
		}
		var err error
		if f.at, err = os.Open(f.names[0]); err != nil {
			return 0, err
		}
		f.names = f.names[1:]
	}
}

// Close implements io.Closer.
func (f *files) Close() error {
	at := f.at
	f.at = nil
	if at == nil {
		return nil
	}
	return at.Close()
}
