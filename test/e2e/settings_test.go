package e2e

import (
	"context"
	"net"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// dialAsMachineRoot returns a client on the Unix socket of h.
func dialAsMachineRoot(t *testing.T, h *process) *client.Client {
	config := client.DefaultConfig()
	config.User = ""
	config.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return api.DialSocket(ctx, h.Dir+"/data") }
	return programs.DialWith(t, config, h)
}

func TestUpdateSettingDetectsConcurrentChange(t *testing.T) {
	t.Parallel()
	h, _ := startSingle(t)
	root := dialAsMachineRoot(t, h)
	err := root.UpdateSetting(t.Context(), conf.BackupSchedule, func(string) (string, error) {
		return "loser", root.SetSetting(t.Context(), conf.BackupSchedule, "winner")
	})
	if err == nil {
		t.Error("the outdated update succeeded")
	}
	if got, err := root.Setting(t.Context(), conf.BackupSchedule); got != "winner" {
		t.Errorf("got %q, %v; want winner", got, err)
	}
}
