package mnode

import (
	"regexp"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Labels say where a dnode stands, so that the replicas of a group can be kept apart (M1).
type Labels struct {
	Site string `json:",omitempty"` // typed as dc
	Rack string `json:",omitempty"`
}

var labelForm = regexp.MustCompile(`^\s*(dc|rack)\s*=\s*([a-z0-9._-]{1,32})\s*$`)

// ParseLabels reads "rack=7,dc=b", in any case. Either may be missing, or both. Any other
// key is an *Error: mistyped, it would protect nothing.
func ParseLabels(text string) (Labels, error) {
	values := map[string]string{}
	for part := range strings.FieldsFuncSeq(strings.ToLower(text), func(r rune) bool { return r == ',' }) {
		m := labelForm.FindStringSubmatch(part)
		if m == nil || values[m[1]] != "" {
			return Labels{}, fail(CodeParameter, "Invalid parameters: label %.40q: want 'rack=7,dc=b', each key once, with up to 32 letters, digits, dots and dashes", part)
		}
		values[m[1]] = m[2]
	}
	return Labels{Site: values["dc"], Rack: values["rack"]}, nil
}

// String is what ParseLabels reads.
func (l Labels) String() string {
	var parts []string
	if l.Rack != "" {
		parts = append(parts, "rack="+l.Rack)
	}
	if l.Site != "" {
		parts = append(parts, "dc="+l.Site)
	}
	return strings.Join(parts, ",")
}

// SetLabels replaces the labels of a dnode.
type SetLabels struct {
	Dnode  id.Host
	Labels Labels
}

func (c SetLabels) apply(v *View, _ time.Time) Result {
	if d, ok := v.Dnode(c.Dnode); !ok || d.Dropped {
		return refuse(CodeNoDnode, "Dnode does not exist: %d", c.Dnode)
	}
	v.dnode(c.Dnode).Labels = c.Labels
	return Result{}
}
