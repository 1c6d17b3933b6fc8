// Package balance decides which hosts hold and lead the replicas of a group. It is pure. The mnode
// master executes the decisions and writes them to the log, so different versions need not produce
// the same results.
//
//	Layout.Place   chooses the hosts of new replicas, or the replicas to keep
//	Plan           returns the moves that balance a cluster
//	Due            reports whether the imbalance justifies automatic balancing
//
// All three use the same measure. The load of a host is its share of the cluster's bytes, relative
// to its disk size, plus its share of the write rate. See docs/internals/decisions/0014-balance.md.
//
// The package keeps these invariants; package mnode/plan keeps the others:
//
//	M1  Two replicas of a group never share a host, nor a site or rack if that is avoidable.
//	M4  After a plan has been executed, the next plan is empty, and nothing becomes due if the
//	    write rate of each group changes by up to 20%. Once its pins expire, another plan may
//	    improve on it, but no earlier layout recurs.
//	M6  With two hosts the plan is empty.
package balance
