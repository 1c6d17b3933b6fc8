// Package watermark records until when the replicas of a host are complete, for reads without a master.
//
// A [Mark] is a fact about a group's log, which stays true forever. A replica is complete until the time
// of the latest mark whose index it has applied. Losing marks, or entries of the log, therefore makes
// that time earlier and never later.
//
// The marks are stored in a checksummed file, as a list of little-endian Marks. Every Save overwrites it,
// but it is synced and mirrored only every few minutes. A power cut can lose the marks since then.
package watermark

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

const (
	fileName     = "watermarks"
	syncInterval = 5 * time.Minute
	// maxMarks is the number of marks for each group. After a crash the newest ones may be ahead of the
	// replica, because the commit index is written lazily.
	maxMarks = 4
)

var magic = checkfile.Magic{'T', 'A', 'R', 'M', 'A', 'R', 'K', '1'}

// A Mark states that every write to Group that was acknowledged before Time is at or below Index.
type Mark struct {
	Group id.Group
	Index id.Index
	Time  hlc.Timestamp
}

// A Table holds the latest marks of each group. It is safe for concurrent use, but only one goroutine may call Save.
type Table struct {
	path     string
	syncedAt time.Time // owned by the caller of Save

	mu    sync.Mutex
	marks map[id.Group][]Mark // oldest first
}

// Open loads the marks in dir. It logs and ignores a damaged file.
func Open(dir string, log *slog.Logger) *Table {
	t := &Table{path: filepath.Join(dir, fileName), marks: map[id.Group][]Mark{}}
	for _, path := range []string{t.path + checkfile.MirrorSuffix, t.path} { // a replica may have reached only the older marks
		marks, err := read(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			log.Info("ignoring a file of watermarks", "err", err)
		}
		for _, m := range marks {
			t.marks[m.Group] = append(t.marks[m.Group], m)
		}
	}
	return t
}

func read(path string) ([]Mark, error) {
	content, err := checkfile.Read(path, magic)
	if err != nil {
		return nil, err
	}
	marks := make([]Mark, len(content)/binary.Size(Mark{}))
	_, err = binary.Decode(content, binary.LittleEndian, marks)
	return marks, err
}

// Add records m, which is newer than the other marks of its group. applied is the index of the local replica.
func (t *Table) Add(m Mark, applied id.Index) {
	t.mu.Lock()
	defer t.mu.Unlock()
	marks := slices.DeleteFunc(t.marks[m.Group], func(old Mark) bool { return old.Index >= m.Index })

	// A replica that is catching up keeps its next mark. Newer ones would push out the marks that it has reached.
	if len(marks) == 0 || marks[len(marks)-1].Index <= applied {
		marks = append(marks, m)
	}
	t.marks[m.Group] = marks[max(0, len(marks)-maxMarks):]
}

// CompleteUntil returns the time of the latest mark of g at or below applied, or zero if there is none.
func (t *Table) CompleteUntil(g id.Group, applied id.Index) (until hlc.Timestamp) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.marks[g] {
		if m.Index <= applied {
			until = m.Time
		}
	}
	return until
}

// Save discards the marks of the groups for which keep returns false, and stores the others. keep must not block.
func (t *Table) Save(keep func(id.Group) bool) error {
	t.mu.Lock()
	maps.DeleteFunc(t.marks, func(g id.Group, _ []Mark) bool { return !keep(g) })
	marks := slices.Concat(slices.Collect(maps.Values(t.marks))...)
	t.mu.Unlock()

	content, err := binary.Append(nil, binary.LittleEndian, marks)
	if err != nil {
		return fmt.Errorf("encode watermarks: %w", err)
	}
	if time.Since(t.syncedAt) < syncInterval {
		return checkfile.OverwriteUnsynced(t.path, magic, content)
	}
	t.syncedAt = time.Now()
	return checkfile.Overwrite(t.path, magic, content)
}
