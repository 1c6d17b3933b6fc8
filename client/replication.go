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

// This file defines the JSON form of the replication status, which the server also uses, and the
// checksum requests that compare two clusters. A pipe replicates databases from a source cluster to
// a sink. It has one stream per vgroup, and a task is one batch of a stream.

// Replication is the status of a cluster's outgoing pipes and incoming streams.
//
// Unstable: it may change in any release.
type Replication struct {
	Pipes    []Pipe             `json:"pipes,omitempty"`    // sorted by name
	Sources  []PipeSource       `json:"sources,omitempty"`  // incoming streams
	Incoming []IncomingDatabase `json:"incoming,omitempty"` // the same by database, the worst first
}

// Values of PipeHealth.State, which indicates whether a pipe or stream is meant to run.
//
// Unstable: it may change in any release.
const (
	PipeEnabled  = "ENABLED"
	PipeDisabled = "DISABLED" // disabled by an operator
	PipeStopped  = "STOPPED"  // stopped after too many rejections; retries once a minute
)

// Values of PipeHealth.Status, which describes the current activity of a pipe or stream.
//
// Unstable: it may change in any release.
const (
	PipeRunning     = "RUNNING" // the sink is up to date except for Diff
	PipeDiscarding  = "DISCARDING"
	PipeResyncing   = "RESYNCING"
	PipeInterrupted = "INTERRUPTED"
	PipePaused      = "PAUSED"
)

// PipeHealth is the health of a stream. For a pipe, it is the health of the worst stream.
// These pairs of State and Status occur:
//
//	State      Status        meaning
//	ENABLED    RUNNING       shipping the log
//	ENABLED    DISCARDING    shipping the log, but the sink keeps discarding rows
//	ENABLED    RESYNCING     comparing all rows with the sink, or connecting for the initial sync
//	ENABLED    INTERRUPTED   retrying after a failure, reconnecting, or without a vgroup leader
//	STOPPED    INTERRUPTED   the sink has rejected MaxRefusals attempts in a row
//	DISABLED   PAUSED        stopped by an operator; for a pipe, all its streams are
//
// Unstable: it may change in any release.
type PipeHealth struct {
	State       string `json:"state"`
	Status      string `json:"status"`
	Refusals    int    `json:"refusals"`     // consecutive rejections by the sink
	MaxRefusals int    `json:"max_refusals"` // the value of Refusals at which State becomes PipeStopped
	Diff        uint64 `json:"diff"`         // log entries that the sink lacks; for a pipe, the sum over its streams
	// RunwaySeconds is how long the WAL can be retained at the current write rate, or nil if unknown.
	RunwaySeconds *int64 `json:"runway_seconds,omitempty"`
	Note          string `json:"note,omitempty"` // the cause and the command that resolves it
}

// Refused formats Refusals and MaxRefusals for display, such as 3/30.
func (h PipeHealth) Refused() string { return fmt.Sprintf("%d/%d", h.Refusals, h.MaxRefusals) }

// Pipe is a row of SHOW PIPES, together with the pipe's streams, tasks and metrics.
//
// Unstable: it may change in any release.
type Pipe struct {
	Name string `json:"name"`
	PipeHealth
	Sink        []string     `json:"sink"`                   // addresses of the sink's hosts
	SinkCluster string       `json:"sink_cluster,omitempty"` // empty if the sink has never responded
	Databases   []string     `json:"databases"`              // "*" means all databases
	Created     time.Time    `json:"created"`
	Skips       int          `json:"skips"` // log ranges that an operator has excluded from the pipe
	Streams     []PipeStream `json:"streams,omitempty"`
	Tasks       []PipeTask   `json:"tasks,omitempty"` // unfinished ones first, then the newest
	Metrics     PipeMetrics  `json:"metrics"`
}

