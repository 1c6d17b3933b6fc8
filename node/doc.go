// Package node runs one data host. It wires together the WAL, the network, the Raft groups, the
// replicas and the HTTP server, starts them in dependency order and stops them in reverse order.
//
// The package only connects components: it creates them, adapts them to each other's interfaces, and
// collects their findings and metrics. A background task is a type in a subpackage, with its own
// state and a Run method; Node.start lists them all. A stale data directory is handled here, because
// it stops components.
package node
