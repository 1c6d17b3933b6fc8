package e2e

import (
	"net/http"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A restored database names new keys as the original does: motor.temp is another signal than motor_temp.
func TestRestoredDatabaseKeepsKeysApart(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	query(t, c, "CREATE DATABASE plant VGROUPS 1")
	checkPost(t, h, "/write?db=plant", "pump,id=1 motor_temp=20", http.StatusNoContent, "")
	backup := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", h.HTTP, backup)
	mustRunTnode(t, "restore", "-h", h.HTTP, "--as", "restored", backup)
	for _, database := range []string{"plant", "restored"} {
		checkPost(t, h, "/write?db="+database, "pump,id=1 motor.temp=99", http.StatusNoContent, "")
		checkCells(t, c, "SELECT SUM(motor_temp), SUM(`motor.temp`) FROM "+database+".pump", "20 99")
	}
}
