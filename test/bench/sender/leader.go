package sender

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// Prepare starts a pair, creates database d with two replicas, and runs statements. TDengine ignores
// vgroups: it creates one vgroup for the first 1,000 tables, when the first of them is created.
func Prepare(ctx context.Context, r *rig.Rig, vgroups int, statements ...string) error {
	if err := r.Up(ctx); err != nil {
		return err
	}
	create := "CREATE DATABASE d REPLICA 2"
	if !r.RunsTDengine() {
		create += fmt.Sprint(" VGROUPS ", vgroups)
	}
	for _, statement := range append([]string{create}, statements...) {
		if err := r.SQL(ctx, rig.A, statement); err != nil {
			return err
		}
	}
	return nil
}

// Leader waits until one host leads all vgroups of database d and all are in sync. vgroups is their
// number.
func Leader(ctx context.Context, r *rig.Rig, vgroups int) (leader, other string, err error) {
	inSync, leads := `"idle"`, `"master"`
	if r.RunsTDengine() {
		inSync, leads, vgroups = `"follower"`, `"leader"`, 1
	}
	c := &http.Client{Timeout: time.Second}
	for ctx.Err() == nil {
		body, err := r.Post(ctx, c, rig.A, "SHOW d.VGROUPS")
		if err == nil && strings.Count(body, inSync) == vgroups {
			switch vgroups { // IDs are assigned in order of joining, so dnode 1 is A
			case strings.Count(body, "1,"+leads):
				return rig.A, rig.B, nil
			case strings.Count(body, "2,"+leads):
				return rig.B, rig.A, nil
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	return "", "", errors.New("no host leads all vgroups in sync: see SHOW VGROUPS")
}
