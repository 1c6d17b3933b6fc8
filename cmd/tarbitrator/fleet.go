package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/cli/screen"
)

// This file implements tarbitrator fleet, which prints one line for each cluster in /status.

func fleetCommand(usage cli.OnUsageErrorFunc, flags ...cli.Flag) *cli.Command {
	return &cli.Command{
		Name: "fleet", Usage: "list all clusters with their state, versions and last failover",
		Flags:        append(flags, &cli.BoolFlag{Name: "json", Usage: "print the output as JSON", DisableDefaultText: true}),
		OnUsageError: usage,
		Action: withTarget(func(c *cli.Context, conf config) error {
			st, err := fetchStatus(c.Context, conf.http)
			if err != nil {
				return err
			}
			if c.Bool("json") {
				return screen.JSON(c.App.Writer, st.Clusters)
			}
			return printFleet(c.App.Writer, st.Clusters, time.Now())
		}),
	}
}

// printFleet prints a table of clusters. Lines are never wrapped, so that grep can select them.
func printFleet(out io.Writer, clusters []arbitrator.ClusterStatus, now time.Time) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "CLUSTER\tSTATE\tGROUPS\tCONNECTED\tVERSIONS\tLAST FAILOVER\tHOSTS\tNAME")
	for _, c := range clusters {
		var versions, endPoints []string
		for _, h := range c.Hosts {
			endPoints = append(endPoints, h.EndPoint)
			if h.Connected {
				versions = append(versions, cmp.Or(h.Version, "unknown"))
			}
		}

		failover := "-"
		if c.LastFailover != nil {
			failover = screen.FormatDuration(now.Sub(*c.LastFailover)) + " ago"
		}
		fmt.Fprintf(w, "%d\t%s\t%d\t%d/%d\t%s\t%s\t%s\t%s\n", c.Cluster, screen.Printable(c.State), c.Data.Groups,
			c.Connected(), len(c.Hosts), joinDistinct(versions), failover, joinDistinct(endPoints), cmp.Or(screen.Printable(c.Name), "-"))
	}
	return w.Flush()
}

// joinDistinct returns the distinct values in order, or "-" if there are none.
func joinDistinct(values []string) string {
	slices.Sort(values)
	joined := strings.Join(slices.Compact(values), ",")
	return cmp.Or(screen.Printable(joined), "-")
}
