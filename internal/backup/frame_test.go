package backup

import (
	"fmt"
	"strings"
	"testing"
)

func TestDecodeFrameReportsDamageOnce(t *testing.T) {
	for i := range (Frame{KindTables, []byte("rows")}).Append(nil) {
		b := Frame{KindTables, []byte("rows")}.Append(nil)
		b[i] ^= 1
		if _, err := DecodeFrame(b); strings.Count(fmt.Sprint(err), ErrCorrupt.Error()) != 1 {
			t.Errorf("byte %d: got %v, want %q once", i, err, ErrCorrupt)
		}
	}
}
