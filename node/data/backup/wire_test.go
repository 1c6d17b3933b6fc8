package backup

import (
	"encoding/binary"
	"testing"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// During an upgrade, hosts of two versions exchange statements, rows and responses, so messages
// in the golden files must remain readable.
func TestWireFormatCompatibility(t *testing.T) {
	sent := RestoreRequest{Database: "d", Overwrite: true, Frame: format.Frame{Kind: format.KindTables, Payload: []byte{0, 0, 3, 0}}.Append(nil)}
	if r, _, err := decodeRestoreRequest(golden.CheckFormat(t, "restored.golden", sent.encode())); err != nil || !r.Overwrite {
		t.Errorf("restore request decoded as %+v, %v", r, err)
	}
}

// FuzzRelay checks that a chunk request without a base is accepted only if it has two numbers followed by
// whole digests.
func FuzzRelay(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(binary.LittleEndian.AppendUint64(make([]byte, 8), 3))
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _, known, err := decodeRelay(b)
		if known.Days == nil && known.Versions == nil && (err == nil) != (len(b) >= 16 && len(b)%16 == 0 && len(b) <= 16+16*format.MaxDigests) {
			t.Errorf("%x: %v", b, err)
		}
	})
}

// FuzzRestored checks that a restore request is rejected or decodes with the options that were sent.
func FuzzRestored(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte("frame"), false)
	f.Add(format.Frame{Kind: format.KindTables, Payload: []byte{0, 0, 3, 0}}.Append(nil), true)
	f.Fuzz(func(t *testing.T, frame []byte, overwrite bool) {
		sent := RestoreRequest{Database: "d", Overwrite: overwrite, Frame: frame}
		r, _, err := decodeRestoreRequest(sent.encode())
		if err == nil && (r.Database != "d" || r.Overwrite != overwrite) {
			t.Fatalf("got %+v, want %+v", r, sent)
		}
		_, _, _ = decodeRestoreRequest(frame)
	})
}
