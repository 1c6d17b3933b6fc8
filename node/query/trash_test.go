package query

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// sideWithDisk is a host that knows how much room it has.
type sideWithDisk struct {
	*side
	free uint64
}

func (s sideWithDisk) Overview() host.Overview {
	return host.Overview{View: s.view, Dnodes: []host.DnodeRow{{ID: 1, FreeBytes: s.free}}}
}

func TestUndropNeedsRoomForItsCopy(t *testing.T) {
	s, e := sides(t, 0, 3)
	s.view.Level, e.config.DropGrace = level.Trash, time.Hour
	s.view.Groups = []mnode.Group{{ID: s.group, Database: "d", Members: []mnode.Member{{Dnode: 1}}}}
	table := s.log.v.Tables()[0].Name
	run(t, e, "DROP TABLE "+table)
	run(t, e, "INSERT INTO "+table+" USING st TAGS (0) VALUES (NOW, 1, 'new')")
	e.cluster = sideWithDisk{s, 100}
	if _, _, err := answerOf(t, e, "UNDROP TABLE "+table); err == nil || !strings.Contains(err.Error(), "dnode 1 needs") {
		t.Errorf("got %v, want that dnode 1 lacks room", err)
	}
	e.cluster = sideWithDisk{s, 1 << 20}
	run(t, e, "UNDROP TABLE "+table)
	if rows := run(t, e, "SELECT v FROM "+table); len(rows) != 4 {
		t.Errorf("got %v, want 4 rows", rows)
	}
}
