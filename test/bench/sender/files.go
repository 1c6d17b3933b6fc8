package sender

import (
	"errors"
	"io/fs"
	"path/filepath"
)

// RowFiles returns the number and the total size of the row files below dir. The host may be running.
func RowFiles(dir string) (files int, sizeBytes int64, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".rows" {
			return err
		}

		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) { // a compaction has just replaced it
			return nil
		}
		if err != nil {
			return err
		}
		files++
		sizeBytes += info.Size()
		return nil
	})
	return files, sizeBytes, err
}
