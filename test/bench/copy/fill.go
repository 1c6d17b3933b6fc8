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
	fillBytes = 1000 // of the text in a row of the data
	fillRows  = 200  // of one statement
	// fillAtOnce keeps the disk busy and the queue of the group short.
	fillAtOnce = 4
)

// fill writes so many bytes of rows that nothing makes shorter.
func fill(ctx context.Context, host string, size int) error {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(fillAtOnce)
	c := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: fillAtOnce}}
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
