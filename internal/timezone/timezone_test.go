package timezone

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestMain gives the tests a zone directory. Package time reads ZONEINFO only once.
func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "zones")
	if err := errors.Join(err, os.Setenv("ZONEINFO", dir)); err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	m.Run()
}

func TestRulesSurviveAnUpdate(t *testing.T) {
	dir := os.Getenv("ZONEINFO")
	for _, hours := range []uint32{2, 3} {
		// A TZif file with one offset, named X.
		file := append([]byte("TZif"), make([]byte, 16)...)
		for _, n := range []uint32{0, 0, 0, 0, 1, 2, hours * 3600} {
			file = binary.BigEndian.AppendUint32(file, n)
		}
		if err := os.WriteFile(filepath.Join(dir, "Plant"), append(file, 0, 0, 'X', 0), 0o600); err != nil {
			t.Fatal(err)
		}

		zone, err := Load("Plant")
		if err != nil {
			t.Fatal(err)
		}
		if got := time.Unix(0, 0).In(zone).Hour(); got != 2 {
			t.Errorf("with %d hours in the file: got %d, want the first rule", hours, got)
		}
	}

	for _, name := range []string{"./Plant", "Europe//Berlin", "Nowhere"} {
		if _, err := Load(name); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}
