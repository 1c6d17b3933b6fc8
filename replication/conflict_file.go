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
	"github.com/tarbitrator/tarbitrator/replication/delta"
)

// This file saves the rows that lose a write conflict at the sink of a pipe, because this cluster has a
// newer value or DELETE. They are durable here before the delivery is acknowledged, so an operator can
// recover them. All vgroups of a host share one file.

// A ConflictFile records, as INSERT statements, the rows that lose a conflict with newer ones. It
// is safe for concurrent use.
type ConflictFile struct {
	path string
	sem  chan struct{} // holds a token during a write
}

// NewConflictFile returns a ConflictFile for path, or nil if path is empty. It does not open the
// file.
func NewConflictFile(path string) *ConflictFile {
	if path == "" {
		return nil
	}
	return &ConflictFile{path, make(chan struct{}, 1)}
}

// save durably appends one line per row. On failure it refuses the delivery, so the rows stay in the
// source's log.
func (f *ConflictFile) save(ctx context.Context, database string, rows []delta.Conflict) error {
	var text []byte
	for _, r := range rows {
		insert := sql.InsertText(sql.TableName{Database: database, Name: r.Table}, r.Columns, r.Values)
		text = fmt.Appendf(text, "%s; -- written %s\n", insert, r.Written.UTC().Format(time.RFC3339Nano))
	}

	select {
	case f.sem <- struct{}{}:
		defer func() { <-f.sem }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	if err := appendAllOrNothing(f.path, text); err != nil {
		return &Failure{Cause: Refused, Text: fmt.Sprintf(
			"the sink cannot save conflicting rows: %v; make its conflictFile writable, or remove that setting and restart the sink", err)}
	}
	return nil
}

// appendAllOrNothing appends all of text or nothing. It reopens the file on every call, so the file can be
// rotated at any time.
func appendAllOrNothing(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err // err includes the path
	}

	size, err := f.Seek(0, io.SeekEnd)
	if err == nil {
		if _, err = f.Write(text); err != nil {
			err = errors.Join(err, f.Truncate(size))
		}
	}
	return errors.Join(err, f.Sync(), f.Close(), checkfile.SyncDir(filepath.Dir(path)))
}
