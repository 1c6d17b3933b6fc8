package client

import "time"

// History is the response to GET /api/v1/history.
type History struct {
	// Points covers the last hour, or the time since the responding host started. The oldest is first.
	Points    []HistoryPoint `json:"points"`
	Failovers []Failover     `json:"failovers"` // all rows of SHOW FAILOVERS, newest first
}

// HistoryPoint holds the samples of the data hosts at one time.
type HistoryPoint struct {
	At    time.Time         `json:"at"`    // by the responding host's current clock
	Hosts map[uint32]Sample `json:"hosts"` // by dnode; a host that did not respond is absent
}

// Sample describes one data host during about five seconds. Writes are counted on the host that
// received them from a client, when they end.
type Sample struct {
	RowsPerSecond float64       `json:"rows_per_second"`
	Writes        int64         `json:"writes"` // INSERT statements and batches of collectors, including failed ones
	MeanWrite     time.Duration `json:"mean_write_ns"`
	LongestWrite  time.Duration `json:"longest_write_ns"`
	UsedBytes     uint64        `json:"used_bytes"`  // of the file system that holds the data directory
	LagEntries    uint64        `json:"lag_entries"` // committed entries that the slowest voter lacks, summed over the groups that the host leads
}
