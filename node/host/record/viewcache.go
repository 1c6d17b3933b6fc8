package record

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file caches the newest cluster metadata (the View) on disk, so that a restarted host knows
// its peers before it has reached any of them. A host that loses the file fetches a View from
// another member.

// LoadView reads the cached View. It returns an empty View if the file is missing, and an empty
// View with an error if it is unreadable. The file is only a cache.
func LoadView(dir string) (*meta.View, error) {
	b, err := checkfile.Read(filepath.Join(dir, viewName), viewMagic)
	if errors.Is(err, fs.ErrNotExist) {
		return &meta.View{}, nil
	}
	if err == nil {
		var v *meta.View
		if v, err = meta.DecodeView(b); err == nil {
			return v, nil
		}
	}
	return &meta.View{}, fmt.Errorf("read the cached view: %w", err)
}

// SaveView atomically replaces the cached View in the data directory dir. Calls must not overlap.
func SaveView(dir string, v *meta.View) error {
	b, err := meta.EncodeView(v)
	if err == nil {
		err = checkfile.Write(filepath.Join(dir, viewName), viewMagic, b)
	}
	if err != nil {
		return fmt.Errorf("write the cached view: %w", err)
	}
	return nil
}
