package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/host/holder"
)

// This file connects tnode lease run to a host. Package node/host/holder does the work.

func leaseCommand() *cli.Command {
	run := &cli.Command{
		Name: "run", Usage: "wait for a lease, and run a command while holding it",
		ArgsUsage: "NAME -- COMMAND [ARGUMENT...]",
		Description: "Start it on each data host. " +
			"A NAME of the form DATABASE.NAME needs INSERT on that database; others need a super user.\n" +
			"COMMAND gets the fencing token in TNODE_LEASE_TOKEN, and must stay in its process group. " +
			"If it ends, its exit code is returned.",
		Flags: append(hostFlags(), &cli.DurationFlag{
			Name:  "duration",
			Value: lease.MinDuration,
			Usage: "`TIME` for which the lease lasts without a renewal, up to 1m",
		}),
		OnUsageError: hostUsage, Action: runWithLease, HideHelpCommand: true,
	}
	hideBoolDefaults(run.Flags)
	return &cli.Command{
		Name:            "lease",
		Usage:           "run a command on one host at a time",
		Subcommands:     []*cli.Command{run},
		HideHelpCommand: true,
	}
}

func runWithLease(c *cli.Context) error {
	args := c.Args().Slice()
	if len(args) < 3 || args[1] != "--" {
		return usage(c, errors.New("expected NAME -- COMMAND"), false)
	}

	machine, _ := os.Hostname() // only for display
	request := lease.Request{
		Name:   args[0],
		Holder: lease.Holder{Session: 1, Duration: c.Duration("duration"), Process: fmt.Sprintf("%s, pid %d", machine, os.Getpid())},
	}
	if err := request.Check(); err != nil {
		return usage(c, err, false)
	}
	command, err := holder.NewCommand(request.Name, args[2:])
	if err != nil {
		return err
	}

	host, err := connectForLease(c)
	if err != nil {
		return err
	}
	defer host.Close()

	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	log.Info("waiting for the lease", "lease", request.Name)
	err = (&holder.Candidate{Request: request, Resource: command, Send: host.send, Fatal: endsLeaseRun, Log: log}).Run(c.Context)
	if exit, ok := errors.AsType[*holder.ExitError](err); ok {
		return &exitError{exit.Code, exit.Err}
	}
	return withExitCode(err)
}

// endsLeaseRun reports whether the command has ended, or the request can never succeed.
func endsLeaseRun(err error) bool {
	if errors.Is(err, client.ErrTLS) { // only a new process reads the certificates again
		return true
	}
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Code == client.CodeAuthFailure || e.Code == client.CodeDenied || e.Code == errcode.Invalid
	}
	_, exited := errors.AsType[*holder.ExitError](err)
	return exited
}

// leaseClient sends lease requests to one host.
type leaseClient struct{ *client.Client }

func connectForLease(c *cli.Context) (leaseClient, error) {
	config, err := connectionConfig(c)
	if err != nil {
		return leaseClient{}, err
	}
	if len(config.EndPoints) != 1 {
		return leaseClient{}, usage(c, errors.New("expected one host: give each candidate its own"), false)
	}
	host, err := client.New(config)
	return leaseClient{host}, err
}

func (c leaseClient) send(ctx context.Context, r lease.Request) (reply lease.Reply, err error) {
	const maxReplyBytes = 4 << 10
	body, err := json.Marshal(r)
	if err != nil {
		return reply, err
	}
	response, err := c.PostOnce(ctx, api.LeasePath, body)
	if err != nil {
		return reply, err
	}
	defer response.Close()
	err = json.NewDecoder(io.LimitReader(response, maxReplyBytes)).Decode(&reply)
	return reply, err
}