// PipeStream is the part of a pipe that replicates one vgroup.
//
// Unstable: it may change in any release.
type PipeStream struct {
	Database string `json:"database"`
	Vgroup   uint32 `json:"vgroup"`
	Task     string `json:"task"` // the next task
	PipeHealth
	Source        string `json:"source"`                   // the host that leads the vgroup; empty if none has responded
	Current       uint64 `json:"current"`                  // index of the last log entry that the sink has received
	Latest        uint64 `json:"latest"`                   // index of the newest log entry at the source
	ResyncPercent *int64 `json:"resync_percent,omitempty"` // nil unless a resync is running
	ResyncedRows  int64  `json:"resynced_rows"`            // rows repaired by the last resync
	Lingering     bool   `json:"lingering,omitzero"`       // the entries of Diff wait for the pipe's interval
}

// PipeTask is one batch of a stream.
//
// Unstable: it may change in any release.
type PipeTask struct {
	Task         string    `json:"task"` // the task's name, made of its vgroup and first log entry
	Database     string    `json:"database"`
	Vgroup       uint32    `json:"vgroup"`
	Kind         string    `json:"kind"`              // ship, compare
	State        string    `json:"state"`             // PENDING, FAILED, FINISHED, SKIPPED
	Last         uint64    `json:"last_entry"`        // index of its last log entry
	Rows         int64     `json:"rows"`              // rows sent
	Ended        time.Time `json:"ended,omitzero"`    // zero if unfinished
	Milliseconds float64   `json:"ms"`                // duration
	Details      string    `json:"details,omitempty"` // why it is unfinished, or how many rows were skipped
}

// PipeMetrics holds the counters of a pipe. Each host counts its own share since it started.
//
// Unstable: it may change in any release.
type PipeMetrics struct {
	Tasks    int64   `json:"tasks"`         // completed tasks
	MeanMs   float64 `json:"mean_ms"`       // mean duration of a task
	LagMs    float64 `json:"lag_ms"`        // mean time from a task's first write until the sink had it
	Bytes    int64   `json:"bytes"`         // bytes sent
	Sent     int64   `json:"sent_rows"`     // sent to the sink
	Stored   int64   `json:"stored_rows"`   // stored by the sink
	Filtered int64   `json:"filtered_rows"` // not sent: they came from the sink, or the pipe does not forward
	Resynced int64   `json:"resynced_rows"` // the stored rows that came from a resync
	TooOld   int64   `json:"too_old_rows"`  // older than the sink's KEEP
	Dropped  int64   `json:"dropped_rows"`  // their table or one of their columns was dropped
	Skipped  int64   `json:"skipped_rows"`  // excluded by an operator
	// Conflicts counts the rows that lost a conflict at the sink to a newer value or DELETE from
	// another cluster.
	Conflicts int64 `json:"conflict_rows"`
}

// PipeSource is an incoming stream from another cluster. Pipe, Cluster and From are empty until the
// stream has completed a handshake with a host that is still running.
//
// Unstable: it may change in any release.
type PipeSource struct {
	Pipe      string    `json:"pipe"`    // the pipe's name in the source cluster
	Cluster   string    `json:"cluster"` // the source cluster
	From      string    `json:"from"`    // endpoint of the sending host
	Database  string    `json:"database"`
	Vgroup    uint32    `json:"vgroup"`    // the vgroup in the source cluster
	Current   uint64    `json:"current"`   // index of the last source log entry received
	Delivered time.Time `json:"delivered"` // time of the last delivery
	Connected bool      `json:"connected"` // the stream has completed a handshake recently
}

