// Package query executes SQL statements. It routes a statement to the vgroups that hold its
// tables, waits for their leaders, and merges the results.
//
// The host that receives a statement from a client is its coordinator. It checks permissions,
// reserves memory and sends a request to the leader of each vgroup involved. The leader returns
// a partial result, called a part. Functions such as selectPart and tablesPart run on the leader.
//
// The Engine creates the components that it shares with other endpoints: node/route reaches the
// leaders, node/access checks rights, node/ingest runs INSERT, and node/backup serves backups.
//
// The package stores nothing durably. Replicated state lives in mnode and vnode, and node/host
// provides access to both.
//
// A SELECT scans, filters and pre-aggregates in each vgroup (select.go, rows.go, aggregate.go),
// and is merged, sorted and paged on the coordinator (collection.go, merge.go, pages.go). Both
// sides share the planner, so they are in one package.
package query
