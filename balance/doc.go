// Package balance decides which hosts hold the replicas of a group. It knows no cluster and
// keeps nothing: the caller says which hosts there are, and carries out the answer. That is
// package mnode on the master, which writes the answer into the log, so that hosts of two
// versions never have to choose alike.
package balance
