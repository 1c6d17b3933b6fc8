package client

import "time"

// History is the response to GET /api/v1/history?span=DURATION&end=TIME. The span defaults to one
// hour, and is at most 30 days. The end is an RFC 3339 time, and defaults to now.
//
// Unstable: it may change in any release.
type History struct {
	From time.Time     `json:"from"`
	To   time.Time     `json:"to"`
	Now  time.Time     `json:"now"`     // by the cluster's clock
	Step time.Duration `json:"step_ns"` // the time that one value summarizes
	// Times ascend, in Unix milliseconds. Where the responding host did not run, there is a time without values.
	Times     []int64         `json:"times"`
	Series    []HistorySeries `json:"series"`    // by metric, then by dnode
	Alarms    []PastAlarm     `json:"alarms"`    // those that were raised at some time of the span, newest first
	Failovers []Failover      `json:"failovers"` // the rows of SHOW FAILOVERS whose outage touches the span, newest first
	// AlarmsSince and FailoversSince are set if the span begins before the oldest record of a full list.
	// Earlier records may have been dropped.
	AlarmsSince    time.Time `json:"alarms_since,omitzero"`
	FailoversSince time.Time `json:"failovers_since,omitzero"`
}

// HistorySeries is one metric of one data host. It has an element for each of History.Times, which is
// nil if nothing was measured.
//
// Unstable: it may change in any release.
type HistorySeries struct {
	// Metric is one of these:
	//
	//	rows_per_second   rows that the host received from clients
	//	write_seconds     duration of INSERT statements and batches of collectors, including failed ones
	//	used_bytes        of the file system that holds the data directory
	//	one_copy_seconds  age of the oldest acknowledged write that has only one copy, in the groups that the host leads
	//	cpu_percent       processor time of tnode, relative to all cores of the machine
	//	memory_bytes      resident memory of tnode
	Metric string     `json:"metric"`
	Dnode  uint32     `json:"dnode"`
	Mean   []*float32 `json:"mean"`
	Max    []*float32 `json:"max"` // the highest five-second sample, or the longest write
}

// PastAlarm is an alarm that the responding host has raised.
//
// Unstable: it may change in any release.
type PastAlarm struct {
	Code  string `json:"code"`
	Level string `json:"level"`
	// Object is "***" if the account may not see it. Only super users get the Description.
	Object      string    `json:"object"`
	Description string    `json:"description,omitempty"`
	Since       time.Time `json:"since"`
	// State is "active", "cleared", or "interrupted" if the host stopped while the alarm was raised.
	State string    `json:"state"`
	Until time.Time `json:"until"` // when it cleared, or else the last time at which it was known to be raised
}
