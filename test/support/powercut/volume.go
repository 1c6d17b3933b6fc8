// Package powercut provides a real file system, ext4 on a loop device, whose power can be cut
// under a running process. A Volume is honest, and a Disk can also lose synced writes.
//
// It needs root. It checks nothing itself: packages whose files must survive a power cut use it in
// their own tests.
package powercut

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"unsafe"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

// Mode selects what reaches the disk before the power is cut.
type Mode uint32

// The modes are named after the kernel's flags.
const (
	Default    Mode = 0 // everything, as after a clean shutdown
	LogFlush   Mode = 1 // the journal: lengths and names may be newer than data, which then reads as zeros
	NoLogFlush Mode = 2 // only what was synced
)

// All lists every Mode.
var All = []Mode{Default, LogFlush, NoLogFlush}

func (h Mode) String() string { return [...]string{"default", "log flush", "no log flush"}[h] }

// Volume is one mounted file system. It belongs to one test.
type Volume struct {
	t          testing.TB
	image, dir string
	copies     int
	mounted    bool
}

// NewVolume creates a file system of the given size, which is removed when the test ends. It skips
// the test if the process is not root or there are no loop devices.
func NewVolume(t testing.TB, megabytes int) *Volume {
	t.Helper()
	image := newImage(t, megabytes)
	v := &Volume{t: t, image: image, dir: filepath.Join(filepath.Dir(image), "mount")}
	if err := os.Mkdir(v.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	v.mount()
	t.Cleanup(func() {
		if v.mounted {
			run(t, "umount", v.dir)
		}
	})
	return v
}

// newImage returns the path of a file with an empty file system, in a directory of its own. It skips
// the test if that file cannot be mounted.
func newImage(t testing.TB, megabytes int) string {
	t.Helper()
	if os.Geteuid() != 0 {
		prereq.Missing(t, "a power cut needs root: it mounts a file system on a loop device")
	}
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		prereq.Missing(t, "a power cut needs loop devices:", err)
	}

	image := filepath.Join(t.TempDir(), "image")
	run(t, "truncate", "-s", fmt.Sprintf("%dM", megabytes), image)
	run(t, "mkfs.ext4", "-q", image)
	return image
}

// Dir is where the file system is mounted.
func (v *Volume) Dir() string { return v.dir }

// Cut cuts the power: from now on every operation fails.
func (v *Volume) Cut(mode Mode) {
	v.t.Helper()
	if err := Cut(v.dir, mode); err != nil {
		v.t.Fatal(err)
	}
}

// Cut cuts the power of the file system that contains dir. It is for a process that must cut the
// power itself at an exact moment.
func Cut(dir string, mode Mode) error {
	const ext4Shutdown = 0x8004587d // EXT4_IOC_SHUTDOWN
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	flags := uint32(mode)
	if _, _, errno := syscall.Syscall(syscall.SYS_IOCTL, f.Fd(), ext4Shutdown, uintptr(unsafe.Pointer(&flags))); errno != 0 {
		return fmt.Errorf("cut the power: %w", errno)
	}
	return nil
}

// Restore restores power by remounting the volume. No file on it may be open.
func (v *Volume) Restore() {
	v.t.Helper()
	run(v.t, "umount", v.dir)
	v.mounted = false
	v.replaceImage()
	v.mount()
}

// replaceImage switches to a copy of the disk image if the old file system is still mounted. That
// happens when a process, such as a container, has created a mount namespace in the meantime.
// Mounting the same image again would return that file system, which is still shut down.
func (v *Volume) replaceImage() {
	v.t.Helper()
	out, err := exec.Command("losetup", "--associated", v.image).CombinedOutput()
	if err != nil {
		v.t.Fatalf("losetup: %v\n%s", err, out)
	}
	if len(out) == 0 {
		return
	}
	v.copies++
	next := fmt.Sprintf("%s.%d", v.image, v.copies)
	run(v.t, "cp", "--sparse=always", v.image, next)
	v.image = next
}

func (v *Volume) mount() {
	v.t.Helper()
	run(v.t, "mount", "-o", "loop", v.image, v.dir)
	v.mounted = true
}

func run(t testing.TB, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %v: %v\n%s", name, args, err, out)
	}
}
