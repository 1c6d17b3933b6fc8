package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"
)

// This is the example in DolphinDB's replication guide: one row for each security and minute.
const (
	securities, minutes    = 5000, 242
	securitiesPerStatement = 20
	opening                = 1_700_000_000_000
)

// tradingDay measures the time from the first INSERT until the sink has all rows. The INSERTs also
// create the tables.
func (b *bench) tradingDay(ctx context.Context) error {
	err := b.execAndSync(ctx, "CREATE STABLE "+piped+".bars (ts TIMESTAMP, opened DOUBLE, high DOUBLE, low DOUBLE, closed DOUBLE, volume INT) TAGS (security INT)")
	if err != nil {
		return err
	}
	statements := bars()
	var all errgroup.Group
	all.SetLimit(connections)
	began := time.Now()
	for _, statement := range statements {
		all.Go(func() error {
			_, err := b.atSource.Exec(ctx, statement)
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	written := time.Since(began)
	if err := b.awaitSync(ctx); err != nil {
		return err
	}
	if err := b.checkRowCount(ctx, "bars", securities*minutes); err != nil {
		return err
	}
	fmt.Printf("  %d rows acknowledged %.2f s, and counted at the sink %.2f s after the first INSERT\n", securities*minutes, written.Seconds(), time.Since(began).Seconds())
	return nil
}

func bars() (statements []string) {
	random := rand.New(rand.NewPCG(1, 0))
	for first := 0; first < securities; first += securitiesPerStatement {
		text := []byte("INSERT INTO")
		for s := first; s < first+securitiesPerStatement; s++ {
			text = fmt.Appendf(text, " %s.s%d USING %[1]s.bars TAGS (%[2]d) VALUES ", piped, s)
			for m := range int64(minutes) {
				price := 100 + 10*random.Float64()
				text = fmt.Appendf(text, "(%d,%.2f,%.2f,%.2f,%.2f,%d)", opening+m*60_000,
					price, price+random.Float64(), price-random.Float64(), price+random.Float64()/10, random.IntN(100_000))
			}
		}
		statements = append(statements, string(text))
	}
	return statements
}
