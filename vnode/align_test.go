package vnode

import (
	"reflect"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// One vgroup has lost the last statements about st. Alignment gives it the definitions of the other.
func TestAlignment(t *testing.T) {
	grace := catalog.Grace{Dropped: 1, Until: 2}
	trash, add := op.Trash{Name: "st", Stable: true, Grace: grace}, alterPumps(sql.AlterAdd, false, "w")
	for name, c := range map[string]struct {
		common, lost []op.Op
		local        op.Op // at the vgroup that has lost the statements
		piped        bool
		records      int // in the plan
		live, trash  int // after the alignment, at that vgroup
	}{
		"nothing":                {common: []op.Op{createPumps, add, trash}, piped: true, trash: 1},
		"CREATE":                 {lost: []op.Op{createPumps}, records: 1, live: 1},
		"CREATE, name in use":    {lost: []op.Op{createPumps}, local: createSensor("st"), records: 1, live: 1, trash: 1},
		"CREATE and DROP":        {lost: []op.Op{createPumps, trash}, local: createSensor("st"), records: 1, trash: 1},
		"ALTER":                  {common: []op.Op{createPumps}, lost: []op.Op{add}, records: 1, live: 1},
		"DROP":                   {common: []op.Op{createPumps}, lost: []op.Op{trash}, records: 1, trash: 1},
		"UNDROP":                 {common: []op.Op{createPumps, trash}, lost: []op.Op{op.Undrop{Name: "st", Dropped: 1}}, records: 1, live: 1},
		"PURGE and CREATE":       {common: []op.Op{createPumps}, lost: []op.Op{op.Trash{Name: "st", Stable: true}, createPumps}, records: 2, live: 1, trash: 1},
		"a shared DROP, a PURGE": {common: []op.Op{createPumps}, lost: []op.Op{op.Trash{Name: "st", Stable: true}}, piped: true, records: 2, trash: 1},
	} {
		behind, _ := leader(t, testConfig(t.TempDir()))
		ahead, _ := leader(t, testConfig(t.TempDir()))
		var number uint64
		run := func(cmd op.Op, at ...*Vnode) {
			number++
			for _, v := range at {
				write(t, v, op.Date{HLCTime: hlc.At(testNow) + hlc.Timestamp(number), Piped: c.piped}.Wrap(withNumber(cmd, number)))
			}
		}
		for _, cmd := range c.common {
			run(cmd, behind, ahead)
		}
		for _, cmd := range c.lost {
			run(cmd, ahead)
		}
		if c.local != nil {
			write(t, behind, c.local)
		}
		plan := func() [][]byte {
			records, err := apply.PlanAlignment([][][]byte{behind.SuperTableRecords(), ahead.SuperTableRecords()}, grace)
			must(t, err)
			return records
		}
		records := plan()
		for _, record := range slices.Concat(records, records) {
			run(op.AlignStable{State: record, Grace: grace}, behind, ahead)
			number-- // all have one number
		}
		if len(records) != c.records || len(plan()) > 0 || len(behind.Stables()) != c.live || len(behind.Trashed()) != c.trash {
			t.Errorf("%s: %d records have left %d to do, %d super tables and %d in the trash", name, len(records), len(plan()), len(behind.Stables()), len(behind.Trashed()))
		}
	}
}

// withNumber returns a copy of a statement that embeds op.Numbered.
func withNumber(cmd op.Op, number uint64) op.Op {
	numbered := reflect.New(reflect.TypeOf(cmd)).Elem()
	numbered.Set(reflect.ValueOf(cmd))
	numbered.FieldByName("Number").SetUint(number)
	return numbered.Interface().(op.Op)
}
