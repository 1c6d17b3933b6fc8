package attempt

import "testing"

func TestShowsCrash(t *testing.T) {
	for _, c := range []struct {
		name, content string
		want          bool
	}{
		{"orderly end", "", false},
		{"kill -9", "this 4\n", false},
		{"power cut", "earlier 7\n", false},
		{"OOM killer", "this 3\n", true},
		{"panic", "this 4\npanic: bug\n", true},
	} {
		if got := showsCrash(c.content, machineState{"this", "4"}); got != c.want {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
}
