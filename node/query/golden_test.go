package query

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/test/golden"
)

// During an upgrade, hosts of two versions exchange statements, rows and responses, so messages
// in the golden files must remain readable.
func TestWireFormatCompatibility(t *testing.T) {
	sent := RestoreRequest{Database: "d", Overwrite: true, Frame: backup.Frame{Kind: backup.KindTables, Payload: []byte{0, 0, 3, 0}}.Append(nil)}
	if r, _, err := decodeRestoreRequest(golden.CheckFormat(t, "restored.golden", sent.encode())); err != nil || !r.Overwrite {
		t.Errorf("restore request decoded as %+v, %v", r, err)
	}
}
