package vnode

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// These tests use a super table st with a field for each sensor. Work on the rows of a child table
// must not depend on the fields that only other tables have.

const (
	sensorFields = 2000
	sensorTables = 8
)

var fieldPerSensor = vtest.SensorFields(sensorFields)

var createSensors = op.CreateStable{Name: "st", Columns: fieldPerSensor, Tags: []sql.Column{intColumn("id")}}

// sensorRows returns n random rows for each table. Table i has only the field of sensor i+shift.
func sensorRows(first, n, shift int) (in op.Insert) {
	rng := rand.New(rand.NewPCG(1, uint64(first)))
	for i := range sensorTables {
		rows := sql.NewRows(fieldPerSensor[2+i+shift:][:1], n)
		for row := range n {
			rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli()+int64(first+row))
			rows.Columns[0].AppendValue(sql.Value{Type: sql.TypeDouble, Float: rng.Float64()})
		}
		in.Tables = append(in.Tables, op.TableRows{Table: fmt.Sprint("t", i), Rows: rows, Using: &op.Using{Stable: "st", Tags: vtest.Ints(int64(i))}})
	}
	return in
}

func TestIncrementalSnapshotTrimsSparseBlocks(t *testing.T) {
	const known, missed = 1500, 400
	a := &absence{T: t}
	a.stays, a.log = leader(t, testConfig(t.TempDir()))
	a.away = openTest(t, testConfig(t.TempDir()), nil)
	write(t, a.stays, createSensors)
	write(t, a.stays, sensorRows(0, known, 0))
	catchUp(t, a.away, a.log)
	write(t, a.stays, sensorRows(known, missed, 0))
	flushNow(t, a.stays)
	const valueBytes, schemaBytes = 8, 24 * sensorFields
	if sent, limit := a.sync(), 2*valueBytes*missed*sensorTables+schemaBytes; sent > limit {
		t.Errorf("%d bytes were sent, want at most %d", sent, limit)
	}
}
