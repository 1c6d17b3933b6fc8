package vnode

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func TestUsage(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	using := vtest.CreateSensors(t, v)
	later := time.Now().Add(time.Hour)
	check := func(when string, readUntil time.Time, rows, stableRows int64, incomplete bool) {
		t.Helper()
		u := v.Usage(t.Context(), readUntil)
		if u.Rows != rows || u.Parts["st"].Rows != stableRows || u.Incomplete != incomplete || u.Parts["st"].Bytes > u.Bytes {
			t.Errorf("%s: got %+v, want %d rows, %d in st, incomplete %t", when, u, rows, stableRows, incomplete)
		}
	}
	write(t, v, op.CreateTable{Name: "plain", Columns: tableColumns(sensorColumns...)})
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "a", Using: using, Rows: numbers(1, 1, 1, 2, 2, 2)}, {Table: "plain", Rows: numbers(1, 1, 1)}}})
	check("unflushed", later, 3, 2, false)
	flushNow(t, v)
	check("no time to read", time.Time{}, 0, 0, true)
	check("flushed", later, 3, 2, false)
	check("cached", time.Time{}, 3, 2, false)

	for i := range 300 {
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: fmt.Sprint("c", i), Using: using, Rows: numbers(1, 1, 1)}}})
	}
	check("sampled", later, 303, 302, false)
	flushNow(t, v)
	check("several index pages", later, 303, 302, false)
	write(t, v, op.Trash{Name: "st", Stable: true})
	check("in the trash", later, 303, 0, false)

	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "plain", Rows: numbers(2, 2, 2)}}})
	flushNow(t, v)
	files, err := filepath.Glob(filepath.Join(v.current.Load().dir, "*.rows"))
	must(t, err)
	must(t, os.Truncate(files[len(files)-1], 0))
	check("damaged", later, 303, 0, true)
}
