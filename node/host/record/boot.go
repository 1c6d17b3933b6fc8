package record

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// This file recognizes a boot of the machine. The file "boot" has the kernel's ID of the last boot that a
// process has settled. Any other content counts as a new boot, so the file needs no checksum, and only its
// existence must survive a power cut.

const bootFileName = "boot"

// IsNewBoot reports whether the machine has booted since the last SettleBoot in dataDir. It does not matter how
// earlier processes have ended. Call it before WatchCrashes. The result is valid even after an error.
// On a system without boot IDs, it is false.
func IsNewBoot(dataDir string) (bool, error) {
	current, err := readBootID()
	if err != nil {
		return false, err
	}

	settled, err := os.ReadFile(filepath.Join(dataDir, bootFileName))
	if !errors.Is(err, fs.ErrNotExist) {
		return string(settled) != current, err
	}

	// The directory is new, or older than the boot file. Only a crash file can then reveal a boot. It has
	// another boot ID, or a mark before the ID if the process had yet to finish its wait after a power cut.
	crash, err := os.ReadFile(filepath.Join(dataDir, crashFileName))
	isNew := !errors.Is(err, fs.ErrNotExist) && !strings.HasPrefix(string(crash), current+" ")
	content := current
	if isNew {
		content = "unknown"
	}
	return isNew, errors.Join(writeBootFile(dataDir, content), checkfile.SyncDir(dataDir))
}

// SettleBoot makes IsNewBoot return false until the machine boots again.
func SettleBoot(dataDir string) error {
	current, err := readBootID()
	if err != nil {
		return err
	}
	return writeBootFile(dataDir, current)
}

// writeBootFile overwrites the file in place, which also works on a full disk.
func writeBootFile(dataDir, content string) error {
	f, err := os.OpenFile(filepath.Join(dataDir, bootFileName), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	return errors.Join(err, f.Truncate(int64(len(content))), f.Close())
}

func readBootID() (string, error) {
	content, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(content)), err
}
