package split

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestMatch(t *testing.T) {
	for _, c := range []struct{ pattern, name, want string }{
		{"topic=dairy/pa/{unit}/{field}", "dairy/pa/pa1/temp", "[pa1] temp true"},
		{"topic=dairy/pa/{unit}/{field}", "dairy/pa/pa1/temp/sp", "[pa1] temp/sp true"},
		{"topic=dairy/pa/{unit}/{field}", "dairy/pa/pa1", "[]  false"},
		{"topic=dairy/pa/{unit}/{field}", "old/dairy/pa/pa1/temp", "[]  false"},
		{"signal=D.{field}.{unit}.PV", "D.Temp.7.PV", "[7] Temp true"},
		{"signal=D.{field}.{unit}.PV", "DxTemp.7.PV", "[]  false"},
		{"signal={line}=({unit})", "a=(b)", "[a b]  true"},
		{"topic", "", "needs a name and a pattern"},
		{"topic=a/b", "", "needs a name and a pattern"},
		{"topic={a}/{b", "", "needs a name and a pattern"},
		{"topic={Unit}", "", "small letters"},
		{"topic={a}{b}", "", "a text between"},
		{"topic={a}/{a}", "", "twice"},
		{"topic=a/{topic}", "", "twice"},
		{"topic=a/{tbname}", "", "reserved"},
	} {
		p, err := Parse(c.pattern)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintln(p.Match(c.name))
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s with %q: got %s, want %s", c.pattern, c.name, got, c.want)
		}
	}
}

// The parts of a name, put into the pattern, give that name.
func FuzzParse(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("topic=a.{unit}/{field}$", "a.b/c/d$")
	f.Fuzz(func(t *testing.T, text, name string) {
		p, err := Parse(text)
		if err != nil {
			return
		}
		tags, field, ok := p.Match(name)
		pairs := []string{"{field}", field}
		for i, tag := range tags {
			pairs = append(pairs, "{"+p.Tags[i]+"}", tag)
		}
		joined := strings.NewReplacer(pairs...).Replace(text[len(p.Source)+1:])
		if ok && string([]rune(joined)) != string([]rune(name)) {
			t.Errorf("%q is split into %q and %q", name, tags, field)
		}
	})
}
