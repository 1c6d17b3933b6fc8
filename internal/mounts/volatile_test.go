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
