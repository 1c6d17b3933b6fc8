package node

import (
	"bytes"
	"context"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// This file derives the limits for statement memory, the Go heap and client connections from the
// resources that the operating system grants to this process. node/limits/quota has the limits on tables and
// replicas.

// minStatementMemory is the minimum memory budget for statements, in bytes.
const minStatementMemory = 64 << 20

// statementMemory returns the memory budget of all statements together, in bytes. If configured
// is zero, it is a quarter of the usable memory.
func statementMemory(configured uint64) int64 {
	if configured > 0 {
		return int64(max(configured, minStatementMemory))
	}
	return max(usableMemory("/")/4, minStatementMemory)
}

// configuredHeapLimit is GOMEMLIMIT, or math.MaxInt64 if that is not set.
var configuredHeapLimit = debug.SetMemoryLimit(-1)

// LimitHeap makes the garbage collector keep the process within two thirds of its usable
// memory, unless GOMEMLIMIT is set. Otherwise the heap may grow to twice what is in use.
func LimitHeap() {
	if configuredHeapLimit == math.MaxInt64 {
		debug.SetMemoryLimit(usableMemory("/") / 3 * 2)
	}
}

// watchHeap aborts statements while the heap is close to the usable memory, until ctx ends.
func (n *Node) watchHeap(ctx context.Context) error {
	n.services.Memory.WatchHeap(ctx, usableMemory("/"), n.log)
	return nil
}

// connectionBytes is the memory of a client connection whose request has the most headers possible.
const connectionBytes = 512 << 10

// indexCacheShare limits the cached indexes of row files to a sixteenth of the usable memory.
const indexCacheShare = 16

// usableMemory returns how many bytes this process may use: the machine's memory, or a lower
// limit from its cgroup, its data limit (ulimit -d) or GOMEMLIMIT. root is the directory that
// contains proc and sys.
func usableMemory(root string) int64 {
	const unknown = 4 << 30 // fallback on systems other than Linux
	limit := configuredHeapLimit
	var data unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_DATA, &data) == nil {
		limit = int64(min(uint64(limit), usableOfDataLimit(data.Cur)))
	}
	if n, ok := memTotal(filepath.Join(root, "proc/meminfo")); ok {
		limit = min(limit, n)
	}
	for _, file := range limitFiles(root) {
		if b, err := os.ReadFile(file); err == nil {
			if n, err := strconv.ParseInt(string(bytes.TrimSpace(b)), 10, 64); err == nil && n > 0 { // not "max"
				limit = min(limit, n)
			}
		}
	}
	if limit == math.MaxInt64 {
		return unknown
	}
	return limit
}

// usableOfDataLimit returns the memory that fits into a data limit. That limit counts addresses, which the runtime never
// returns. Arrays that grow leave gaps that are too small for their successors, so the addresses exceed the heap by half.
func usableOfDataLimit(addresses uint64) uint64 { return addresses / 3 * 2 }

// memTotal returns the machine's memory in bytes from a file in /proc/meminfo format.
func memTotal(file string) (int64, bool) {
	b, err := os.ReadFile(file)
	if err != nil {
		return 0, false
	}
	for line := range strings.Lines(string(b)) {
		if f := strings.Fields(line); len(f) >= 2 && f[0] == "MemTotal:" {
			n, err := strconv.ParseInt(f[1], 10, 64)
			return n << 10, err == nil
		}
	}
	return 0, false
}

// limitFiles returns the files that may hold the memory limits of this process's cgroup and its
// ancestors, under cgroup v1 and v2. In a container, the limit is at the root of the hierarchy.
func limitFiles(root string) []string {
	var v1, v2 string
	if b, err := os.ReadFile(filepath.Join(root, "proc/self/cgroup")); err == nil {
		for line := range strings.Lines(string(b)) { // ID:CONTROLLERS:PATH; see cgroups(7)
			switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); {
			case len(f) < 3:
			case f[1] == "":
				v2 = f[2]
			case slices.Contains(strings.Split(f[1], ","), "memory"):
				v1 = f[2]
			}
		}
	}

	top := filepath.Join(root, "sys/fs/cgroup")
	// Above memory.high, the kernel slows a process until it stalls.
	return slices.Concat(withAncestors(filepath.Join(top, "memory"), v1, "memory.limit_in_bytes"),
		withAncestors(top, v2, "memory.max"), withAncestors(top, v2, "memory.high"))
}

// withAncestors returns the named file of a cgroup and of each of its ancestors, in the hierarchy at top.
func withAncestors(top, group, name string) (files []string) {
	for group = filepath.Clean("/" + group); group != "/"; group = filepath.Dir(group) {
		files = append(files, filepath.Join(top, group, name))
	}
	return append(files, filepath.Join(top, name))
}

// minClientConns is the number of client connections allowed regardless of the open file limit,
// so that an operator can always connect.
const minClientConns = 16

// clientConnLimit returns the client connection limit: wanted, capped at half of the open file limit.
// The stores and the WAL need the other half, because a replica that cannot open a file is
// stopped permanently.
func clientConnLimit(wanted int, log *slog.Logger) int {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil || limit.Cur/2 >= uint64(wanted) {
		return wanted
	}
	allowed := max(int(limit.Cur/2), minClientConns)
	log.Warn("low open file limit reduces the number of client connections; raise it (ulimit -n, or LimitNOFILE in systemd)",
		"open_files", limit.Cur, "clients", allowed, "wanted", wanted)
	return allowed
}
