package host

import (
	"testing"
	"time"
)

// Readers of the Record do not block while a write hangs on the disk. Otherwise the watchdog would
// treat the host itself as hung.
func TestRecordIsReadWhileItIsWritten(t *testing.T) {
	r, err := OpenRecord(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	err = r.update(func(*recordData) {
		read := make(chan struct{})
		go func() {
			defer close(read)
			r.Identity()
		}()
		select {
		case <-read:
		case <-time.After(10 * time.Second):
			t.Error("a read blocked during a write")
		}
	})
	if err != nil {
		t.Error(err)
	}
}
