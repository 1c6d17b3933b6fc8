package demo

import (
	"fmt"
	"net"
	"strings"
)

// kept says what to try on a cluster that stays, such as a query, and how to end it.
func (r *rig) kept(query string) string {
	a, b, w := r.hosts[0], r.hosts[1], r.arbitrator
	pids := ""
	for _, h := range r.hosts {
		pids += fmt.Sprintf("%d ", h.pid())
	}
	tool := func(command string, at *process, more string) string {
		host, port, _ := net.SplitHostPort(at.http)
		return fmt.Sprintf("%s %s -h %s -P %s%s", at.path, command, host, port, more)
	}
	return fmt.Sprintf(`
The cluster stays. Try

  %s

Logs and configuration are in %s. End it with

  kill %s%d; sleep 5; rm -r %s
`, strings.Join([]string{
		tool("status", a, ""),
		tool("sql", a, ` -s "`+query+`"`),
		tool("sql", a, ` -s "SHOW FAILOVERS"`),
		w.path + " status --http " + w.http,
		fmt.Sprintf("kill -9 %d", a.pid()),
		tool("status", b, ""),
		a.path + " " + strings.Join(a.args, " "),
	}, "\n  "), r.dir, pids, w.pid(), r.dir)
}
