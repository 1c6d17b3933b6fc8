package query

import (
	"fmt"
	"slices"
	"testing"
)

// NOT NOT hides a condition from the lookup, so that every table is tested.
func TestCatalogLookupAgreesWithFullScan(t *testing.T) {
	_, e := newHostPair(t, 0, 0)
	e.config.PageBytes = 1 // each page has one table
	run(t, e, "CREATE TABLE `7` (ts TIMESTAMP, v INT)")
	run(t, e, "CREATE TABLE `Up` USING st TAGS (5) gone USING st TAGS (6) z USING st TAGS (7)")
	run(t, e, "DROP TABLE gone")
	for table, column := range map[string]string{
		"ins_tables": "table_name", "ins_tags": "table_name", "ins_columns": "table_name", "ins_stables": "stable_name",
	} {
		found := 0
		for _, condition := range []string{
			"%s = 'c'", "'st' = %s", "%s = 'Up'", "%s = 'up'", "%s = 'gone'", "%s = ''", "%s = 7", "%s = 0", "%s = NULL", "%s <> 'c'",
			"%s IN ('z', 'st', 'c', 'cc', 'none', 'c', '7', 'Up')", "%s IN ('c', 7)", "%s NOT IN ('c')", "%s = 'c' AND %[1]s = 'z'",
			"%s = 'z' OR db_name = 'd'", "db_name = 'd' AND %s = 'z' OR db_name = 'e' AND %[1]s = 'c'",
		} {
			const statement = "SELECT * FROM information_schema.%s WHERE %s(%s)"
			where := fmt.Sprintf(condition, column)
			got, want := run(t, e, fmt.Sprintf(statement, table, "", where)), run(t, e, fmt.Sprintf(statement, table, "NOT NOT ", where))
			if !slices.Equal(got, want) {
				t.Errorf("%s, %s: got %v, want %v", table, where, got, want)
			}
			found += len(got)
		}
		if found == 0 {
			t.Errorf("%s has no rows", table)
		}
	}
}
