package manual

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// The topic of any text names a code, and that code leads to the same topic.
func FuzzErrorTopic(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("DB error: table does not exist [0x60B]")
	f.Add(`{"code": 1547, "desc": "0xFFFFF"}`)
	f.Fuzz(func(t *testing.T, text string) {
		topic := firstErrorTopic(text)
		code, found := strings.CutPrefix(topic, ErrorCodes+"#")
		if topic != "" && (!found || ErrorTopic(code) != topic) {
			t.Errorf("%q has the topic %q, and its code has %q", text, topic, ErrorTopic(code))
		}
	})
}
