package replication

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// OverruledFile keeps the rows that lose to newer ones, as statements. It is safe for concurrent use.
type OverruledFile struct {
	path string
	turn chan struct{} // holds a token while somebody writes
}

// NewOverruledFile opens nothing yet. Without a path it is nil.
func NewOverruledFile(path string) *OverruledFile {
	if path == "" {
		return nil
	}
	return &OverruledFile{path, make(chan struct{}, 1)}
}

// keep appends a line for each row, durably. If it can't, it refuses the delivery: the rows then wait in the
// log of their source.
func (f *OverruledFile) keep(ctx context.Context, database string, rows []vnode.Overruled) error {
	var text []byte
	for _, r := range rows {
		insert := sql.InsertText(sql.TableName{Database: database, Name: r.Table}, r.Columns, r.Values)
		text = fmt.Appendf(text, "%s; -- written %s\n", insert, r.Written.UTC().Format(time.RFC3339Nano))
	}
	select {
	case f.turn <- struct{}{}:
		defer func() { <-f.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := appendWhole(f.path, text); err != nil {
		return &Failure{Cause: Refused, Text: fmt.Sprintf(
			"the sink can't keep overruled rows: %v; make its overruledFile writable, or take that key out and restart it", err)}
	}
	return nil
}

// appendWhole appends all or nothing. It opens the file anew each time, so that may be moved away at any moment.
func appendWhole(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err // it names the file
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err == nil {
		if _, err = f.Write(text); err != nil {
			err = errors.Join(err, f.Truncate(size))
		}
	}
	return errors.Join(err, f.Sync(), f.Close(), checkfile.SyncDir(filepath.Dir(path)))
}
