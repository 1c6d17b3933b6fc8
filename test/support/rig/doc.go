// Package rig runs whole clusters as processes on the local machine: an arbitrator and two or four
// data hosts. Each has its own network namespace and, optionally, its own disk. Each can be killed,
// frozen, or partitioned in one or both directions, and its disk can hang, fill up or fail.
//
// A rig needs root. It names all its resources with its own prefix and touches nothing else, so
// several rigs can run concurrently.
package rig
