package vnode

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

func TestPunctualWriteRemovesExpiredNotes(t *testing.T) {
	a := newAgingLeader(t, testConfig(t.TempDir()))
	notedTables := func() int {
		view, release, err := a.View()
		vtest.Must(t, err)
		defer release()
		return len(view.LateRows(listOf(view.Catalog().Table("x")), 0, 0).Tables)
	}
	if notedTables() != 1 {
		t.Fatal("the late rows have no notes")
	}

	a.wall = a.wall.Add(time.Hour)
	write(t, a.Vnode, insertInto("x", float64(time.Hour.Milliseconds()), 1, 1))
	if notedTables() != 0 {
		t.Error("the notes remain after an hour")
	}
}

func TestTableCreatedDuringListingKeepsItsNotes(t *testing.T) {
	a := newAgingLeader(t, testConfig(t.TempDir()))
	view, release, err := a.View()
	vtest.Must(t, err)
	defer release()

	a.wall = a.wall.Add(time.Hour)
	first := view.LateRows(func() []*catalog.Table {
		write(t, a.Vnode, createSensor("new"))
		write(t, a.Vnode, insertInto("new", 0, 1, 1))
		return nil
	}, 0, 0)

	if next := view.LateRows(listOf(view.Catalog().Table("new")), first.Until, 0); len(next.Tables) != 1 {
		t.Errorf("the next call returns %+v, want the late row of the new table", next)
	}
}

// The pipe is interrupted for two days.
func TestOverdueRowsOfPipe(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		age      time.Duration // of the row at its source
		isResync bool
		want     int
	}{
		"a backlog":               {want: 1},
		"a resync":                {isResync: true},
		"an import at the source": {age: 2 * day},
	} {
		a, b := newSites(t)
		a.run(createSensor("x"))
		if !c.isResync {
			a.must(a.ship(b))
		}
		a.run(insertInto("x", float64(-c.age.Milliseconds()), 1, 1))
		*a.Clock = a.Clock.Add(2 * day)
		a.must(a.ship(b))
		wantRowCount(t, b.Vnode, 1)

		view, release, err := b.Vnode.View()
		vtest.Must(t, err)
		if got := view.OverdueRows([]*catalog.Table{view.Catalog().Table("x")}, 0); len(got) != c.want {
			t.Errorf("%s: got the notes %+v, want %d", name, got, c.want)
		}
		release()
	}
}

func listOf(tables ...*catalog.Table) func() []*catalog.Table {
	return func() []*catalog.Table { return tables }
}
