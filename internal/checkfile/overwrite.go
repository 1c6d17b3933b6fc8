package checkfile

import (
	"cmp"
	"fmt"
	"io"
	"os"
)

// This file stores small files that change every few seconds. Replacing a file costs two commits of the file
// system's journal, about 60 KiB on ext4, which would be most of what a small site writes to its flash storage.
//
// A power cut can garble the whole page that is being overwritten. The content is therefore in two files, the file
// and its mirror, and only one of them is written at a time. Both have the format of Write.
//
// Invariant: at least one of the two is intact on the disk, and has the content of the last Overwrite that has
// succeeded, or a later one. Unlike the mirror of WriteMirrored, this one may be older than its file.

// Overwrite durably stores content at path and in its mirror, without renaming. After a power cut,
// ReadMirrored returns either the old or the new content.
func Overwrite(path string, magic Magic, content []byte) error {
	if len(content) > MaxBytes {
		return fmt.Errorf("write %s: %d bytes exceed the limit of %d", path, len(content), MaxBytes)
	}

	// The only intact copy must not be overwritten, and an unreadable sector cannot be overwritten in part.
	copies := []string{path, path + MirrorSuffix}
	write := func(path string, b []byte) error { return overwrite(path, b, true) }
	for _, name := range copies {
		if _, err := Read(name, magic); err != nil {
			write = Replace
		}
	}

	image := Encode(magic, content)
	for _, name := range copies {
		if err := write(name, image); err != nil {
			return err
		}
	}
	return nil
}

// OverwriteUnsynced stores content so that it survives the process. It costs a disk write only at the kernel's
// writeback. After a power cut, ReadMirrored may return any content since that of the last Overwrite.
func OverwriteUnsynced(path string, magic Magic, content []byte) error {
	return overwrite(path, Encode(magic, content), false)
}

// overwrite writes b in place. os.WriteFile first empties the file, which makes ext4 and XFS flush it at the close.
func overwrite(path string, b []byte, sync bool) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}

	var size int64
	if _, err = f.Write(b); err == nil {
		size, err = f.Seek(0, io.SeekEnd)
	}
	if err == nil && size > int64(len(b)) {
		err = f.Truncate(int64(len(b)))
	}
	if err == nil && sync {
		err = SyncData(f)
	}
	return cmp.Or(err, f.Close())
}
