package main

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/test/bench/steady"
)

const (
	tables    = 64
	fillBytes = 1000 // length of the text in each row
	fillRows  = 200  // per statement
	// fillConcurrency keeps the disk busy and the group's queue short.
	fillConcurrency = 4
)

// fill writes size bytes of rows with random text.
func fill(ctx context.Context, host string, size int) error {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(fillConcurrency)
	c := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: fillConcurrency}}
	for i := range size / (fillBytes * fillRows) {
		all.Go(func() error {
			var b strings.Builder
			fmt.Fprintf(&b, "INSERT INTO d.f%d VALUES", i%tables)
			noise := rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(i >> 16)})
			text := make([]byte, fillBytes/2)
			for row := range fillRows {
				_, _ = noise.Read(text) // never fails
				fmt.Fprintf(&b, "(%d,'%s')", steady.Epoch+int64(i*fillRows+row), hex.EncodeToString(text))
			}
			return steady.Insert(ctx, c, host, b.String())
		})
	}
	return all.Wait()
}
