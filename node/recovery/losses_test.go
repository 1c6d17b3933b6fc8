package recovery

import (
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// The losses include the vgroups that exist only on the abandoned hosts.
func TestLossesOnOtherHosts(t *testing.T) {
	self, v := id.UUID{1}, &meta.View{}
	for i, m := range []meta.Member{{UUID: self}, {UUID: self, Joining: true}, {UUID: id.UUID{2}}} {
		v.Groups = append(v.Groups, meta.Group{ID: id.Group(i + 2), Database: "d", State: meta.Formed, Members: []meta.Member{m}})
	}
	got := addRemoteGroups([]Loss{{Group: 2}, {Group: 3}}, v, self)
	if want := []Loss{{Group: 2}, {Group: 3, Unfinished: true}, {Group: 4, Database: "d", Absent: true}}; !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
