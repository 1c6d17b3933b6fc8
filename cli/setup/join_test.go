package setup

import "testing"

// The end of an address is no domain.
func TestJoinerOfAnAddressTakesAnAddress(t *testing.T) {
	if got, err := joinerName(t.Context(), nil, "127.66.6.1:6030"); got != "127.0.0.1" || err != nil {
		t.Errorf("got %q, %v, want the address of the loopback interface", got, err)
	}
}