// IncomingDatabase is a database that a pipe of another cluster feeds. At a hub, it stands for one
// site. Pipe, Cluster and From are as in PipeSource.
//
// Unstable: it may change in any release.
type IncomingDatabase struct {
	Database    string    `json:"database"`
	Pipe        string    `json:"pipe"`
	Cluster     string    `json:"cluster"`
	From        string    `json:"from"`
	State       string    `json:"state"`                 // SourceConnected, SourceLate, SourceRefused or SourceSilent
	LastContact time.Time `json:"last_contact,omitzero"` // zero if unknown
	// LagSeconds is the age of the oldest write of the source that may be missing here. It is nil
	// if that is unknown, as during a resync.
	LagSeconds *int64 `json:"lag_seconds,omitempty"`
	// Bytes counts the compressed deliveries that the running hosts have received since they started.
	Bytes           int64 `json:"bytes"`
	IntervalSeconds int64 `json:"interval_seconds"` // the pipe's sink.interval
	// Health is zero if it is unknown.
	Health SiteHealth `json:"health,omitzero"`
}

// Abandoned reports whether the source has no interval, and has made no contact for a week before now.
// Its pipe was probably dropped, which a sink is not told.
//
// Unstable: it may change in any release.
func (x IncomingDatabase) Abandoned(now time.Time) bool {
	return x.State == SourceLate && x.IntervalSeconds == 0 && now.Sub(x.LastContact) >= 7*24*time.Hour
}

// SiteHealth is the last report of a site to its hub. The hub cannot verify it.
//
// Unstable: it may change in any release.
type SiteHealth struct {
	At      time.Time `json:"at"` // when it arrived
	Version string    `json:"version"`
	Level   string    `json:"level"`            // "ok", "warning" or "critical"
	Alarms  []string  `json:"alarms,omitempty"` // codes, the most urgent first
	// Site identifies the sender within the hub. Clients do not receive it.
	Site string `json:"-"`
}

// Values of IncomingDatabase.State.
//
// Unstable: it may change in any release.
const (
	SourceConnected = "connected"
	SourceLate      = "late"    // it has missed a contact
	SourceRefused   = "refused" // this cluster refuses its requests
	SourceSilent    = "silent"  // for so long that the alarm NO_DATA is raised
)

// Checksum holds counts and checksums of a database's contents. Clusters that hold the same writes
// have equal checksums, regardless of their numbers of vgroups. Equal values that were written to
// each cluster separately count as different writes.
//
// Unstable: it may change in any release.
type Checksum struct {
	Tables      uint64 `json:"tables"`      // includes super tables
	Definitions uint64 `json:"definitions"` // checksum of their columns, in any order, and tags
	Rows        uint64 `json:"rows"`
	Sum         uint64 `json:"sum"` // checksum of the rows
}

// Checksum computes the checksum of a database. The server reads all rows with timestamps at or
// after oldest, in the database's precision. Rows written concurrently may or may not be included.
// Checksum requires READ on the database. All of the client's hosts must belong to one cluster.
//
// Unstable: it may change in any release.
func (c *Client) Checksum(ctx context.Context, database string, oldest int64) (Checksum, error) {
	return c.ChecksumBetween(ctx, database, oldest, math.MaxInt64)
}

// ChecksumBetween is like Checksum but covers only timestamps in [oldest, before). Use it to
// exclude recent rows that may still be changing.
//
// Unstable: it may change in any release.
func (c *Client) ChecksumBetween(ctx context.Context, database string, oldest, before int64) (Checksum, error) {
	var sum Checksum
	params := url.Values{"database": {database}, "oldest": {strconv.FormatInt(oldest, 10)}, "before": {strconv.FormatInt(before, 10)}}
	for {
		body, err := c.Get(ctx, "/api/v1/summary?"+params.Encode())
		if err != nil {
			return Checksum{}, err
		}
		var page struct {
			Checksum
			Next string `json:"next"`
		}
		err = json.NewDecoder(body).Decode(&page)
		body.Close()
		if err != nil {
			return Checksum{}, fmt.Errorf("read the checksum of %s: %w", database, err)
		}
		sum = Checksum{sum.Tables + page.Tables, sum.Definitions + page.Definitions, sum.Rows + page.Rows, sum.Sum + page.Sum}
		if page.Next == "" {
			return sum, nil
		}
		params.Set("from", page.Next)
	}
}
