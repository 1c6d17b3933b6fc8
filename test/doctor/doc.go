// Package doctor misconfigures machines in network namespaces and checks what tnode doctor and
// tarbitrator doctor report.
//
// It needs root and runs only on request: go test ./test/doctor -rig. Faults that need neither a
// second machine nor root are tested in cli/doctor.
package doctor
