package steady

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// Prepare starts a cluster with the database d and the tables of a load.
func Prepare(ctx context.Context, r *rig.Rig, vgroups int) error {
	if err := r.Up(ctx); err != nil {
		return err
	}
	if err := r.SQL(ctx, rig.A, fmt.Sprintf("CREATE DATABASE d REPLICA 2 VGROUPS %d", vgroups)); err != nil {
		return err
	}
	for i := range Tables {
		if err := r.SQL(ctx, rig.A, fmt.Sprintf("CREATE TABLE d.t%d (ts TIMESTAMP, v DOUBLE, n BIGINT)", i)); err != nil {
			return err
		}
	}
	return nil
}

// AwaitSync waits until every vgroup has been in sync for SettleTime.
func AwaitSync(ctx context.Context, r *rig.Rig, vgroups int) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	c := &http.Client{Timeout: time.Second}
	for since := time.Now(); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		body, err := rig.PostSQL(ctx, c, r.EndPoint(rig.A), "SHOW d.VGROUPS")
		if err != nil || strings.Count(body, `"idle"`) != vgroups {
			since = time.Now()
		} else if time.Since(since) > SettleTime {
			return nil
		}
	}
	return errors.New("the pair did not get in sync: see SHOW VGROUPS")
}

// SettleTime is how long the cluster must be stable before a measurement.
const SettleTime = 3 * time.Second
