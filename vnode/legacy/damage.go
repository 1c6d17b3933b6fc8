package legacy

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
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
