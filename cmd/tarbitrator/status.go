package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/cli/doctor"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
)

// This file implements tarbitrator status. It reads the state of a running arbitrator from its HTTP
// endpoint /status, and prints it on one screen.
//
// A record, also counted as a replica, is the arbitrator's state for one Raft group. A retired record
// was removed from its group. A tainted one may have lost state, and never votes again.

func statusCommand(usage cli.OnUsageErrorFunc, flags ...cli.Flag) *cli.Command {
	check := &cli.BoolFlag{
		Name:               "check",
		Usage:              "print one line, and exit with 0 (OK), 1 (warning), 2 (critical) or 3 (unreachable)",
		DisableDefaultText: true,
	}
	return &cli.Command{
		Name: "status", Usage: "show the status of a running arbitrator and its clusters",
		Flags: append(flags, check), OnUsageError: usage,
		Action: withTarget(func(c *cli.Context, conf config) error {
			st, err := fetchStatus(c.Context, conf.http)
			if err != nil {
				return err
			}
			if c.Bool("check") {
				return printCheck(c.App.Writer, st)
			}
			_, err = io.WriteString(c.App.Writer, statusScreen(st, time.Now(), screen.PaintFor(c.App.Writer)))
			return err
		}),
	}
}

// printCheck prints the most urgent alarm like a monitoring plugin. The error carries the exit code.
func printCheck(w io.Writer, st arbitrator.Status) error {
	worst := doctor.Finding{Description: statusLine(st)}
	for _, f := range st.Findings() {
		if found := alarmFinding(f); found.Level > worst.Level && f.Code.Level() != alarm.Notice {
			worst = found
		}
	}
	fmt.Fprintf(w, "%s: %s\n", strings.ToUpper(worst.Level.String()), screen.Printable(worst.Description))
	return cli.Exit("", int(worst.Level))
}

// fetchStatus requests the status of the arbitrator whose HTTP address is addr.
func fetchStatus(ctx context.Context, addr string) (st arbitrator.Status, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/status", nil)
	if err != nil {
		return st, usageError("http %q: %w", addr, err)
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return st, cli.Exit(fmt.Errorf("cannot reach the arbitrator at %s: %w", addr, err), exitUnreachable)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return st, cli.Exit(fmt.Errorf("the arbitrator at %s returned %s: %s", addr, resp.Status, errorText(resp)), exitFailed)
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<20)).Decode(&st); err != nil {
		return st, cli.Exit(fmt.Errorf("the server at %s is not an arbitrator: %w", addr, err), exitFailed)
	}
	return st, nil
}

// errorText returns the start of the body of an error response, made safe for a terminal.
func errorText(resp *http.Response) string {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // a partial text is still useful
	return screen.Printable(strings.TrimSpace(string(text)))
}

// maxShownClusters is the maximum number of clusters listed. Clusters with problems come first.
const maxShownClusters = 20

// statusScreen draws the status on one screen. It is a pure function.
func statusScreen(st arbitrator.Status, now time.Time, paint screen.Paint) string {
	p := &screen.Page{Paint: paint}
	disk := paint.Good(st.Disk.String())
	if st.Disk.State != arbitrator.DiskOK {
		disk = paint.Bad(st.Disk.String())
	}
	if st.SyncTime >= peer.SlowWitnessSync {
		disk += paint.Bad(fmt.Sprintf(", but the last sync took %d ms", st.SyncTime.Milliseconds()))
	}

	p.Printf("arbitrator  %s, up for %s\n", st.Address, screen.FormatDuration(now.Sub(st.Started)))
	p.Printf("fingerprint %s\n", st.Identity)
	p.Printf("disk        %s\n", disk)
	if st.Open {
		p.Printf("enrolment   the first cluster only; to serve more, run tarbitrator key\n")
	} else {
		p.Printf("enrolment   key required\n")
	}
	p.Printf("clusters    %d, with %s (%d retired, %d tainted)\n",
		st.Counts.Clusters, screen.Count(st.Counts.Replicas, "record"), st.Counts.Retired, st.Counts.Tainted)
	if used := 100 * st.Budget.Common / max(1, st.Budget.Limit); used >= 50 {
		p.Printf("capacity    %d %% of the shared record capacity is in use\n", used)
	}

	if len(st.Clusters) == 0 {
		p.Printf("\nNo cluster has enrolled yet. A cluster does so by itself once its hosts have\n")
		p.Printf("'arbitrator HOST:PORT' in their configuration, which tnode init writes.\n")
	}

	slices.SortStableFunc(st.Clusters, func(a, b arbitrator.ClusterStatus) int { return problemCount(b) - problemCount(a) })
	for _, c := range st.Clusters[:min(len(st.Clusters), maxShownClusters)] {
		printCluster(p, c, now)
	}
	if more := len(st.Clusters) - maxShownClusters; more > 0 {
		p.Printf("\nand %s, see tarbitrator fleet\n", screen.Count(more, "more cluster"))
	}

	printFindings(p, st.Findings())
	return p.String()
}

