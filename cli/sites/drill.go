package sites

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements tnode drill: it moves all masters to the other site or host, and then back.
// Meanwhile a Load writes numbered rows, to measure stalls and detect lost writes.
//
// Invariant: a drill writes only to a database that it has created under a random name.

const drillVgroups = 4

// A handover moves all masters between two sides, which are sites or the hosts of a pair.
type handover interface {
	// checks runs the pre-checks of a move to a side.
	checks(ctx context.Context, to string) ([]client.Check, error)
	// move makes a side lead all groups, and returns how long that took.
	move(ctx context.Context, to string) (time.Duration, error)
	// restore cleans up after an aborted drill that began with the masters at home.
	restore(ctx context.Context, home string) error
	// name returns the display name of a side.
	name(side string) string
}

// siteHandover moves the masters by a switchover.
type siteHandover struct{ *Tool }

func (t siteHandover) name(site string) string { return "site " + site }

func (t siteHandover) move(ctx context.Context, to string) (time.Duration, error) {
	return t.switchTo(ctx, to)
}

// planDrill returns the handover that suits the cluster, the side that leads now, and the other one.
func (t *Tool) planDrill(ctx context.Context) (h handover, home, other string, _ error) {
	m, err := t.mode(ctx)
	switch {
	case err != nil:
		return nil, "", "", err
	case len(m.Sites) != 2 || m.PrimarySite == "":
		return t.planPairDrill(ctx)
	case m.Sites[0].Name == m.PrimarySite:
		return siteHandover{t}, m.PrimarySite, m.Sites[1].Name, nil
	}
	return siteHandover{t}, m.PrimarySite, m.Sites[0].Name, nil
}

// Drill moves the masters to the other site or host and back, prints its measurements, and records
// its success in the cluster. If a step fails, a write stalls for maxStall or ctx ends, it undoes its
// settings and returns an error. Lost rows are an error too. In every case it removes its database.
func (t *Tool) Drill(ctx context.Context, maxStall time.Duration) error {
	if err := t.drill(ctx, maxStall); err != nil {
		return err
	}
	t.print("result           ", "passed")
	if err := t.exec(ctx, (&sql.DrillPassed{}).String()); err != nil {
		t.print("warning", "the drill passed, but tnode status will not show it: "+err.Error())
	}
	return nil
}

func (t *Tool) drill(ctx context.Context, maxStall time.Duration) (err error) {
	began, detached := time.Now(), context.WithoutCancel(ctx)
	h, primary, other, err := t.planDrill(ctx)
	if err != nil {
		return err
	}
	if err := t.check(ctx, h, other); err != nil {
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
	if err := t.awaitReady(ctx, h, other); err != nil {
		return err
	}

	var transfers []string
	stall, err := load.During(ctx, maxStall, func(ctx context.Context) (err error) {
		stop := context.AfterFunc(ctx, func() { t.print("aborting", context.Cause(ctx).Error()) })
		defer stop()
		transfers, err = t.switchAndReturn(ctx, h, other, primary)
		return err
	})
	if err != nil {
		err = errors.Join(fmt.Errorf("the drill was aborted: %w", err), h.restore(detached, primary))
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
func (t *Tool) switchAndReturn(ctx context.Context, h handover, other, primary string) (transfers []string, _ error) {
	for _, to := range []string{other, primary} {
		if to == primary {
			if err := t.awaitReady(ctx, h, to); err != nil {
				return transfers, err
			}
			ctx = context.WithoutCancel(ctx) // a rollback would lead away from the original site
		}
		took, err := h.move(ctx, to)
		if err != nil {
			return transfers, err
		}
		transfers = append(transfers, fmt.Sprintf("%d ms to %s", took.Milliseconds(), h.name(to)))
	}
	return transfers, nil
}

// restore sets the primary site without pre-checks, because the fault that has aborted the
// drill may fail them.
func (t siteHandover) restore(ctx context.Context, site string) error {
	statement := (&sql.AlterPrimarySite{Site: site}).String()
	if err := t.exec(ctx, statement); err != nil {
		return fmt.Errorf("restore the primary site: %w; run %s", err, statement)
	}
	t.print("restored", "site "+site+" is primary")
	return (&masterCountPrinter{tool: t.Tool}).await(ctx, site)
}

// removeDatabase permanently deletes the drill's database, if it exists.
func (t *Tool) removeDatabase(ctx context.Context, suffix string) error {
	statement := "DROP DATABASE drill_" + suffix + " PURGE"
	if err := t.exec(ctx, statement); err != nil && !hasCode(err, int(errcode.NoDatabase)) {
		return fmt.Errorf("remove the drill's database: %w; run %s", err, statement)
	}
	return nil
}
