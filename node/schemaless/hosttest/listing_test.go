package hosttest

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// An import learns all its rejected lines, unless a smaller request could store one of them.
func TestImportLearnsRejectedLines(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	config := client.DefaultConfig()
	config.EndPoints, config.Import = []string{h.HTTP}, true
	importer, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	defer importer.Close()

	at := linesTime.UnixNano()
	lines := fmt.Sprintf("m v=1,s=\"a\nb\" %d\nm v=true %d\nm v= 1\nm v=1 1\n", at, at+1e9)
	rounded := fmt.Sprintf("m v=2 %d\nm v=3 %d\n", at+2e9, at+2e9+1)
	for _, test := range []struct {
		sender *client.Client
		lines  string
		want   []int
	}{{importer, lines, []int{3, 4, 5}}, {importer, lines + rounded, nil}, {c, lines, nil}} {
		rejection, err := test.sender.WriteLines(t.Context(), "d", "ns", []byte(test.lines))
		if got := slices.Sorted(maps.Keys(rejection.Reasons())); err != nil || rejection.Count < 3 || !slices.Equal(got, test.want) {
			t.Errorf("%q: got %+v with the lines %v, and %v; want %v", test.lines, rejection, got, err, test.want)
		}
	}
}
