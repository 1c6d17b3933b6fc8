package manual

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func indexOf(t *testing.T, pages map[string]string) *Index {
	t.Helper()
	return NewIndex(load(t, pages))
}

func load(t *testing.T, pages map[string]string) Manual {
	t.Helper()
	tree := fstest.MapFS{}
	for name, text := range pages {
		tree[name+".md"] = &fstest.MapFile{Data: []byte(text)}
	}
	m, err := Load(tree)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// In each case, the order of the topics is the reverse of the order that breaks ties.
func TestRanking(t *testing.T) {
	type pages = map[string]string
	const symptoms = "# Troubleshooting\n## Leaks\n| A pump leaks. | [Seal](../../d.md#seal), or [this](../../e.md) |\n"
	for name, c := range map[string]struct {
		pages       pages
		query, want string
	}{
		"symptom, heading, title, text": {pages{
			"a": "# A\n## Part\npump", "b": "# Pump\n## Part\nx", "c": "# C\n## Pump\nx", "d": "# D\n## Seal\nx",
			"guides/repair/troubleshooting": symptoms,
		}, "pump", "d#seal b c#pump b#part a#part"},
		"every link of a row":   {pages{"d": "# D\n## Seal", "e": "# E", "guides/repair/troubleshooting": symptoms}, "leak", "d#seal e"},
		"stems":                 {pages{"a": "# A\nRebooting", "b": "# B\nboot"}, "REBOOTED?", "a"},
		"rare word":             {pages{"a": "# A\npump", "b": "# B\npump", "c": "# C\nseal"}, "pump seal", "c a b"},
		"frequent word":         {pages{"a": "# A\npump seal", "b": "# B\npump pump"}, "pump", "b a"},
		"saturation":            {pages{"a": "# A\npump pump pump", "b": "# B\npump seal pipe", "c": "# C\nseal pipe pipe"}, "pump seal", "b a c"},
		"repeated in the query": {pages{"a": "# A\npump", "b": "# B\nseal"}, "seal pump seals", "a b"},
		"short text":            {pages{"a": "# A\npump and much more", "b": "# B\npump"}, "pump", "b a"},
		"guide":                 {pages{"reference/a": "# A\npump", "z": "# Z\npump"}, "pump", "z reference/a"},
		"whole name":            {pages{"a": "# A\ndisk full", "b": "# B\nDISK_FULL"}, "disk_full", "b a"},
		"part of a name":        {pages{"a": "# A\nDISK_FULL"}, "full", "a"},
		"stop words":            {pages{"a": "# A\nhow do I get _", "b": "# B\ndown"}, "how do I get down _x", "b"},
		"target of a link":      {pages{"a": "# A\n[seal](pump.md)", "b": "# B\n[pump](seal.md)"}, "pump", "b"},
		"omitted pages":         {pages{"README": "# Pump", "benchmarks/a": "# Pump", "b": "# B"}, "pump", ""},
		"longest query":         {pages{"a": "# A\npump"}, strings.Repeat(" ", 196) + "pumpkin", "a"},
	} {
		var got []string
		for _, hit := range indexOf(t, c.pages).Search(c.query) {
			got = append(got, hit.Topic)
		}
		if !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestQuotedErrors(t *testing.T) {
	x := indexOf(t, map[string]string{
		"a": "# A\nline stalled", "b": "# B", "c": "# C",
		"guides/repair/troubleshooting": "# Troubleshooting\n## Errors\n" +
			"| `Not in here`, `ERR_IN`, `line` | [C](../../c.md), [B](../../b.md), or [gone](../../d.md) |\n## Report\nbug",
	})
	for name, c := range map[string]struct{ query, want string }{
		"in the order of the links": {"stalled: NOT IN HERE", "c b a"},
		"each section once":         {"not in here: ERR_IN", "c b"},
		"a part of an error":        {"stalled: not in", "a"},
		"a typed error":             {"not in here", "c b"},
		"a typed question":          {"line stalled not in here", "a b c"},
		"a single word":             {"stalled line", "a b c"},
		"longest error":             {strings.Repeat(" ", 4090) + "ERR_IN", "c b"},
		"too long":                  {strings.Repeat(" ", 4091) + "ERR_IN", ""},
		"a section without a table": {"bug", "repair/troubleshooting#report"},
	} {
		var got []string
		for _, hit := range x.Search(c.query) {
			got = append(got, hit.Topic)
		}
		if !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestErrorCodes(t *testing.T) {
	x := indexOf(t, map[string]string{
		"a": "# A",
		ErrorCodes: "# E\n### 0x0001\nnot `a quote`\n- Text: `is here`\n" +
			"### 0x00AB\n- Text: `it is here` or `is there`\n",
		"guides/repair/troubleshooting": "# Troubleshooting\n## Errors\n| `is there` | [A](../../a.md) |\n",
	})
	for name, c := range map[string]struct{ query, want string }{
		"short code":              {"ERROR (0xab)", "#0x00ab"},
		"decimal code":            {`{"desc":"x","code":171}`, "#0x00ab"},
		"code without 0x":         {"00AB", "#0x00ab"},
		"labelled, without 0x":    {"Error 00ab", "#0x00ab"},
		"bare decimal code":       {" 171 ", "#0x00ab"},
		"code with the sign bit":  {"failed [0x800000AB]", "#0x00ab"},
		"the same without 0x":     {"800000ab", "#0x00ab"},
		"the same as an int32":    {"errno: -2147483477", "#0x00ab"},
		"a number in a sentence":  {"after 171 days", ""},
		"unknown code":            {"0xac: is here", "#0x0001"},
		"an address is no code":   {"0x00ab0000", ""},
		"the longer text first":   {"x: it is here", "#0x00ab #0x0001"},
		"the code over the text":  {"x: it is here (0x1)", "#0x0001"},
		"a symptom over the code": {"x: is there (0xab)", "a #0x00ab"},
	} {
		var got []string
		for _, hit := range x.Search(c.query) {
			got = append(got, strings.TrimPrefix(hit.Topic, ErrorCodes))
		}
		if want := strings.Fields(c.want); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestCommentsAreSearchedButNotShown(t *testing.T) {
	const symptoms = "# Troubleshooting\n## Leaks\n| A pump leaks. <!-- drips --> | [Seal](../../d.md) <!-- x --> |\n"
	pages := map[string]string{"d": "# D\n<!-- generated -->\n", "guides/repair/troubleshooting": symptoms}
	if hits := indexOf(t, pages).Search("drip"); !slices.Equal(hits, []Hit{{"d", "D", ""}}) {
		t.Errorf("got %q", hits)
	}
	if text, _ := load(t, pages).Read(Troubleshooting, ""); !strings.HasSuffix(text, "| A pump leaks. | [Seal](d) |\n") {
		t.Errorf("got %q", text)
	}
}

func TestHits(t *testing.T) {
	page := "# Plant\n"
	for i := range 16 {
		page += fmt.Sprintf("## Part %d\n\npump pump pump\n- `Pumps` have [seals](a.md)%s\nseal pump\n", i, strings.Repeat(" x", 28))
	}
	hits := indexOf(t, map[string]string{"a": page}).Search("pump seal")
	want := Hit{"a#part-0", "Plant: Part 0", "Pumps have seals" + strings.Repeat(" x", 27) + " …"}
	if len(hits) != 15 || hits[0] != want {
		t.Errorf("got %d hits: %v", len(hits), hits)
	}
}
