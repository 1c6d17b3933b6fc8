package query

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// An endpoint must be formatted as hosts record their own, or the host would never be admitted.
func TestEndPoints(t *testing.T) {
	for written, want := range map[string]string{
		"a": "a:6030", "A.example.com:7000": "a.example.com:7000", "10.0.0.1": "10.0.0.1:6030",
		"[::1]": "[::1]:6030", "[FE80::1]:7000": "[fe80::1]:7000",
	} {
		q, err := sql.Parse("CREATE DNODE '" + written + "'")
		if err != nil {
			t.Fatal(err)
		}
		if got := endPoint(q.(*sql.CreateDnode).EndPoint, conf.DefaultPort); got != want {
			t.Errorf("%s: got %s, want %s", written, got, want)
		}
	}
}

// A script that prints null by mistake must not clear the rules.
func TestPlacementMustBeAnObject(t *testing.T) {
	e := &Engine{cluster: &acceptingMnode{}}
	for text, valid := range map[string]bool{"{}": true, "null": false, " null\n": false, "": false, "[]": false} {
		if err := e.alterPlacement(t.Context(), &sql.AlterPlacement{JSON: text}); (err == nil) != valid {
			t.Errorf("%q: got %v, want valid = %v", text, err, valid)
		}
	}
}
