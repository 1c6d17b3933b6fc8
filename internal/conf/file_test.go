package conf

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// The packaged configuration file must match the table of keys. With every key uncommented, it must
// parse to the default configuration.
func TestFile(t *testing.T) {
	golden.Check(t, "../../../packaging/tnode/tnode.cfg", []byte(File()))
	var set strings.Builder
	for line := range strings.Lines(File()) {
		name, value, _ := strings.Cut(strings.TrimSpace(strings.TrimPrefix(line, "# ")), " ")
		if findKey(new(Config), strings.ToLower(name)) != nil && value != "" && strings.HasPrefix(line, "# "+name) {
			set.WriteString(strings.TrimPrefix(line, "# "))
		}
	}
	got, warnings, err := Parse("packaged", strings.NewReader(set.String()))
	if err != nil || len(warnings) > 0 || got != Default() {
		t.Errorf("got %+v, warnings %v, error %v", got, warnings, err)
	}
}

func TestEdit(t *testing.T) {
	for _, c := range []struct{ name, file, want string }{
		{"empty", "", "fqdn                 b\ndataDir              \"/a b\"\n"},
		{"commented", "# own name\n# fqdn\n\n# end\n", "# own name\n# fqdn\nfqdn                 b\n\n# end\ndataDir              \"/a b\"\n"},
		{"set", "FQDN a # b on b\nbind 0.0.0.0\ndatadir /x", "fqdn                 b\n# bind 0.0.0.0\ndataDir              \"/a b\"\n"},
	} {
		got := Edit(c.file, Setting{"fqdn", "b"}, Setting{"dataDir", "/a b"}, Setting{"bind", ""})
		if got != c.want {
			t.Errorf("%s: got\n%s\nwant\n%s", c.name, got, c.want)
		}
	}
	// Settings edited into the packaged file take effect when it is parsed.
	want := Default()
	want.FirstEp, want.FQDN = "a.example.com:6030", "b"
	got, _, err := Parse("edited", strings.NewReader(Edit(File(), Setting{"firstEp", "a.example.com"}, Setting{"fqdn", "b"})))
	if err != nil || got != want {
		t.Errorf("got %+v, error %v", got, err)
	}
}
