package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/conf"
)

func TestMachineZoneHasAName(t *testing.T) {
	link := filepath.Join(t.TempDir(), "localtime")
	t.Setenv("TZ", "CST-8") // the time package would fall back to UTC
	if got := machineZone(link).String(); got != "Etc/GMT-8" {
		t.Errorf("TZ=CST-8: got %s, want Etc/GMT-8", got)
	}
	t.Setenv("TZ", "Asia/Tokyo")
	byVariable := machineZone(link)
	if err := errors.Join(os.Unsetenv("TZ"), os.Symlink("../usr/share/zoneinfo/Europe/Berlin", link)); err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprint(byVariable, machineZone(link), machineZone(link+".none")), "Asia/Tokyo Europe/Berlin Local"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestZone(t *testing.T) {
	for name, ok := range map[string]bool{"": true, "UTC": true, "Mars/Olympus": false} {
		if _, err := Zone(conf.Config{Timezone: name}); (err == nil) != ok {
			t.Errorf("timezone %q: got %v, want valid: %v", name, err, ok)
		}
	}
}
