package replication

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// keepOverruled appends a statement for each row to a file, durably. If it can't, it refuses the delivery:
// the rows then wait in the log of their source.
func keepOverruled(path, database string, rows []vnode.Overruled) error {
	var text []byte
	for _, r := range rows {
		insert := sql.InsertText(sql.TableName{Database: database, Name: r.Table}, r.Columns, r.Values)
		text = fmt.Appendf(text, "%s; -- written %s\n", insert, r.Written.UTC().Format(time.RFC3339Nano))
	}
	if err := appendSynced(path, text); err != nil {
		return &Failure{Cause: Refused, Text: fmt.Sprintf(
			"the sink can't keep overruled rows: %v; make its overruledFile writable, or take that key out and restart it", err)}
	}
	return nil
}

// appendSynced opens the file anew each time, so that it may be moved away at any moment.
func appendSynced(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err // it names the file
	}
	_, err = f.Write(text)
	return errors.Join(err, f.Sync(), f.Close(), checkfile.SyncDir(filepath.Dir(path)))
}
