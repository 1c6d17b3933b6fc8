package mounts

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// AllowVolatileEnv names the environment variable that turns the detection off if it is 1. The
// demo and the tests set it, because they use tmpfs on purpose.
const AllowVolatileEnv = "ALLOW_VOLATILE_STORAGE"

// RequireVolumeEnv names the environment variable that turns CheckVolume on if it is 1. The
// container images set it.
const RequireVolumeEnv = "REQUIRE_VOLUME"

// VolatileAction is the remedy for any Storage but Durable.
const VolatileAction = "move the data directory to a disk or a volume; see tnode help reference/alarms#volatile_storage"

// Storage classifies a directory by whether it keeps synced writes.
type Storage uint8

// The kinds of storage, from best to worst. The numbers are part of the wire format.
const (
	Durable        Storage = 0 // not known to be volatile
	Overlay        Storage = 1 // an overlay, whose upper layer may or may not be in memory
	ContainerLayer Storage = 2 // the root file system of a container
	Memory         Storage = 3 // tmpfs, ramfs or a RAM disk
)

// String completes a sentence such as "the directory is ...".
func (s Storage) String() string {
	switch s {
	case Durable:
		return "on a disk"
	case Overlay:
		return "on an overlay file system, which may be volatile"
	case ContainerLayer:
		return "in the container's own layer, which is volatile: replacing the container erases it"
	case Memory:
		return "in memory (tmpfs or a RAM disk), which is volatile: a reboot or a power cut erases it"
	}
	return "on volatile storage" // reported by a later version
}

// WarnIfVolatile is like StorageOf, and also logs a warning unless the result is Durable.
func WarnIfVolatile(dir string, log *slog.Logger) Storage {
	s := StorageOf(dir)
	if s != Durable {
		log.Warn("data directory on volatile storage", "dir", dir, "storage", s.String(), "action", VolatileAction)
	}
	return s
}

// CheckVolume returns an error if the environment requires a volume, and dir is in memory or on the
// root file system. It needs the mount table, because a container's own layer is not always an
// overlay: on a NAS it is often btrfs or ZFS.
func CheckVolume(dir string) error {
	if os.Getenv(RequireVolumeEnv) != "1" || os.Getenv(AllowVolatileEnv) == "1" {
		return nil
	}
	const action = "mount a disk or a volume there, or set " + AllowVolatileEnv + "=1 if the data is disposable"
	if s := StorageOf(dir); s > Overlay {
		return fmt.Errorf("directory %s is %v: %s", dir, s, action)
	}
	mountinfo, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return fmt.Errorf("check that directory %s is on a volume: %w: mount /proc", dir, err)
	}
	path, err := filepath.Abs(dir)
	if err != nil {
		return fmt.Errorf("check that directory %s is on a volume: %w", dir, err)
	}
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	if onRootMount(path, string(mountinfo)) {
		return fmt.Errorf("directory %s is not on a volume, which %s requires: %s", dir, RequireVolumeEnv, action)
	}
	return nil
}

// onRootMount reports whether the only mount point at or above the absolute path is the root.
func onRootMount(path, mountinfo string) bool {
	mounted := mountPoints(mountinfo)
	for ; path != "/"; path = filepath.Dir(path) {
		if mounted[path] {
			return false
		}
	}
	return true
}

// StorageOf returns the worst storage among dir and its entries, which may be links or mount points.
// If dir does not exist, it judges the place where dir would be created.
func StorageOf(dir string) Storage {
	if os.Getenv(AllowVolatileEnv) == "1" {
		return Durable
	}
	worst := inspect(dir).storage()
	entries, _ := os.ReadDir(dir) // the code that opens the directory reports any error
	for _, e := range entries {
		if !e.Type().IsRegular() {
			worst = max(worst, inspect(filepath.Join(dir, e.Name())).storage())
		}
	}
	return worst
}

// File system types, from statfs(2). An initramfs and devtmpfs report one of the first two.
const (
	tmpfsMagic   = 0x01021994
	ramfsMagic   = 0x858458f6
	overlayMagic = 0x794c7630
)

// fileSystem holds the facts from which a Storage follows.
type fileSystem struct {
	magic         uint32
	device        string // the name of its block device, if any
	containerRoot bool
}

func (f fileSystem) storage() Storage {
	switch {
	case f.magic == tmpfsMagic, f.magic == ramfsMagic:
		return Memory
	case strings.HasPrefix(f.device, "zram"), strings.HasPrefix(f.device, "ram"):
		return Memory
	case f.magic == overlayMagic && f.containerRoot:
		return ContainerLayer
	case f.magic == overlayMagic:
		return Overlay
	}
	return Durable
}

// inspect describes the file system of path, or of its nearest accessible parent.
func inspect(path string) (f fileSystem) {
	var stat, root unix.Stat_t
	var statfs unix.Statfs_t
	for unix.Stat(path, &stat) != nil || unix.Statfs(path, &statfs) != nil {
		if path == filepath.Dir(path) {
			return f
		}
		path = filepath.Dir(path)
	}
	f.magic = uint32(statfs.Type)
	dev := uint64(stat.Dev) //nolint:unconvert // it has 32 bits on MIPS
	if device, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(dev), unix.Minor(dev))); err == nil {
		f.device = filepath.Base(device)
	}
	onRoot := unix.Stat("/", &root) == nil && root.Dev == stat.Dev
	f.containerRoot = onRoot && inContainer()
	return f
}

// inContainer reports whether Docker, Podman or Kubernetes has started this process.
func inContainer() bool {
	for _, marker := range []string{"/.dockerenv", "/run/.containerenv"} {
		if _, err := os.Stat(marker); err == nil {
			return true
		}
	}
	return os.Getenv("KUBERNETES_SERVICE_HOST") != ""
}
