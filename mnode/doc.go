// Package mnode replicates the metadata of a cluster: its hosts, databases, users and the
// placement of every replica. It also plans changes to the cluster and executes them step by step.
//
// This package holds the goroutines, locks and I/O. Its subpackages are pure: meta defines the
// metadata, command changes it, and plan decides the next steps. None of them creates anything on a
// host. Each host reads the metadata and reconciles its replicas with it (package node/host).
//
//	Command ──propose──▶ log ──apply──▶ View (immutable; the latest is published)
//	   ▲                                  │
//	   │                                  ▼
//	 Master ◀────────── actions ──────── plan.Next (a pure function)
//	   │                                  ▲
//	   └──▶ Facts (host reports, link ────┘
//	        states, results of actions)
//
// [Mnode] is the Raft state machine. It applies each [command.Command] to a copy of the current
// [meta.View] and never modifies a published View. [Master] runs on the host that leads the mnode
// group, called the master. It collects [plan.Facts], calls [plan.Next] and executes the resulting
// actions. It keeps nothing that the next master needs.
//
// Tags such as R35 cite docs/internals/quorum.md.
package mnode
