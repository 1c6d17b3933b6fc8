// Package balance decides which hosts hold and lead the replicas of a group. It is pure. The mnode
// master executes the decisions and writes them to the log, so different versions need not produce
// the same results.
//
//	Layout.Place   chooses the hosts of new replicas, or the replicas to keep
//	Plan           returns the moves that balance a cluster
//	Due            reports whether the imbalance justifies automatic balancing
//
// All three use the same measure. The load of a host is its share of the cluster's bytes, relative
// to its disk size, plus its share of the write rate.
//
// A pinned replica (Group.Pinned) is not moved to balance load. The caller pins a replica for some
// time after it has moved, so that it is not copied again at once.
//
// The package keeps three invariants. M2, M3 and M5 concern execution; see package mnode/meta.
//
//	M1  Two replicas of a group never share a host, nor a site or rack if that is avoidable.
//	M4  Balancing does not oscillate. After a plan has been executed and its replicas are pinned,
//	    Plan returns no moves. Due finds none either, even if each group's write rate changes by up
//	    to 20%. Without the pins, Plan may find more moves, but never returns to an earlier layout.
//	M6  With two hosts the plan is empty.
package balance
