package rig

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/test/support/powercut"
)

// disk is the private file system of one machine. It is backed by a file in the rig's directory or
// by memory.
type disk struct {
	image, dir string
	memory     string // mount point of the tmpfs that holds the image; empty if there is none
	direct     bool   // bypass the page cache for the image
	hung       bool
}

// Default disk sizes. A host reserves far less than this for its WAL and stores.
const (
	hostDiskMB       = 2048
	arbitratorDiskMB = 64
)

// makeDisk creates a machine's disk and mounts it at the machine's directory.
func (r *Rig) makeDisk(name string) error {
	d := &disk{image: r.data(name) + ".img", dir: r.data(name)}
	mb := hostDiskMB
	if name == Arbitrator {
		mb = arbitratorDiskMB
	} else if r.diskMB > 0 {
		mb = r.diskMB
	}
	memory := func(at string) error {
		return run(fmt.Sprintf("mount -t tmpfs -o size=%dM,mode=0700 memory %s", mb+1, at))
	}
	var err error
	switch {
	case r.memory:
		d.memory = r.data(name) + ".memory"
		d.image = filepath.Join(d.memory, "img")
		if err = run("mkdir " + d.memory); err == nil {
			err = memory(d.memory)
		}
	default:
		d.direct = r.diskMB > 0
	}
	image := fmt.Sprintf("truncate -s %dM %s", mb, d.image)
	if d.direct {
		image = fmt.Sprintf("dd if=/dev/zero of=%s bs=1M count=%d oflag=direct status=none", d.image, mb)
	}
	format := "mkfs.ext4 -q -F "
	if r.fullBlocks {
		format += "-b 4096 "
	}
	if err == nil {
		err = runAll(image, format+d.image)
	}
	if err == nil {
		err = d.mount()
	}
	if err != nil {
		return fmt.Errorf("make the disk of %s: %w", name, err)
	}
	r.disks[name] = d
	return nil
}

func (d *disk) mount() error {
	if !d.direct {
		return run("mount -o loop " + d.image + " " + d.dir)
	}
	out, err := exec.Command("losetup", "--find", "--show", "--direct-io=on", d.image).Output()
	if err != nil {
		return fmt.Errorf("set up a loop device for %s: %w", d.image, err)
	}
	device := strings.TrimSpace(string(out))
	err = run("mount " + device + " " + d.dir)
	return errors.Join(err, run("losetup -d "+device)) // detaches once it is unmounted
}

func (d *disk) remove() error {
	err := run("umount " + d.dir)
	if d.memory != "" {
		err = errors.Join(err, run("umount --lazy "+d.memory)) // the loop device releases its image in the background
	}
	return err
}

// HangDisk blocks every write and sync on a machine's disk until UnhangDisk is called.
func (r *Rig) HangDisk(name string) error {
	r.disks[name].hung = true
	return run("fsfreeze --freeze " + r.disks[name].dir)
}

// UnhangDisk undoes HangDisk.
func (r *Rig) UnhangDisk(name string) error {
	r.disks[name].hung = false
	return run("fsfreeze --unfreeze " + r.disks[name].dir)
}

// DiskUsed returns the number of bytes in use on a machine's disk.
func (r *Rig) DiskUsed(name string) (int64, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(r.disks[name].dir, &fs); err != nil {
		return 0, fmt.Errorf("measure the disk of %s: %w", name, err)
	}
	return int64(fs.Blocks-fs.Bfree) * int64(fs.Bsize), nil //nolint:unconvert // it has 32 bits on ARM
}

// DiskWritten returns the number of bytes written to a machine's disk, including the journal of
// its file system.
func (r *Rig) DiskWritten(name string) (uint64, error) { return DiskWritten(r.disks[name].dir) }

// SyncDisk writes everything in the page cache of a machine's file system to its disk.
func (r *Rig) SyncDisk(name string) error { return run("sync --file-system " + r.disks[name].dir) }

// fillerName is the name of the file that FillDisk creates.
const fillerName = "filler"

// FillDisk fills a machine's disk until only leave bytes are free. UnfillDisk frees the space.
func (r *Rig) FillDisk(name string, leave int64) error {
	d := r.disks[name]
	f, err := os.OpenFile(filepath.Join(d.dir, fillerName), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("fill the disk of %s: %w", name, err)
	}
	defer f.Close()
	var fs unix.Statfs_t
	if err := unix.Statfs(d.dir, &fs); err != nil {
		return fmt.Errorf("fill the disk of %s: %w", name, err)
	}
	at, err := f.Seek(0, io.SeekEnd) // an earlier call may have left a filler
	if err != nil {
		return fmt.Errorf("fill the disk of %s: %w", name, err)
	}
	// Allocating the last blocks takes several attempts: the file system needs some for the file's
	// metadata, and root may use the reserved ones.
	blockBytes := int64(fs.Bsize) //nolint:unconvert // it has 32 bits on ARM
	step := int64(fs.Bfree)*blockBytes - leave
	for step >= blockBytes {
		switch err := unix.Fallocate(int(f.Fd()), 0, at, step); {
		case err == nil:
			at += step
			if leave > 0 {
				return nil
			}
		case !errors.Is(err, unix.ENOSPC):
			return fmt.Errorf("fill the disk of %s: %w", name, err)
		}
		step /= 2
	}
	return nil
}

// UnfillDisk removes the file that FillDisk created.
func (r *Rig) UnfillDisk(name string) error {
	if err := os.Remove(filepath.Join(r.disks[name].dir, fillerName)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("free the disk of %s: %w", name, err)
	}
	return nil
}

// BreakDisk makes all I/O on a machine's disk fail until RemountDisk is called. Unsynced writes may
// be lost, as selected by how. Together with killing the process, it simulates a power failure.
func (r *Rig) BreakDisk(name string, how powercut.Mode) error {
	return powercut.Cut(r.disks[name].dir, how)
}

// RemountDisk mounts a broken disk again. The machine's process must have exited.
func (r *Rig) RemountDisk(name string) error {
	d := r.disks[name]
	err := run("umount " + d.dir)
	if err == nil {
		err = d.mount()
	}
	if err != nil {
		return fmt.Errorf("remount the disk of %s: %w", name, err)
	}
	return nil
}

// Wipe removes a machine's data directory. Its process must have exited.
func (r *Rig) Wipe(name string) error {
	if err := os.RemoveAll(filepath.Join(r.data(name), dataName)); err != nil {
		return fmt.Errorf("wipe %s: %w", name, err)
	}
	return nil
}
