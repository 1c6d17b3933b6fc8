package schemaless

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Each name is also tried as a key, which is the likeliest collision.
func TestDistinctKeysHaveDistinctNames(t *testing.T) {
	parts := []string{"", "a", "A", ".", "_", "dot", "_dot_", "tag", "__field", "tbname", "`", "\t", "\xff", strings.Repeat("é", 30)}
	keys := map[string]bool{}
	for _, a := range parts[1:] {
		for _, b := range parts {
			for _, c := range parts {
				name := columnName(a + b + c)
				for _, key := range []string{a + b + c, name, fit.AlternateName(name, "tag")} {
					keys[key] = true
				}
			}
		}
	}
	owners := map[string]string{}
	for key := range keys {
		exact := columnName(key)
		for _, name := range []string{exact, fit.AlternateName(exact, "tag"), fit.AlternateName(exact, "field")} {
			if err := sql.CheckColumnName(name); err != nil || owners[name] != "" {
				t.Fatalf("%q has the name %q: %v; other key: %q", key, name, err, owners[name])
			}
			owners[name] = key
		}
	}
}

func TestLegacyNames(t *testing.T) {
	s := fit.New([]sql.Column{{Name: "a_b"}, {Name: "x_field"}, {Name: "c_d"}, {Name: "c_dot_d"}}, []sql.Column{{Name: "x"}}, true)
	for _, tc := range []struct {
		naming     naming
		keys, want string
	}{
		{ignoreLegacy, "a.b x c.d e.f", "a_dot_b x__field c_dot_d e_dot_f"},
		{keepLegacy, "a.b x c.d e.f", "a_b x_field c_dot_d e_dot_f"},
		{keepLegacy, "a.b a_b x x_field", "a_dot_b a_b x__field x_field"},
	} {
		if got := strings.Join(tc.naming.nameKeys(strings.Fields(tc.keys), &s.Columns, s.Tags.Has), " "); got != tc.want {
			t.Errorf("%+v: got %s", tc, got)
		}
	}
}
