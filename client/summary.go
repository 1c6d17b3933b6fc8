package client

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"strconv"
)

// Summary says what a database holds. Clusters that have the same writes have equal ones, whatever their
// numbers of vgroups. The same values, written to each cluster apart, are not the same writes.
type Summary struct {
	Tables      uint64 `json:"tables"`      // and super tables
	Definitions uint64 `json:"definitions"` // a checksum of their columns, in any order, and tags
	Rows        uint64 `json:"rows"`
	Sum         uint64 `json:"sum"` // a checksum of the rows
}

// Summary has all rows of a database read whose timestamp is oldest or later, in the database's precision.
// It takes READ on the database. Rows that are written meanwhile may or may not count. The client's hosts
// must be of one cluster.
func (c *Client) Summary(ctx context.Context, database string, oldest int64) (Summary, error) {
	return c.SummaryBetween(ctx, database, oldest, math.MaxInt64)
}

// SummaryBetween is Summary without the rows from the timestamp before on, where writers may be at work.
func (c *Client) SummaryBetween(ctx context.Context, database string, oldest, before int64) (Summary, error) {
	var sum Summary
	params := url.Values{"database": {database}, "oldest": {strconv.FormatInt(oldest, 10)}, "before": {strconv.FormatInt(before, 10)}}
	for {
		body, err := c.Get(ctx, "/api/v1/summary?"+params.Encode())
		if err != nil {
			return Summary{}, err
		}
		var page struct {
			Summary
			Next string `json:"next"`
		}
		err = json.NewDecoder(body).Decode(&page)
		body.Close()
		if err != nil {
			return Summary{}, fmt.Errorf("read the summary of %s: %w", database, err)
		}
		sum = Summary{sum.Tables + page.Tables, sum.Definitions + page.Definitions, sum.Rows + page.Rows, sum.Sum + page.Sum}
		if page.Next == "" {
			return sum, nil
		}
		params.Set("from", page.Next)
	}
}
