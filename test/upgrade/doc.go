// Package upgrade upgrades a pair and its arbitrator from the previous version to this one, one
// machine at a time and under load, as docs/guides/operate/upgrade.md describes. It does not need root.
// The previous release is built from its commit in the git history.
package upgrade
