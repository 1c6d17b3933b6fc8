// Package packages installs the packages on three machines with systemd by following
// docs/getting-started/install.md, and then tests crashes, reboots, blackouts, a night and a shift with many faults,
// upgrades and removal.
// It runs the playbook in examples/ansible, and starts the services on hardened machines.
// It also checks the contents of all artifacts, and runs the images under Podman and the 32-bit arbitrators under qemu.
//
// The machines are containers, each in a network namespace: b has Debian 12, and the others Debian 13.
// The tests need root and the output of
// "make test-packages", and run only on request: go test ./test/packages -rig.
package packages
