// Package query executes SQL statements. It routes a statement to the vgroups that hold its
// tables, waits for their leaders, and merges the results.
//
// The host that receives a statement from a client is its coordinator. It checks permissions,
// reserves memory and sends a request to the leader of each vgroup involved. The leader returns
// a partial result, called a part. Functions such as showPart and tablesPart run on the leader.
//
// The Engine is given the [Services] that it shares with other endpoints: node/route reaches the
// leaders, node/access checks rights, and node/ingest runs INSERT. Features such as node/data/undo and
// node/rollup add their statements with [Handle].
//
// The package stores nothing durably. Replicated state lives in mnode and vnode, and node/host
// provides access to both.
//
// A SELECT is planned by node/query/plan and executed by node/query/exec. This package connects them to
// the cluster: it finds the tables (select.go, pattern.go, systemtables.go), fetches pages from the
// leaders (pages.go), and tracks the running queries (running.go).
package query
