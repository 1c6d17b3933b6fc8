package powercut

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Sync makes everything on the volume durable.
func (v *Volume) Sync() {
	v.t.Helper()
	dir, err := os.Open(v.dir)
	if err == nil {
		err = errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close())
	}
	if err != nil {
		v.t.Fatal(err)
	}
}

const fillerName = "filler"

// Fill allocates all free space of the volume until Free is called.
func (v *Volume) Fill() {
	v.t.Helper()
	if err := fill(v.dir); err != nil {
		v.t.Fatal(err)
	}
}

func fill(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, fillerName), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	for at, size := int64(0), int64(4<<20); size >= 1024; {
		switch err := unix.Fallocate(int(f.Fd()), 0, at, size); {
		case err == nil:
			at += size
		case errors.Is(err, unix.ENOSPC):
			size /= 64
		case !errors.Is(err, unix.EINTR):
			return err
		}
	}
	return nil
}

// Free releases the space that Fill allocated.
func (v *Volume) Free() {
	v.t.Helper()
	if err := os.Remove(filepath.Join(v.dir, fillerName)); err != nil {
		v.t.Fatal(err)
	}
	v.Sync() // blocks are free only after the journal commits
}

// Corrupt finds content in the disk image and inverts its first byte, bypassing the volume's page
// cache.
func (v *Volume) Corrupt(content []byte) {
	v.t.Helper()
	image, err := os.ReadFile(v.image)
	at := bytes.Index(image, content)
	if err != nil || at < 0 {
		v.t.Fatalf("content not found on the disk: %v", err)
	}
	f, err := os.OpenFile(v.image, os.O_WRONLY, 0)
	if err != nil {
		v.t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte{^content[0]}, int64(at)); err != nil {
		v.t.Fatal(err)
	}
}
