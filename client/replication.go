package client

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"strconv"
	"time"
)

// Replication is what a cluster ships to others, and what others ship to it.
type Replication struct {
	Pipes   []Pipe       `json:"pipes,omitempty"` // by name
	Sources []PipeSource `json:"sources,omitempty"`
}

// The states of a pipe or stream say whether it is meant to run.
const (
	PipeEnabled  = "ENABLED"
	PipeDisabled = "DISABLED" // by an operator
	PipeStopped  = "STOPPED"  // after too many refusals; it tries once a minute
)

// The statuses say what it does.
const (
	PipeRunning     = "RUNNING" // the sink lacks nothing but Diff
	PipeRepairing   = "REPAIRING"
	PipeInterrupted = "INTERRUPTED"
	PipePaused      = "PAUSED"
)

// PipeHealth is how a stream does; of a pipe, how its worst stream does.
type PipeHealth struct {
	State       string `json:"state"`
	Status      string `json:"status"`
	Refusals    int    `json:"refusals"` // in a row
	MaxRefusals int    `json:"max_refusals"`
	Diff        uint64 `json:"diff"` // entries of the log that the sink lacks; of a pipe the sum
	// RunwaySeconds is for how long the log can be held at the present rate of writes; nil: not known.
	RunwaySeconds *int64 `json:"runway_seconds,omitempty"`
	Note          string `json:"note,omitempty"` // the reason, and what to type
}

// Refused is the refusals as people read them, such as 3/30.
func (h PipeHealth) Refused() string { return fmt.Sprintf("%d/%d", h.Refusals, h.MaxRefusals) }

// Pipe is a row of SHOW PIPES, with all that belongs to it.
type Pipe struct {
	Name string `json:"name"`
	PipeHealth
	Sink        []string     `json:"sink"`
	SinkCluster string       `json:"sink_cluster,omitempty"` // empty: it has never answered
	Databases   []string     `json:"databases"`              // "*" stands for all
	Created     time.Time    `json:"created"`
	Skips       int          `json:"skips"`
	Streams     []PipeStream `json:"streams,omitempty"`
	Tasks       []PipeTask   `json:"tasks,omitempty"` // unfinished ones first, then the newest
	Metrics     PipeMetrics  `json:"metrics"`
}

// PipeStream is a pipe at one vgroup.
type PipeStream struct {
	Database string `json:"database"`
	Vgroup   uint32 `json:"vgroup"`
	Task     string `json:"task"` // the next one
	PipeHealth
	Source        string `json:"source"` // the host that leads the vgroup; empty: none has answered
	Current       uint64 `json:"current"`
	Latest        uint64 `json:"latest"`
	RepairPercent *int64 `json:"repair_percent,omitempty"` // nil: none is under way
	MendedRows    int64  `json:"mended_rows"`              // by the last repair
}

// PipeTask is one batch of a stream.
type PipeTask struct {
	Task         string    `json:"task"`
	Database     string    `json:"database"`
	Vgroup       uint32    `json:"vgroup"`
	Kind         string    `json:"kind"`  // ship, compare
	State        string    `json:"state"` // PENDING, FAILED, FINISHED, SKIPPED
	Last         uint64    `json:"last_entry"`
	Rows         int64     `json:"rows"`
	Ended        time.Time `json:"ended,omitzero"`
	Milliseconds float64   `json:"ms"`
	Details      string    `json:"details,omitempty"`
}

// PipeMetrics counts what a pipe has done. Each host counts its part, from its start on.
type PipeMetrics struct {
	Tasks    int64   `json:"tasks"`
	MeanMs   float64 `json:"mean_ms"` // of a task
	LagMs    float64 `json:"lag_ms"`  // the mean, from the first write of a task until the sink had it
	Bytes    int64   `json:"bytes"`
	Sent     int64   `json:"sent_rows"`
	Stored   int64   `json:"stored_rows"`
	Filtered int64   `json:"filtered_rows"` // not sent: the sink has them, or gets them from their origin
	Mended   int64   `json:"mended_rows"`   // those of the stored ones that a repair has brought
	TooOld   int64   `json:"too_old_rows"`  // for the sink's KEEP
	Dropped  int64   `json:"dropped_rows"`  // their table was, or one of their columns
	Skipped  int64   `json:"skipped_rows"`
	// Overruled ones have found a newer value or DELETE of another cluster at the sink.
	Overruled int64 `json:"overruled_rows"`
}

// PipeSource is a stream of another cluster that reaches this one. Pipe, Cluster and From are empty
// until it has greeted a host that still runs.
type PipeSource struct {
	Pipe      string    `json:"pipe"`
	Cluster   string    `json:"cluster"`
	From      string    `json:"from"`
	Database  string    `json:"database"`
	Vgroup    uint32    `json:"vgroup"`  // there
	Current   uint64    `json:"current"` // the last entry of its log that has arrived
	Delivered time.Time `json:"delivered"`
	Connected bool      `json:"connected"` // it has greeted lately
}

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
