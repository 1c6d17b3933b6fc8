// Package balance decides which hosts hold and lead the replicas of a group. It carries
// nothing out: that is package mnode on the master, which writes each answer into the log, so
// that hosts of two versions never have to choose alike.
//
//	Layout.Place   where a replica goes that has to be made, or which ones are kept
//	Plan           the moves that make a cluster even
//	Due            whether it is uneven enough to begin without being asked
//
// All three go by one measure, the load of a host: its share of the cluster's bytes, for the
// size of its disk, plus its share of what is written. docs/decisions/0014-balance.md says why.
//
// Invariants, of which mnode keeps the others:
//
//	M1  No two replicas of a group are on one host, nor in one site or rack where another is possible.
//	M4  A plan that was carried out leaves nothing to plan, and nothing is due then although
//	    the writes to each group grow or shrink by a fifth. When its pins lapse another
//	    plan may improve on it; no layout ever comes back.
//	M6  With two hosts the plan is empty.
package balance
