package legacy

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// verdictName is the file in which the scrub of an older program says what it has found. It outlasts
// the old store: Badger may have given changed bytes a right checksum, and then they were moved.
const verdictName = "damaged"

// Verdict is what an older program has found wrong in a directory; empty: nothing.
func Verdict(dir string) (string, error) {
	path := filepath.Join(dir, verdictName)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return "rows may be wrong, as the version before has noted in " + path + ": " + strings.TrimSpace(string(text)), err
}

// checkAbsent proves that a directory with neither manifest nor progress has no old store. Badger
// syncs its manifest before it makes any file of data, and Free removes the progress after them.
func checkAbsent(dir string) error {
	paths, err := filesOf(dir, tableSuffix, memtableSuffix, valuesSuffix)
	if len(paths) > 0 {
		return fmt.Errorf("%s: %w: the file is gone", filepath.Join(dir, manifestName), store.ErrDamaged)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// noted returns the error of a read, and remembers the first one that is of damage.
func (s *Store) noted(err error) error {
	if errors.Is(err, store.ErrDamaged) {
		text := err.Error()
		s.damage.CompareAndSwap(nil, &text)
	}
	return err
}

// Damage is the first that a reader or a move has met since Open; empty: none.
func (s *Store) Damage() string {
	if text := s.damage.Load(); text != nil {
		return "a file of the version before is damaged: " + *text
	}
	return ""
}
