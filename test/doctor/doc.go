// Package doctor makes the mistakes of a set-up on machines in network namespaces, and reads
// what tnode doctor and tarbitrator doctor say of each.
//
// It needs root, and runs only when asked: go test ./test/doctor -rig. Faults that need no
// second machine and no root are tested in internal/cli/doctor.
package doctor
