package host

import (
	"maps"
	"net/http/httptest"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

func TestClosedPorts(t *testing.T) {
	open := httptest.NewServer(nil)
	defer open.Close()
	got := closedPorts(t.Context(), map[id.UUID]string{{1}: open.URL, {2}: "https://127.0.0.1:1", {3}: "", {4}: "http://a..invalid:6041"})
	if want := map[id.UUID]string{{2}: "127.0.0.1:1"}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
