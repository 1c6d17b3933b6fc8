package sites

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file implements tnode drill: it makes the other site primary (a switchover) and then
// switches back. Meanwhile a Load writes numbered rows, to measure stalls and detect lost writes.
//
// Invariant: a drill writes only to a database that it has created under a random name.

const drillVgroups = 4

// Drill switches to the other site and back, and prints its measurements. If a step fails, a write
// stalls for maxStall or ctx ends, it restores the original primary site and returns an error. Lost
// rows are an error too. In every case it removes its database.
func (t *Tool) Drill(ctx context.Context, maxStall time.Duration) (err error) {
	began, detached := time.Now(), context.WithoutCancel(ctx)
	m, err := t.mode(ctx)
	if err != nil {
		return err
	}
	if len(m.Sites) != 2 {
		return fmt.Errorf("a drill needs two sites, and the cluster has %d: see SHOW PLACEMENT", len(m.Sites))
	}
	primary, other := m.PrimarySite, m.Sites[0].Name
	if other == primary {
		other = m.Sites[1].Name
	}
	if err := t.Check(ctx, other); err != nil {
		return err
	}

	suffix := strings.ToLower(rand.Text()[:12])
	database := "drill_" + suffix
	err = t.exec(detached, fmt.Sprintf("CREATE DATABASE IF NOT EXISTS %s REPLICA 2 VGROUPS %d REPLICATE 0", database, drillVgroups))
	defer func() { err = errors.Join(err, t.removeDatabase(detached, suffix)) }()
	if err != nil {
		return fmt.Errorf("create database %s: %w", database, err)
	}
	t.print("created", "database "+database)
	load, err := NewLoad(ctx, t.Client, database, drillVgroups)
	if err != nil {
		return err
	}
	if err := t.AwaitReady(ctx, other); err != nil {
		return err
	}

	var transfers []string
	stall, err := load.During(ctx, maxStall, func(ctx context.Context) (err error) {
		stop := context.AfterFunc(ctx, func() { t.print("aborting", context.Cause(ctx).Error()) })
		defer stop()
		transfers, err = t.switchAndReturn(ctx, other, primary)
		return err
	})
	if err != nil {
		err = errors.Join(fmt.Errorf("the drill was aborted: %w", err), t.restorePrimary(detached, primary))
	}
	acked, lost, countErr := load.Count(detached)
	if countErr != nil {
		return errors.Join(err, countErr)
	}
	t.print("total time       ", fmt.Sprintf("%.1f s", time.Since(began).Seconds()))
	for _, transfer := range transfers {
		t.print("leader transfer  ", transfer)
	}
	t.print("longest stall    ", fmt.Sprintf("%d ms", stall.Milliseconds()))
	t.print("rows lost        ", fmt.Sprintf("%d of %d", lost, acked))
	if lost != 0 {
		err = errors.Join(err, errors.New("acknowledged rows were lost"))
	}
	return err
}

// switchAndReturn runs both switchovers, and describes each one that it has completed.
func (t *Tool) switchAndReturn(ctx context.Context, other, primary string) (transfers []string, _ error) {
	for _, to := range []string{other, primary} {
		if to == primary {
			if err := t.AwaitReady(ctx, to); err != nil {
				return transfers, err
			}
			ctx = context.WithoutCancel(ctx) // a rollback would lead away from the original site
		}
		took, err := t.switchTo(ctx, to)
		if err != nil {
			return transfers, err
		}
		transfers = append(transfers, fmt.Sprintf("%d ms to site %s", took.Milliseconds(), to))
	}
	return transfers, nil
}

// restorePrimary sets the primary site without pre-checks, because the fault that has aborted the
// drill may fail them.
func (t *Tool) restorePrimary(ctx context.Context, site string) error {
	statement := (&sql.AlterPrimarySite{Site: site}).String()
	if err := t.exec(ctx, statement); err != nil {
		return fmt.Errorf("restore the primary site: %w; run %s", err, statement)
	}
	t.print("restored", "site "+site+" is primary")
	return (&masterCountPrinter{tool: t}).await(ctx, site)
}

// removeDatabase drops the drill's database, if it exists, and deletes it from the trash.
func (t *Tool) removeDatabase(ctx context.Context, suffix string) error {
	for _, statement := range []string{"DROP DATABASE drill_" + suffix, "PURGE DATABASE drill_" + suffix} {
		if err := t.exec(ctx, statement); err != nil && !hasCode(err, int(meta.CodeNoDatabase)) {
			return fmt.Errorf("remove the drill's database: %w; run %s", err, statement)
		}
	}
	return nil
}
