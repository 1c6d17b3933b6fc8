package rebuild

import (
	"encoding/hex"
	"testing"
)

// Stored backups have these values. With others, the next backup would report them all as changed.
func TestMACIsStable(t *testing.T) {
	for want, got := range map[string][]byte{
		"566a77e20cbcdbe39fcc259b2e2a41ab410f868ad773aa21fd8b921502de80c2": mac("key", []byte("sum")),
		"c30125eedf64d6a3eda7af6e079a87f5d55a863bba80a49927836fcca41d6639": keyID("key"),
	} {
		if hex.EncodeToString(got) != want {
			t.Errorf("got %x, want %s", got, want)
		}
	}
}
