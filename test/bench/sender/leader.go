package sender

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// Leader waits until one host leads all vgroups of database d and all are in sync. vgroups is their
// number.
func Leader(ctx context.Context, r *rig.Rig, vgroups int) (leader, other string, err error) {
	c := &http.Client{Timeout: time.Second}
	for ctx.Err() == nil {
		body, err := rig.PostSQL(ctx, c, r.EndPoint(rig.A), "SHOW d.VGROUPS")
		if err == nil && strings.Count(body, `"idle"`) == vgroups {
			switch vgroups { // IDs are assigned in order of joining, so dnode 1 is A
			case strings.Count(body, `1,"master"`):
				return rig.A, rig.B, nil
			case strings.Count(body, `2,"master"`):
				return rig.B, rig.A, nil
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	return "", "", errors.New("no host leads all vgroups in sync: see SHOW VGROUPS")
}
