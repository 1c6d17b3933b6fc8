package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/owner"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/recovery"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// recoverCommand returns the command that lets the last surviving host serve alone (R35).
func recoverCommand() *cli.Command {
	return &cli.Command{
		Name: "recover", Usage: "let this stopped host go on alone when the other data hosts are lost for good",
		Description: "Tells what is kept and what is lost, and asks before it changes anything.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "config", Aliases: []string{"c"}, Usage: "configuration `FILE` of this host, or the directory that holds " + conf.FileName, Value: conf.DefaultFile},
			&cli.BoolFlag{Name: "yes-i-accept-the-loss", Usage: "do not ask; for scripts"},
			&cli.BoolFlag{Name: "arbitrator-is-lost", Usage: "the arbitrator's directory is lost for good, too: go on although it can't be told"},
			&cli.BoolFlag{Name: "other-survivor-is-lost", Usage: "whoever went on without this host since is lost for good, too: what it took is lost with it"},
		},
		Action: withoutArguments(func(c *cli.Context) error {
			config, _, err := readConfig(c.String("config"))
			if err != nil {
				return &exitError{exitUsage, err}
			}
			secrets, err := keyfile.Configured(config)
			if err != nil {
				return err
			}
			if _, err := owner.Become(config.DataDir); err != nil {
				return err
			}
			r, err := recovery.Open(config, secrets.Enrol, slog.New(slog.DiscardHandler))
			if err != nil {
				return err
			}
			ctx, cancel := context.WithCancel(c.Context)
			done, err := r.Connect(ctx)
			if err == nil {
				err = recoverHost(ctx, r, accepted{
					loss: c.Bool("yes-i-accept-the-loss"), in: bufio.NewReader(os.Stdin),
					vouched: recovery.Vouched{ArbitratorLost: c.Bool("arbitrator-is-lost")}, otherSurvivor: c.Bool("other-survivor-is-lost"),
				}, printable.NewWriter(os.Stdout))
			}
			cancel()
			if done != nil {
				<-done
			}
			return errors.Join(err, r.Close())
		}),
	}
}

// accepted holds the confirmations given as flags, and the reader for interactive ones.
type accepted struct {
	loss          bool
	vouched       recovery.Vouched
	otherSurvivor bool // any other survivor is confirmed lost
	in            *bufio.Reader
}

// confirm requires the operator to type phrase, unless a.loss is set. Ctrl-C declines.
func (a accepted) confirm(ctx context.Context, phrase string, out io.Writer) error {
	if a.loss {
		return nil
	}
	fmt.Fprintf(out, "\nType %q to go on: ", phrase)
	lines := make(chan string, 1)
	go func() { // without input, this goroutine runs until the process exits
		line, _ := a.in.ReadString('\n') // a read error only shortens the line
		lines <- strings.TrimSpace(line)
	}()
	select {
	case line := <-lines:
		if line == phrase {
			return nil
		}
	case <-ctx.Done():
		fmt.Fprintln(out)
	}
	return errors.New("not confirmed: nothing was changed")
}

func recoverHost(ctx context.Context, r *recovery.StoppedHost, a accepted, out io.Writer) error {
	var names []string
	for _, d := range r.Lost() {
		names = append(names, fmt.Sprintf("dnode %d", d.ID))
	}
	if len(names) == 0 {
		return errors.New("this is the only data host: there is nobody to give up; start it")
	}
	lost := strings.Join(names, ", ")
	losses, err := r.Losses(ctx)
	if errors.Is(err, recovery.ErrNoArbitrator) && !a.vouched.ArbitratorLost {
		return noArbitrator(err, lost)
	} else if err != nil && !errors.Is(err, recovery.ErrNoArbitrator) {
		return err
	}
	fmt.Fprintf(out, "dnode %d is to go on alone. Given up for good: %s.\n\n", r.Dnode(), lost)
	printLosses(out, losses)
	if err := a.confirm(ctx, "give up "+lost, out); err != nil {
		return err
	}
	if err := fence(ctx, r, a, lost, out); err != nil {
		return err
	}
	if err := r.Rewrite(time.Now()); err != nil {
		return err
	}
	fmt.Fprintf(out, `
Done. What next:
  1. start tnode here: it serves alone, and refuses the directories that were given up
  2. where they were: move what is in dataDir aside, start tnode; delete nothing
     before you know that nobody misses what it holds
  3. for each of them type here: RESTORE DNODE <number>
The arbitrator takes part again by itself once there are two data hosts.
`)
	return nil
}

