package main

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file implements both ends of tarbitrator forget. The HTTP port may be open to the network,
// so the request needs a token, which the server writes into its data directory at each start. Only
// root and the directory's owner can read it, and they could delete the votes anyway.

const (
	tokenFile     = "admin.token"
	forgetTimeout = 10 * time.Second
)

// withForget returns the server's HTTP handler, extended by DELETE /clusters/{id}. If the token
// cannot be written, no client knows it, and the arbitrator still votes.
func withForget(server *arbitrator.Server, dataDir string, log *slog.Logger) http.Handler {
	token, file := rand.Text(), filepath.Join(dataDir, tokenFile)
	os.Remove(file) // an existing file would keep its mode
	if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
		log.Warn("cannot write the token; tarbitrator forget is unavailable until a restart", "err", err)
	}
	mux := http.NewServeMux()
	mux.Handle("/", server.Handler())
	mux.HandleFunc("DELETE /clusters/{id}", func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
			http.Error(w, "wrong token: --data-dir must be the directory of this arbitrator", http.StatusForbidden)
			return
		}
		cluster, err := parseClusterID(r.PathValue("id"))
		if err == nil {
			err = server.Forget(r.Context(), cluster, r.FormValue("force") == "true")
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	})
	return mux
}

func forgetCommand(usage cli.OnUsageErrorFunc, flags ...cli.Flag) *cli.Command {
	return &cli.Command{
		Name: "forget", Usage: "free the place of a cluster that has left", ArgsUsage: "CLUSTER",
		Flags:        append(flags, &cli.BoolFlag{Name: "force", Usage: "forget the cluster even if it still has votes here", DisableDefaultText: true}),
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
	token, err := os.ReadFile(filepath.Join(conf.dataDir, tokenFile))
	if err != nil {
		return fmt.Errorf("%w: run this on the arbitrator's machine, as root or as the owner of its --data-dir", err)
	}
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodDelete, fmt.Sprintf("http://%s/clusters/%d?force=%t", conf.http, cluster, force), nil)
	if err != nil {
		return usageError("http %q: %w", conf.http, err)
	}
	req.Header.Set("Authorization", "Bearer "+string(token))
	resp, err := new(http.Transport).RoundTrip(req) // the token must not pass through a proxy
	if err != nil {
		return cli.Exit(fmt.Errorf("no response from the arbitrator at %s: %w", conf.http, err), exitUnreachable)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return cli.Exit(errorText(resp), exitFailed)
	}
	return nil
}

// parseClusterID parses an ID as tarbitrator fleet prints it.
func parseClusterID(text string) (id.Cluster, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	return id.Cluster(n), err
}
