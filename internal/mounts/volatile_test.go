package mounts

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

func TestStorageKinds(t *testing.T) {
	const ext4Magic = 0xef53
	for f, want := range map[fileSystem]Storage{
		{magic: ext4Magic, device: "mmcblk0p2"}:    Durable,
		{magic: ext4Magic, device: "zram1"}:        Memory,
		{magic: ext4Magic, device: "ram0"}:         Memory,
		{magic: tmpfsMagic}:                        Memory,
		{magic: ramfsMagic}:                        Memory,
		{magic: overlayMagic}:                      Overlay,
		{magic: overlayMagic, containerRoot: true}: ContainerLayer,
		{magic: ext4Magic, containerRoot: true}:    Durable, // a virtual machine made from an image
	} {
		if got := f.storage(); got != want {
			t.Errorf("%+v is %v, want %v", f, got, want)
		}
	}
}

func TestStorageOfTmpfs(t *testing.T) {
	memory, dir := prereq.MemoryDir(t), t.TempDir()
	link := filepath.Join(dir, "wal")
	if err := os.Symlink(memory, link); err != nil {
		t.Fatal(err)
	}
	for allow, want := range map[string]Storage{"": Memory, "0": Memory, "1": Durable} {
		t.Setenv(AllowVolatileEnv, allow)
		for _, path := range []string{memory, link, link + "/not/yet", dir} {
			if got := StorageOf(path); got != want {
				t.Errorf("with %q, %s is %v, want %v", allow, path, got, want)
			}
		}
	}
}

func TestCheckVolume(t *testing.T) {
	memory := prereq.MemoryDir(t)
	for _, c := range []struct {
		require, allow, dir string
		refused             bool
	}{
		{"", "", memory, false},
		{"1", "", memory, true},
		{"1", "", "/no/such/volume", true},
		{"1", "1", memory, false},
	} {
		t.Setenv(RequireVolumeEnv, c.require)
		t.Setenv(AllowVolatileEnv, c.allow)
		if err := CheckVolume(c.dir); (err != nil) != c.refused {
			t.Errorf("%+v: got error %v", c, err)
		}
	}
}

func TestOnRootMount(t *testing.T) {
	const mountinfo = `22 1 0:40 /@docker/btrfs/subvolumes/1f / rw - btrfs /dev/md2 rw
23 22 0:40 /@docker/volumes/votes/_data /var/lib/votes rw - btrfs /dev/md2 rw
`
	for dir, want := range map[string]bool{"/": true, "/var/lib": true, "/var/lib/votes2": true, "/var/lib/votes": false, "/var/lib/votes/a": false} {
		if got := onRootMount(dir, mountinfo); got != want {
			t.Errorf("%s: got %v, want %v", dir, got, want)
		}
	}
}