// fence obtains the arbitrator's permission to serve alone. If another host has continued without
// this one, the operator must explicitly confirm that it is lost too.
func fence(ctx context.Context, r *recovery.StoppedHost, a accepted, lost string, out io.Writer) error {
	fmt.Fprintln(out, "\nAsking the arbitrator whether this host may go on alone. It looks for others for some seconds.")
	err := r.Fence(ctx, a.vouched)
	switch outlived := errors.Is(err, recovery.ErrOutlived); {
	case outlived && !a.otherSurvivor:
		return fmt.Errorf("nothing was changed on this host: %w. So that there are never two masters, this one stays down: move what is in its dataDir aside, start tnode, and type RESTORE DNODE %d where the cluster serves. Only if that is lost for good as well, add --other-survivor-is-lost", err, r.Dnode())
	case outlived:
		fmt.Fprintf(out, "\n%v.\nWhat was written there since is lost if this host goes on, and that one must never start again.\n", err)
		if err := a.confirm(ctx, "the other survivor is lost", out); err != nil {
			return err
		}
		a.vouched.OthersLost = true
		err = r.Fence(ctx, a.vouched)
	}
	if errors.Is(err, recovery.ErrNoArbitrator) {
		return noArbitrator(err, lost)
	}
	if err != nil {
		return fmt.Errorf("nothing was changed on this host: %w", err)
	}
	return nil
}

func noArbitrator(err error, lost string) error {
	return &exitError{exitUnreachable, fmt.Errorf("%w: it could still vote for %s, or let it go on alone. Start it; or, if its directory is lost for good, add --arbitrator-is-lost", err, lost)}
}

func printLosses(out io.Writer, losses []recovery.Loss) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "group\tdatabase\tkept up to entry\tlost")
	uncounted := false
	for _, l := range losses {
		name := l.Database
		if name == "" {
			name = "(metadata)"
		} else if l.Dropped {
			name += " (dropped: UNDROP it to keep it)"
		}
		lost := "nothing that was acknowledged"
		switch {
		case l.Absent:
			lost = "ALL ITS ROWS: they are on other hosts only"
		case l.Unfinished:
			lost = "PERHAPS ALL ITS ROWS: they were still being copied to this host"
		case !l.Counted:
			uncounted = true
			lost = "not known: " + l.Why
		case l.Most == 0:
		case l.Least == l.Most:
			lost = fmt.Sprintf("%d entries", l.Most)
		default:
			lost = fmt.Sprintf("%d to %d entries", l.Least, l.Most)
		}
		fmt.Fprintf(w, "%d\t%s\t%d\t%s\n", l.Group, name, l.Kept, lost)
	}
	w.Flush() //nolint:errcheck // it writes to a terminal
	fmt.Fprintln(out, "\nAn entry holds one or more statements. What was acknowledged while both hosts\nanswered is kept.")
	if uncounted {
		fmt.Fprintln(out, "What was acknowledged while this host was away is lost where it is not known.")
	}
}

// skipEntryCommand gets a replica past a log entry that it cannot apply.
func skipEntryCommand() *cli.Command {
	return &cli.Command{
		Name: "skip-entry", Usage: "get a stopped vgroup past a log entry that cannot be applied",
		Description: "Run it on every host that the alarm FAULTY names, then restart those hosts one at a time.\n" +
			"The statements in the entry are not carried out. The entry is kept in a file.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "config", Aliases: []string{"c"}, Usage: "configuration `FILE` of this host, or the directory that holds " + conf.FileName, Value: conf.DefaultFile},
			&cli.Uint64Flag{Name: "vgroup", Usage: "`NUMBER` of the vgroup, as in the alarm"},
			&cli.Uint64Flag{Name: "entry", Usage: "`INDEX` of the entry, as in the alarm"},
		},
		Action: withoutArguments(func(c *cli.Context) error {
			group, index := c.Uint64("vgroup"), id.Index(c.Uint64("entry"))
			if group == uint64(id.Mnode) {
				return &exitError{exitUsage, errors.New("vgroup 1 holds the metadata, and its entries cannot be skipped")}
			}
			if group < uint64(id.Mnode) || group > math.MaxUint32 || index == 0 {
				return usage(c, errors.New("--vgroup and --entry must be the numbers that SHOW ALARMS gives"), false)
			}
			config, _, err := readConfig(c.String("config"))
			if err != nil {
				return &exitError{exitUsage, err}
			}
			path, err := vnode.SkipEntry(host.ReplicaDir(config.DataDir, id.Group(group)), index)
			if err != nil {
				return err
			}
			fmt.Fprintf(c.App.Writer, "Entry %d of vgroup %d is saved in %s.\n"+
				"This host skips it from its next start on. Do the same on the other hosts that the alarm names, then restart them one at a time.\n", index, group, path)
			return nil
		}),
	}
}
