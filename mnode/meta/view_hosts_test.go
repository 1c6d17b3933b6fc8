package meta

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The metadata does not show which hosts are running, so the message must not pick one of several.
func TestMissingDirectoryMessageNamesNoArbitraryHost(t *testing.T) {
	hosts := []Dnode{{ID: 1, EndPoint: "a:1", UUID: id.UUID{1}}, {ID: 2, EndPoint: "b:1", UUID: id.UUID{2}}, {ID: 3, EndPoint: "c:1", UUID: id.UUID{3}}}
	for n, want := range map[int]string{2: " on b:1", 3: " on another host"} {
		v := &View{Dnodes: hosts[:n]}
		if got := v.MissingDirectoryMessage(hosts[0], uuidA); !strings.HasSuffix(got, want) {
			t.Errorf("%d hosts: got %q, want the suffix %q", n, got, want)
		}
	}
}
