package e2e

import (
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// The schema exceeds all limits on declared lengths, but each series is small.
func TestWideSuperTable(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	sink, atSink := testhost.Single(t)
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	checkLines(t, h, "w,id=first v=1 @", 0)
	query(t, c, "CREATE PIPE p WITH SINK ('sink.node-urls'='"+sink.HTTP+"')")
	text := strings.Repeat("x", 60_000)
	checkLines(t, h, formatLines(200, "w,id=t#,tag#="+text[:140]+" v=1 @"), 0)
	checkLines(t, h, formatLines(20, `w,id=s# text#="`+text+`" @`), 0)
	for range 2 { // a value that is replaced does not count
		checkLines(t, h, formatLines(6, `w,id=row text#="`+text+`",line=# @`), 2)
		checkCells(t, c, "SELECT line FROM d.w WHERE id = 'row'", "5")
	}
	checkLines(t, h, "w,id=a,tag0="+text[:9000]+" v=1 @\nw,id=b,tag1="+text[:9000]+" v=1 @", 0)
	child := query(t, c, "SELECT tbname FROM d.w WHERE id = 'a'").Text(0, 0)
	checkPost(t, h, "/rest/sql", fmt.Sprintf("ALTER TABLE d.%s SET TAG tag1 = '%s'", child, text[:9000]), 200, "16 KiB of tag values")
	query(t, c, "ALTER STABLE d.w DROP TAG tag199")

	want := query(t, c, "SELECT * FROM d.w ORDER BY id").Data
	if len(want) != 224 {
		t.Fatalf("got %d rows, want 224", len(want))
	}
	awaitCopy := func(c *client.Client, database string) {
		t.Helper()
		programs.AwaitSeen(t, database+" has the same rows", func() (bool, string) {
			got, err := c.Query(t.Context(), "SELECT * FROM "+database+".w ORDER BY id")
			return err == nil && reflect.DeepEqual(got.Data, want), fmt.Sprint(err)
		})
	}
	awaitCopy(atSink, "d")
	query(t, c, "DROP PIPE p")

	query(t, c, "ALTER DATABASE d VGROUPS 2")
	h.AwaitLog("phase=switched")
	backup, csv := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "w.csv")
	mustRunTnode(t, "backup", "-h", h.HTTP, "-d", "d", backup)
	mustRunTnode(t, "restore", "-h", h.HTTP, "--as", "copied", backup)
	awaitCopy(c, "copied")

	query(t, c, "CREATE DATABASE imported VGROUPS 1")
	checkPost(t, h, "/rest/sql/imported", query(t, c, "SHOW CREATE STABLE d.w").Text(0, 1), 200, `"code":0`)
	expectExit(t, 0, "Exported 224 rows", csvArgs("export", h.HTTP, "d.w", csv))
	expectExit(t, 0, "Imported 224 rows", csvArgs("import", h.HTTP, "imported.w", csv))
	awaitCopy(c, "imported")
}
