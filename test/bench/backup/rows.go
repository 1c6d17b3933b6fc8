package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/bench/steady"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const (
	fillTables      = 100
	fillRows        = 10_000 // per statement; one statement per table makes a million
	fillConcurrency = 4
)

// fill writes sensor-like rows, one per second, that end where the load's timestamps begin.
func fill(ctx context.Context, r *rig.Rig) error {
	if err := r.SQL(ctx, rig.A, "CREATE STABLE d.sensors (ts TIMESTAMP, v DOUBLE, n INT) TAGS (place INT)"); err != nil {
		return err
	}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(fillConcurrency)
	c := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: fillConcurrency}}
	for i := 0; i < *million*fillTables && ctx.Err() == nil; i++ {
		all.Go(func() error { return steady.Insert(ctx, c, r.EndPoint(rig.A), statement(i)) })
	}
	return all.Wait()
}

func statement(i int) string {
	b := fmt.Appendf(make([]byte, 0, 32*fillRows), "INSERT INTO d.s%d USING d.sensors TAGS (%[1]d) VALUES ", i%fillTables)
	first, noise := steady.Epoch-int64(*million-i/fillTables)*fillRows*1000, rand.New(rand.NewPCG(uint64(i), 0))
	for row := range int64(fillRows) {
		b = strconv.AppendInt(append(b, '('), first+row*1000, 10)
		b = strconv.AppendInt(append(b, ",20."...), 10+noise.Int64N(90), 10)
		b = append(strconv.AppendInt(append(b, ','), noise.Int64N(50), 10), ')')
	}
	return string(b)
}

// contents holds the digests of the rows written by fill and by the load.
type contents struct{ filled, loaded digest }

type digest struct {
	rows int64
	sum  string
}

// contentsOf hashes the rows of fill, and the load's rows before a timestamp. It cannot use
// the digests of the replicas, because they cover versions, which a restore does not preserve.
func contentsOf(ctx context.Context, r *rig.Rig, before int64) (has contents, err error) {
	c, err := r.Client(rig.A)
	if err != nil {
		return has, err
	}
	defer c.Close()
	if has.loaded, err = hashTables(ctx, c, steady.Tables, "SELECT * FROM d.t%d WHERE ts < "+strconv.FormatInt(before, 10)); err != nil {
		return has, err
	}
	has.filled, err = hashTables(ctx, c, fillTables, "SELECT ts, v, n, place FROM d.s%d")
	return has, err
}

// hashTables hashes the results of a query, which is formatted with each table's number.
func hashTables(ctx context.Context, c *client.Client, tables int, query string) (d digest, err error) {
	sum := sha256.New()
	for i := range tables {
		rows, err := c.Query(ctx, fmt.Sprintf(query, i))
		if err != nil {
			return d, err
		}
		fmt.Fprintln(sum, rows.Data)
		d.rows += int64(len(rows.Data))
	}
	d.sum = hex.EncodeToString(sum.Sum(nil))
	return d, nil
}
