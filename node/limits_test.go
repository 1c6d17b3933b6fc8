package node

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestClientConnLimit(t *testing.T) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	if got := clientConnLimit(1<<62, log); uint64(got) != max(limit.Cur/2, minClientConns) {
		t.Errorf("got %d of %d open files, want half", got, limit.Cur)
	}
	if got := clientConnLimit(10, log); got != 10 {
		t.Errorf("got %d, want the requested 10", got)
	}
}

// The lowest of all memory limits applies, regardless of its source.
func TestUsableMemory(t *testing.T) {
	const machine = "MemFree: 1 kB\nMemTotal:       8388608 kB\n"
	for _, c := range []struct {
		name  string
		files map[string]string
		want  int64
	}{
		{"no Linux", nil, 4 << 30},
		{"the machine", map[string]string{"proc/meminfo": machine, "sys/fs/cgroup/memory.max": "max\n"}, 8 << 30},
		{"MemoryHigh", map[string]string{"proc/meminfo": machine, "sys/fs/cgroup/memory.high": "1073741824\n"}, 1 << 30},
		{"a container", map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "1073741824\n"}, 1 << 30},
		{"a systemd unit", map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/system.slice/tnode.service\n",
			"sys/fs/cgroup/system.slice/tnode.service/memory.max": "max\n", "sys/fs/cgroup/system.slice/memory.max": "2147483648\n"}, 2 << 30},
		{"an old kernel", map[string]string{"proc/meminfo": machine, "sys/fs/cgroup/memory/memory.limit_in_bytes": "536870912\n"}, 512 << 20},
		{"a unit under cgroup v1", map[string]string{
			"proc/meminfo": machine, "proc/self/cgroup": "5:cpu,cpuacct:/\n4:memory:/system.slice/tnoded.service\n1:name=systemd:/other\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes":                             "9223372036854771712\n",
			"sys/fs/cgroup/memory/system.slice/tnoded.service/memory.limit_in_bytes": "1073741824\n",
		}, 1 << 30},
		{"a slice under both versions", map[string]string{
			"proc/meminfo": machine, "proc/self/cgroup": "4:hugetlb,memory:/a:b.slice/tnoded.service\n0::/other\n",
			"sys/fs/cgroup/memory/a:b.slice/memory.limit_in_bytes": "2147483648\n",
		}, 2 << 30},
		{"a container under cgroup v1", map[string]string{
			"proc/meminfo": machine, "proc/self/cgroup": "4:memory:/docker/1f\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "536870912\n",
		}, 512 << 20},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := t.TempDir()
			for name, text := range c.files {
				file := filepath.Join(root, name)
				if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if got := usableMemory(root); got != c.want {
				t.Errorf("got %d, want %d", got, c.want)
			}
		})
	}
	if got := statementMemory(1); got != minStatementMemory {
		t.Errorf("got %d for a setting below the minimum, want %d", got, minStatementMemory)
	}
}
