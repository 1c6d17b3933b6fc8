package checkfile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// A mirror is a second copy of a small file on which much other data depends, in the same directory.
//
// Invariant: a mirror that passes its checksum has the current content of its file. It is therefore
// removed before the file is replaced, and may be missing or incomplete at any time. UpdateMirror restores it.
// The files of Overwrite have a weaker invariant, and share only ReadMirrored.

// MirrorSuffix turns the name of a file into that of its mirror.
const MirrorSuffix = ".mirror"

// RemoveMirror durably removes the mirror of path, if there is one. If read accepts only the mirror, that
// replaces the file, so that a failed write cannot lose the last copy.
func RemoveMirror[T any](path string, read func(path string) (T, error)) error {
	isIntact := func(path string) bool {
		_, err := read(path)
		return err == nil
	}
	mirror := path + MirrorSuffix
	if !isIntact(path) && isIntact(mirror) {
		return Rename(mirror, path)
	}
	if err := os.Remove(mirror); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// WriteMirrored is Write for a file with a mirror.
func WriteMirrored(path string, magic Magic, content []byte) error {
	if err := RemoveMirror(path, Reader(magic)); err != nil {
		return err
	}
	if err := Write(path, magic, content); err != nil {
		return err
	}
	_ = writeSynced(path+MirrorSuffix, Encode(magic, content)) // the write has succeeded; RepairMirrored tries again
	return nil
}

// ReadMirrored calls read, which must verify the checksum, for path and then if necessary for its mirror.
// If both fail, it returns the first error. That wraps fs.ErrNotExist only if both files are missing.
func ReadMirrored[T any](path string, read func(path string) (T, error)) (T, error) {
	result, err := read(path)
	if err == nil || errors.Is(err, fs.ErrPermission) { // a wrong owner is no damage
		return result, err
	}
	result, mirrorErr := read(path + MirrorSuffix)
	if mirrorErr == nil || errors.Is(err, fs.ErrNotExist) && !errors.Is(mirrorErr, fs.ErrNotExist) {
		return result, mirrorErr
	}
	return result, err
}

// Reader returns a function for ReadMirrored and RemoveMirror that calls Read.
func Reader(magic Magic) func(path string) ([]byte, error) {
	return func(path string) ([]byte, error) { return Read(path, magic) }
}

// UpdateMirror makes the mirror equal to the file at path, if verify accepts the bytes of that file.
// The caller must keep the file from being replaced meanwhile.
func UpdateMirror(path string, verify func(file []byte) error) error {
	file, err := os.ReadFile(path)
	if err != nil {
		return readError(err)
	}
	if err := verify(file); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	if mirror, err := os.ReadFile(path + MirrorSuffix); err == nil && bytes.Equal(mirror, file) {
		return nil
	}
	return writeSynced(path+MirrorSuffix, file)
}

// RepairMirrored updates the mirror of path. If the file itself is missing or corrupt, it calls rewrite, and
// returns that damage, joined with any error of rewrite. Other errors, such as a lack of file descriptors or
// of disk space, prove no damage, and the next call tries again.
func RepairMirrored(path string, magic Magic, rewrite func() error) (damage error) {
	err := UpdateMirror(path, func(file []byte) error {
		_, err := Decode(magic, file)
		return err
	})
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, ErrCorrupt) {
		return nil
	}
	return errors.Join(err, rewrite())
}
