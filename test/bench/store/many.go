package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// These benchmarks create many tables from one client, a thousand per statement.

func manyTables() string { return fmt.Sprintf("%d,000 tables: ", *thousands) }

// forAll runs one statement for every thousand tables.
func (t *trial) forAll(ctx context.Context, statement func(first int64) []byte) error {
	for n := range int64(*thousands) {
		if err := t.exec(ctx, statement(n*series)); err != nil {
			return err
		}
	}
	return nil
}

// fill gives each table a row.
func (t *trial) fill(ctx context.Context, l load) error {
	t.rows += int64(*thousands) * series
	return t.forAll(ctx, func(first int64) []byte { return l.appendInsert(nil, first, 0) })
}

func (t *trial) autocreate(ctx context.Context) error {
	start := time.Now()
	if err := t.fill(ctx, using); err != nil {
		return err
	}
	t.record(manyTables()+"made by INSERT ... USING, s", time.Since(start).Seconds())
	return nil
}

func (t *trial) create(ctx context.Context) error {
	start := time.Now()
	err := t.forAll(ctx, func(first int64) []byte {
		b := []byte("CREATE TABLE")
		for n := range int64(series) {
			b = appendTable(b, first+n, true)
		}
		return b
	})
	if err != nil {
		return err
	}
	t.record(manyTables()+"made by CREATE TABLE, s", time.Since(start).Seconds())
	if err := t.fill(ctx, wide); err != nil {
		return err
	}
	a, errA := t.rig.ResidentBytes(rig.A)
	b, errB := t.rig.ResidentBytes(rig.B)
	if err := errors.Join(errA, errB); err != nil {
		return err
	}
	t.record(manyTables()+"resident with a row in each, the larger host, MB", float64(max(a, b))/1e6)
	return t.restart(ctx)
}

// restart kills both hosts and measures the time until the newest tables, in all vgroups, accept
// rows again.
func (t *trial) restart(ctx context.Context) error {
	if err := errors.Join(t.rig.Kill(rig.A), t.rig.Kill(rig.B)); err != nil {
		return err
	}
	start := time.Now()
	if err := errors.Join(t.rig.Start(rig.A), t.rig.Start(rig.B)); err != nil {
		return err
	}
	insert := wide.appendInsert(nil, int64(*thousands-1)*series, 1)
	if err := retry(ctx, func() error { return t.exec(ctx, insert) }); err != nil {
		return err
	}
	t.rows += series
	t.record(manyTables()+"back after kill -9 of both, s", time.Since(start).Seconds())
	return nil
}
