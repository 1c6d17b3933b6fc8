package sql

import (
	"strings"
	"testing"
)

func TestNamesHaveNoControlCharacters(t *testing.T) {
	for _, name := range []string{"a\nb", "a\x1b[2J", "a\x00", "a\u009b"} {
		for _, statement := range []string{
			"CREATE DATABASE ?", "UNDROP DATABASE d AS ?", "CREATE USER ? PASS 'a long one'", "CREATE PIPE ? WITH SINK ('sink.node-urls'='h:1')",
			"CREATE TABLE ? (ts TIMESTAMP, v INT)", "CREATE TABLE t (ts TIMESTAMP, ? INT)", "CREATE STABLE t (ts TIMESTAMP, v INT) TAGS (? INT)",
		} {
			statement = strings.Replace(statement, "?", "`"+name+"`", 1)
			if _, err := Parse(statement); err == nil || !strings.Contains(err.Error(), "control character") {
				t.Errorf("%q: got %v, want a refusal of the name", statement, err)
			}
		}
		if CheckTableName(name) == nil || CheckColumnName(name) == nil {
			t.Errorf("name %q passes the checks that pipes and restore use", name)
		}
	}
}
