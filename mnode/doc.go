// Package mnode replicates the metadata of a cluster: its hosts, databases, users and the
// placement of every replica. It also plans changes to the cluster and executes them step by step.
//
// The metadata contains no rows and no table schemas. Those live in the vnodes; only unfinished
// super table statements pass through here (see [Definition]). The package creates nothing on a
// host. Each host reads the metadata and reconciles its replicas with it (package node/host).
//
//	Command ──propose──▶ log ──apply──▶ View (immutable; the latest is published)
//	   ▲                                  │
//	   │                                  ▼
//	 Master ◀────────── actions ──────── Plan (a pure function)
//	   │                                  ▲
//	   └──▶ Facts (host reports, link ────┘
//	        states, results of actions)
//
// [Mnode] is the Raft state machine. It applies each [Command] to a copy of the current [View] and
// never modifies a published View. [Master] runs on the host that leads the mnode group, called the
// master. It collects [Facts], calls [Plan] and executes the resulting actions, which are
// idempotent.
//
// Plan keeps no state between calls, so a new master resumes where the previous one stopped. All
// unfinished work is recorded in the View: a group being created, a member joining or leaving, a
// changed replica count, a dnode being dropped or restored, a replaced arbitrator, a super table
// statement, a move or a balancing round. The new master collects everything else again.
//
// A host is identified by the UUID of its data directory, not by its address. A witness is the
// arbitrator's membership in one group. Tags such as R40 cite docs/internals/quorum.md, and tags
// such as P1 cite docs/internals/pipes.md. The invariants M1 to M6 are stated at [Balance], at
// [Move] and in package balance.
package mnode
