package schemaless

import (
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// IsSeries reports whether t is the table of a collector's series. No flag records that, so the answer
// is the same for tables from a collector, from a backup and from a pipe.
//
// The name alone is not enough, because applications also name tables by a hash. The super table must
// have the form that a protocol creates, or the name must be the one that TableName gives to the tags.
func IsSeries(t *catalog.Table) bool {
	if !t.HasSeriesName() {
		return false
	}
	s := t.Schema()
	fromLines := s.Time.Name == "_ts"
	fromRemoteWrite := IsRemoteWriteName(t.Stable.Name) && s.Tags()[0].Name == "labels"
	if fromLines || fromRemoteWrite {
		return true
	}
	var labels []Label
	for i, v := range t.TagsIn(s) {
		if !v.IsNull() {
			labels = append(labels, Label{Name: s.Tags()[i].Name, Value: v.Text})
		}
	}
	name, err := TableName(t.Stable.Name, labels)
	return err == nil && name == t.Name
}