// problemCount returns the number of problems of a cluster.
func problemCount(c arbitrator.ClusterStatus) int {
	alone := arbitrator.Status{Disk: arbitrator.Disk{State: arbitrator.DiskOK}, Clusters: []arbitrator.ClusterStatus{c}}
	return len(alone.Findings()) + c.Data.Async + c.Data.Leaderless
}

func printCluster(p *screen.Page, c arbitrator.ClusterStatus, now time.Time) {
	lastSeen := "not seen since this arbitrator started"
	if c.LastContact != nil {
		lastSeen = fmt.Sprintf("last seen %s ago", screen.FormatDuration(now.Sub(*c.LastContact)))
	}
	title := fmt.Sprintf("cluster %d", c.Cluster)
	if c.Name != "" {
		title = fmt.Sprintf("cluster %s (%d)", screen.Printable(c.Name), c.Cluster)
	}

	if c.State == "standby" {
		p.Printf("\n%s: standby, with %s connected and no votes here\n", title, screen.Count(c.Connected(), "host"))
		return
	}
	if c.Replicas == 0 {
		p.Printf("\n%s: moved to another arbitrator (%s)\n", title, screen.Count(c.Retired, "retired replica"))
		return
	}

	p.Printf("\n%s: %s, %s", title, screen.Count(c.Replicas, "replica"), lastSeen)
	rows := [][]string{}
	for _, h := range c.Hosts {
		state := "connected"
		switch {
		case h.Stale:
			state = "stale data directory"
		case h.Refuses:
			state = "rejects this arbitrator"
		case h.Awaited:
			state = "not connected yet"
		case !h.Connected:
			state = "not connected"
		}
		leads := ""
		if h.Leads > 0 {
			leads = fmt.Sprintf("leads %d of %d", h.Leads, c.Data.Groups)
		}
		rows = append(rows, []string{fmt.Sprintf("  dnode %d", h.Host), h.EndPoint, state, leads})
	}

	if len(rows) > 0 {
		p.Table(rows)
	} else {
		p.Printf("\n")
	}

	// With more than two hosts, the replicas that commit a write can all be in one of two sites.
	if len(c.Hosts) > 2 && c.Data.Sync > 0 {
		p.Wrapped("  sites    ", "not checked: sync may mean one site only; see tnode status")
	}

	if c.Data.Sync == c.Data.Groups {
		p.Printf("  data     %s\n", p.Paint.Good("sync"))
		return
	}
	p.Wrapped("  data     ", dataText(c))
	p.Wrapped("  details  ", "run tnode status on "+bestHost(c.Hosts))
}

// dataText describes the replication state of a cluster whose groups are not all in sync.
func dataText(c arbitrator.ClusterStatus) string {
	d, unknown := c.Data, "unknown, no leader has contacted this arbitrator recently"
	if !slices.ContainsFunc(c.Hosts, func(h arbitrator.HostStatus) bool { return !h.Connected }) {
		unknown = "not yet known, leaders report within seconds of a write"
	}

	var parts []string
	for _, x := range []struct {
		groups int
		is     string
	}{
		{d.Leaderless, "no leader, writes are blocked"},
		{d.Async, "async, new rows may be on one data host only"},
		{d.Groups - d.Leaderless - d.Async - d.Sync, unknown},
		{d.Sync, "sync"},
	} {
		switch x.groups {
		case 0:
		case d.Groups:
			return x.is
		default:
			parts = append(parts, fmt.Sprintf("%d of %d groups: %s", x.groups, d.Groups, x.is))
		}
	}
	return strings.Join(parts, "; ")
}

// bestHost returns the name of the best host to query for details. It prefers hosts that are
// connected and lead more groups.
func bestHost(hosts []arbitrator.HostStatus) string {
	if len(hosts) == 0 {
		return "HOST"
	}
	best := hosts[0]
	for _, h := range hosts {
		if h.Leads > best.Leads || h.Connected && !best.Connected {
			best = h
		}
	}

	if name, _, err := net.SplitHostPort(best.EndPoint); err == nil {
		return name
	}
	return best.EndPoint
}

// maxShownFindings is the maximum number of alarms printed. A larger number of alarms probably has a
// common cause.
const maxShownFindings = 8

func printFindings(p *screen.Page, found []alarm.Finding) {
	if len(found) == 0 {
		p.Printf("\nalarms      %s\n", p.Paint.Good("none"))
		return
	}
	p.Printf("\nalarms      %d\n", len(found))
	for _, f := range found[:min(len(found), maxShownFindings)] {
		p.Printf("\n%s %s\n", p.Paint.Bad(string(f.Code)), f.Object)
		p.Wrapped("  ", f.Description)
		p.Wrapped("  action: ", f.Action)
	}
	if more := len(found) - maxShownFindings; more > 0 {
		p.Printf("\nand %d more\n", more)
	}
}
