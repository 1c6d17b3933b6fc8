package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/bench/steady"
	"github.com/tarbitrator/tarbitrator/test/rig"
)

const (
	fillTables = 100
	fillRows   = 10_000 // of one statement: one for each table makes a million
	fillAtOnce = 4
)

// fill writes what sensors have given, a row a second, up to where the load begins.
func fill(ctx context.Context, r *rig.Rig) error {
	if err := r.SQL(ctx, rig.A, "CREATE STABLE d.sensors (ts TIMESTAMP, v DOUBLE, n INT) TAGS (place INT)"); err != nil {
		return err
	}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(fillAtOnce)
	c := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: fillAtOnce}}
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

// contents is what a cluster has of the rows of fill, and of those of the load.
type contents struct{ filled, loaded digest }

type digest struct {
	rows int64
	sum  string
}

// contentsOf reads the load's rows before a timestamp. Then it drops their tables, which the load
// has written to after the backup, too, and has the host sum up all that is left.
func contentsOf(ctx context.Context, r *rig.Rig, before int64) (has contents, err error) {
	c, err := r.Client(rig.A)
	if err != nil {
		return has, err
	}
	defer c.Close()
	sum := sha256.New()
	for i := range steady.Tables {
		rows, err := c.Query(ctx, fmt.Sprintf("SELECT * FROM d.t%d WHERE ts < %d", i, before))
		if err != nil {
			return has, err
		}
		fmt.Fprintln(sum, rows.Data)
		has.loaded.rows += int64(len(rows.Data))
		if _, err := c.Exec(ctx, fmt.Sprint("DROP TABLE d.t", i)); err != nil {
			return has, err
		}
	}
	has.loaded.sum = hex.EncodeToString(sum.Sum(nil))
	if err := steady.InSync(ctx, r, vgroups); err != nil {
		return has, err
	}
	has.filled, err = replicaDigests(ctx, r.EndPoint(rig.A))
	return has, err
}

// replicaDigests are of every name, tag and value that a host's replicas hold.
func replicaDigests(ctx context.Context, host string) (d digest, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+host+"/api/v1/vnodes", http.NoBody)
	if err != nil {
		return d, err
	}
	req.SetBasicAuth(client.DefaultConfig().User, rig.Password)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return d, err
	}
	defer resp.Body.Close()
	var answer struct {
		Vnodes []struct {
			Rows   int64  `json:"rows"`
			Digest string `json:"digest"`
		} `json:"vnodes"`
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return d, fmt.Errorf("read the digests: %w", err)
	}
	for _, v := range answer.Vnodes {
		if v.Rows == 0 { // the metadata
			continue
		}
		if v.Digest == "" {
			return d, fmt.Errorf("a replica without a digest: %+v", answer)
		}
		d.rows, d.sum = d.rows+v.Rows, d.sum+v.Digest
	}
	return d, nil
}
