package main

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file implements both ends of tarbitrator forget.

// serveForget returns the handler of DELETE /clusters/{id}.
func serveForget(server *arbitrator.Server) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		cluster, err := parseClusterID(r.PathValue("id"))
		if err == nil {
			err = server.Forget(r.Context(), cluster, r.FormValue("force") == "true")
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	}
}

func forgetCommand(usage cli.OnUsageErrorFunc, flags ...cli.Flag) *cli.Command {
	return &cli.Command{
		Name: "forget", Usage: "free the place of a cluster that has left", ArgsUsage: "CLUSTER",
		Flags: append(flags, &cli.BoolFlag{
			Name:               "force",
			Usage:              "forget the cluster even if it still has votes here",
			DisableDefaultText: true,
		}),
		OnUsageError: usage,
		Action: func(c *cli.Context) error {
			cluster, err := parseClusterID(c.Args().First())
			if err != nil || c.NArg() != 1 {
				return usageError("expected one cluster ID from tarbitrator fleet")
			}
			conf, err := target(c)
			if err != nil {
				return err
			}

			if err := forget(c.Context, conf, cluster, c.Bool("force")); err != nil {
				return fmt.Errorf("forget cluster %d: %w", cluster, err)
			}
			_, err = fmt.Fprintf(c.App.Writer, "Forgot cluster %d.\n", cluster)
			return err
		},
	}
}

// forget asks the running arbitrator to forget a cluster.
func forget(ctx context.Context, conf config, cluster id.Cluster, force bool) error {
	_, err := callAdmin(ctx, conf, http.MethodDelete, fmt.Sprintf("/clusters/%d?force=%t", cluster, force), nil)
	return err
}

// parseClusterID parses an ID as tarbitrator fleet prints it.
func parseClusterID(text string) (id.Cluster, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	return id.Cluster(n), err
}
