package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/vnode/store/kv"
)

// No row can be read without the manifest and the record files, so they have mirrors (see package checkfile).
// Open reads a mirror if its file is damaged. The first CheckFiles then has the file rewritten from memory.

// maxMirroredBytes is the size of the largest file with a mirror. Mirrors of a large catalog would double the
// cost of its flushes.
const maxMirroredBytes = 4 << 20

// verifyFile verifies the content of the manifest or of a record file.
func verifyFile(path string, content []byte) error {
	if filepath.Ext(path) == recordsSuffix {
		return kv.Verify(content)
	}
	_, err := decodeManifest(content)
	return err
}

// updateMirror writes the mirror of the manifest or of a record file, unless the file is large.
func updateMirror(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Size() > maxMirroredBytes {
		return err
	}
	return checkfile.UpdateMirror(path, func(content []byte) error { return verifyFile(path, content) })
}

// repairMirror is updateMirror in an open store. It tolerates a full disk.
func (s *Store) repairMirror(path string) error {
	s.manifestToken <- struct{}{}
	defer func() { <-s.manifestToken }()
	if err := updateMirror(path); !IsShortage(err) {
		return err
	}
	return nil
}

// removeWithMirror removes a file and its mirror, as far as they exist.
func removeWithMirror(path string) (failed error) {
	for _, path := range []string{path + checkfile.MirrorSuffix, path} {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			failed = errors.Join(failed, err)
		}
	}
	return failed
}
