// Package guides runs the commands of the guides to tables, scaling, pipes and hubs unchanged, on sites that package readme installs.
// The tests need root, and are skipped without it.
package guides
