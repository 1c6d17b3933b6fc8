package route

import "github.com/tarbitrator/tarbitrator/internal/unpack"

// TagHint allows a page of SELECT TAGS to omit tables, by the value of one tag or of one member of a JSON
// tag. It does not require that.
type TagHint struct {
	Tag string
	Key string // the member of a JSON tag; empty for other tags
	// Prefix makes the tables unnecessary whose value is a text that does not start with it.
	Prefix string
	// Distinct makes a table unnecessary if the page has another one with the same value.
	Distinct bool
}

// appendTagHint appends h.
//
//	tagHint = tag key prefix distinct:1
func appendTagHint(b []byte, h *TagHint) []byte {
	for _, text := range []string{h.Tag, h.Key, h.Prefix} {
		b = unpack.AppendPrefixed(b, text)
	}
	return append(b, Flag(h.Distinct, 1))
}

func (r *Reader) tagHint() *TagHint {
	return &TagHint{Tag: r.Text(MaxNameBytes), Key: r.Text(MaxNameBytes), Prefix: r.Text(MaxNameBytes), Distinct: r.Flags(1) != 0}
}
