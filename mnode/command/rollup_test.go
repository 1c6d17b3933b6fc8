package command

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestDroppedRollupsAreBounded(t *testing.T) {
	v := &meta.View{Databases: []meta.Database{{Name: "a"}, {Name: "b"}}}
	for i := range 2 * maxRollups {
		v.Index++
		r := meta.Rollup{
			Name:   "s",
			Source: sql.TableName{Database: v.Databases[i%2].Name, Name: "m"},
			Target: sql.TableName{Database: "a", Name: fmt.Sprint("r", i)},
		}
		created := CreateRollup{Rollup: r}.apply(v, time.Time{})
		if created.Err != nil {
			t.Fatal(created.Err)
		}
		DropRollup{ID: created.Number}.apply(v, time.Time{})
	}
	a, b := v.Databases[0].DroppedRollups, v.Databases[1].DroppedRollups
	if n := len(a) + len(b); n != maxRollups {
		t.Fatalf("the metadata has %d dropped rollups, want %d", n, maxRollups)
	}
	if got := a[0].ID; got != maxRollups+1 {
		t.Errorf("the oldest has the ID %d, want %d", got, maxRollups+1)
	}
}

// After UNDROP, the record would claim the results that another rollup has written meanwhile.
func TestDroppedRollupIsForgottenInTrash(t *testing.T) {
	r := meta.Rollup{
		Source: sql.TableName{Database: "a", Name: "m"},
		Target: sql.TableName{Database: "a", Name: "r"},
	}
	v := &meta.View{Databases: []meta.Database{{Name: "a"}}}
	v.Trash = []meta.TrashedDatabase{{Database: meta.Database{DroppedRollups: []meta.Rollup{r}}}}
	CreateRollup{Rollup: r}.apply(v, time.Time{})
	if left := v.Trash[0].Database.DroppedRollups; left != nil {
		t.Errorf("the trash still has %v", left)
	}
}
