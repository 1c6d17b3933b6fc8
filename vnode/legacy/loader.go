package legacy

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4/pb"
	sst "github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"google.golang.org/protobuf/proto"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

const (
	tableBytes    = 16 << 20 // as older programs make them
	lowestLevel   = 6
	manifestMagic = "Bdgr\x00\x00\x00\x08"
	maxKeyBytes   = 65000 // Badger's limit
)

// Loader makes an old store of a copy of the old form, so that older programs can open it. Its
// methods are those of store.Loader.
type Loader struct {
	dir    string
	disk   *store.Disk
	tables uint64       // that are durable, numbered from 1
	table  *sst.Builder // at hand; nil: there is none
	bytes  int          // in it
}

// NewLoader begins in an empty directory, or goes on there with what Cut has returned.
func NewLoader(dir string, disk *store.Disk, kept []byte) (*Loader, error) {
	l, keep := &Loader{dir: dir, disk: disk}, map[string]bool{}
	l.tables, _ = binary.Uvarint(kept)
	for n := range l.tables {
		path := numbered(dir, n+1, tableSuffix)
		if _, err := os.Stat(path); err != nil {
			return nil, err
		}
		keep[path] = true
	}
	return l, removeTables(dir, keep)
}

// EndsFile reports whether a Cut is due.
func (l *Loader) EndsFile([]byte) bool { return l.bytes >= tableBytes }

// Add takes the next pair.
func (l *Loader) Add(key, value []byte) error {
	if len(key) > maxKeyBytes || key[0] == keyCheckpoint || key[0] == keyEnd {
		return fmt.Errorf("%w: key %.40x in a copy", store.ErrCorrupt, key)
	}
	if l.table == nil {
		l.table = sst.NewTableBuilder(sst.Options{BlockSize: 4 << 10, BloomFalsePositive: 0.01})
	}
	l.table.Add(y.KeyWithTs(key, 1), y.ValueStruct{Value: value}, 0)
	l.bytes += len(key) + len(value)
	return nil
}

// Cut makes what was added durable, except for the names of files.
func (l *Loader) Cut() (kept []byte, err error) {
	if l.table != nil {
		if err := errors.Join(store.WriteFile(numbered(l.dir, l.tables+1, tableSuffix), l.table.Finish()), l.Close()); err != nil {
			return nil, err
		}
		l.tables++
	}
	return binary.AppendUvarint(nil, l.tables), nil
}

// Finish follows a Cut. It reads back what was written, and makes it a store, durably.
func (l *Loader) Finish(ctx context.Context, _ id.Index) error {
	var set pb.ManifestChangeSet
	rest := l.disk.Pace(ctx)
	for n := range l.tables {
		t, err := openTable(l.dir, n+1)
		for i := 0; err == nil && i < t.pages(); i++ {
			if _, err = t.page(i); err == nil {
				err = rest()
			}
		}
		if err != nil {
			return err
		}
		set.Changes = append(set.Changes, &pb.ManifestChange{Id: n + 1, Op: pb.ManifestChange_CREATE, Level: lowestLevel})
	}
	changes, err := proto.Marshal(&set)
	if err != nil {
		return err
	}
	head := binary.BigEndian.AppendUint32([]byte(manifestMagic), uint32(len(changes)))
	head = binary.BigEndian.AppendUint32(head, checksum(changes))
	return checkfile.Replace(filepath.Join(l.dir, manifestName), append(head, changes...))
}

// Close gives up the table at hand.
func (l *Loader) Close() error {
	if l.table != nil {
		l.table.Close()
	}
	l.table, l.bytes = nil, 0
	return nil
}
