// Package pipes runs the replication streams of the vgroups that a host leads, connects them to
// their sinks over HTTP, and reports their status to operators. It contains no replication logic:
// package mnode/meta defines the pipes, and package replication decides the actions of a stream.
package pipes
