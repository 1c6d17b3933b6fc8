// Package route sends requests to the leaders of vgroups, the replicated shards of a database.
//
// The host that receives a client's request is its coordinator. The hash of a table's name selects
// a vgroup (ShardOf). The coordinator tries its own replica first (LocalFirst). If that replica cannot
// serve the request, Router.Forward sends it to the leader, which returns its share of the result as a
// Part. The package defines the wire format of both directions.
//
// A write keeps its statement ID when it is resent, so it is applied at most once. If any attempt
// may have taken effect, the error reports an unknown outcome. A write moves to another vgroup only
// after the first one has confirmed that it did not apply it.
//
// A host has one Router, which stores nothing durably and checks no permissions.
package route
