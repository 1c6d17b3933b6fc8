package edit

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// This file keeps the history. Its file has one entry on each line, quoted like a Go string. Entries
// are appended, so that several editors can share the file.

const (
	maxHistory      = 1000     // entries in memory
	maxHistoryBytes = 1 << 20  // the end of the file that is loaded; the file is cut at twice this size
	maxEntryBytes   = 16 << 10 // longer entries are not saved
)

// OpenHistory loads the history from a file, and saves later entries there. It creates a missing file,
// readable only by its owner.
func (e *Editor) OpenHistory(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	size, seekErr := f.Seek(0, io.SeekEnd)
	tail, err := io.ReadAll(io.NewSectionReader(f, max(size-maxHistoryBytes, 0), maxHistoryBytes))
	if err := cmp.Or(seekErr, err); err != nil {
		return err
	}
	e.history, e.historyFile = parseHistory(string(tail)), path
	if size > 2*maxHistoryBytes {
		return checkfile.Replace(path, tail)
	}
	return nil
}

// parseHistory returns the newest entries of a history file. It skips incomplete lines.
func parseHistory(text string) (entries []string) {
	for line := range strings.SplitSeq(text, "\n") {
		if entry, err := strconv.Unquote(line); err == nil {
			entries = append(entries, entry)
		}
	}
	return entries[max(len(entries)-maxHistory, 0):]
}

func (e *Editor) addHistory(text string) {
	if strings.TrimSpace(text) == "" || e.Secret != nil && e.Secret(text) || len(e.history) > 0 && e.history[len(e.history)-1] == text {
		return
	}
	if len(e.history) == maxHistory {
		e.history = slices.Delete(e.history, 0, 1)
	}
	e.history = append(e.history, text)
	if e.historyFile == "" || len(text) > maxEntryBytes {
		return
	}
	if f, err := os.OpenFile(e.historyFile, os.O_WRONLY|os.O_APPEND, 0); err == nil { // a failure must not block the input
		fmt.Fprintf(f, "%q\n", text)
		f.Close()
	}
}
