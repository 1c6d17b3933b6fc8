package schemaless

import (
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

func spelledName(key string) string {
	if name := columnName(key); sql.IsBasicColumnName(name) {
		return name
	}
	return fit.SpelledName(key, sql.MaxBasicColumnName)
}

// Each name is also tried as a key, which is the likeliest collision.
func TestDistinctKeysHaveDistinctNames(t *testing.T) {
	parts := []string{"", "a", "A", ".", "_", "dot", "_dot_", "tag", "__field", "tbname", "`", "\t", "\xff", strings.Repeat("é", 30), strings.Repeat("n", 190)}
	keys := map[string]bool{}
	for _, a := range parts[1:] {
		for _, b := range parts {
			for _, c := range parts {
				name := columnName(a + b + c)
				for _, key := range []string{a + b + c, name, spelledName(a + b + c), fit.AlternateName(name, "tag")} {
					keys[key] = true
				}
			}
		}
	}
	owners := map[string]string{}
	for key := range keys {
		var names []string
		for _, base := range slices.Compact([]string{columnName(key), spelledName(key)}) {
			names = append(names, base, fit.AlternateName(base, "tag"), fit.AlternateName(base, "field"))
		}
		for _, name := range names {
			if err := sql.CheckColumnName(name); err != nil || owners[name] != "" {
				t.Fatalf("%q has the name %q: %v; other key: %q", key, name, err, owners[name])
			}
			owners[name] = key
		}
	}
}

func TestKeysUseSpelledNamesThatExist(t *testing.T) {
	long := strings.Repeat("n", 65)
	hashed := long[:46] + "__" + fit.HashOf(long)
	s := fit.New([]col.Column{{Name: "a_b"}, {Name: "x_field"}, {Name: "c_d"}, {Name: "c_dot_d"}, {Name: "y_dot_z__field"}, {Name: hashed}},
		[]col.Column{{Name: "x"}, {Name: "y_dot_z"}}, true)
	for keys, want := range map[string]string{
		"a.b x c.d e.f y.z": "a.b x__field c_dot_d e.f y_dot_z__field",
		long + " m" + long:  hashed + " m" + long,
	} {
		if got := strings.Join(nameKeys(strings.Fields(keys), &s.Columns, s.Tags.Has), " "); got != want {
			t.Errorf("%s: got %s, want %s", keys, got, want)
		}
	}
}
