package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/owner"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/data/recovery"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// This file implements tnode recover, a last resort that can lose data. It shows the loss, asks for
// confirmation, and runs the steps of node/data/recovery on a stopped host (rule R35 of
// docs/internals/quorum.md).

// recoverCommand returns the command that lets the surviving hosts serve without the others (R35).
func recoverCommand() *cli.Command {
	return &cli.Command{
		Name: "recover", Usage: "continue with the surviving data hosts when the others are permanently lost",
		Description: "Run it on one stopped host, while all other surviving hosts are running. " +
			"Shows which data is kept and which is lost, and asks for confirmation before changing anything." + whichRecovery,
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:    "config",
				Aliases: []string{"c"},
				Usage:   "configuration `FILE` of this host, or the directory that contains " + conf.FileName,
				Value:   conf.DefaultFile,
			},
			&cli.BoolFlag{Name: "yes-i-accept-the-loss", Usage: "do not ask for confirmation; for scripts"},
			&cli.BoolFlag{
				Name:  "arbitrator-is-lost",
				Usage: "the arbitrator's directory is also permanently lost: continue even though it cannot be notified",
			},
			&cli.UintSliceFlag{Name: "dnode-is-lost", Usage: "dnode `NUMBER` is permanently lost, although its site survives"},
			&cli.BoolFlag{
				Name: "other-survivor-is-lost",
				Usage: "any host that has since continued without this one is also permanently lost, " +
					"along with the writes that it accepted",
			},
		},
		Action: withoutArguments(func(c *cli.Context) error {
			config, _, err := readConfig(c.String("config"))
			if err != nil {
				return &exitError{exitUsage, err}
			}
			secrets, err := keyfile.ReadSecrets(config)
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
			var declaredLost []id.Host
			for _, n := range c.UintSlice("dnode-is-lost") {
				declaredLost = append(declaredLost, id.Host(n))
			}

			ctx, cancel := context.WithCancel(c.Context)
			done, err := r.Connect(ctx, declaredLost)
			if err == nil {
				err = recoverHost(ctx, r, confirmations{
					loss: c.Bool("yes-i-accept-the-loss"), in: bufio.NewReader(os.Stdin),
					overrides:     recovery.Overrides{ArbitratorLost: c.Bool("arbitrator-is-lost")},
					otherSurvivor: c.Bool("other-survivor-is-lost"),
				}, printable.NewWriter(os.Stdout))
			}

			// The connections must have ended before the host's files are closed.
			cancel()
			if done != nil {
				<-done
			}
			return errors.Join(err, r.Close())
		}),
	}
}

// confirmations holds the confirmations given as flags, and the reader for interactive ones.
type confirmations struct {
	loss          bool               // --yes-i-accept-the-loss: do not prompt
	overrides     recovery.Overrides // the safety checks that the operator has waived so far
	otherSurvivor bool               // --other-survivor-is-lost: a host that continued without this one is lost too
	in            *bufio.Reader
}

// confirm requires the operator to type phrase, unless c.loss is set. Ctrl-C declines.
func (c confirmations) confirm(ctx context.Context, phrase string, out io.Writer) error {
	if c.loss {
		return nil
	}
	fmt.Fprintf(out, "\nType %q to continue: ", phrase)

	// A read of the terminal ignores ctx, so it runs in a goroutine.
	lines := make(chan string, 1)
	go func() { // without input, this goroutine runs until the process exits
		line, _ := c.in.ReadString('\n') // a read error only shortens the line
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

// recoverHost prints the losses, and changes the data directory only after the operator has
// confirmed them and the arbitrator has agreed, or was declared lost.
func recoverHost(ctx context.Context, r *recovery.StoppedHost, confirmed confirmations, out io.Writer) error {
	var lost []id.Host
	for _, d := range r.Lost() {
		lost = append(lost, d.ID)
	}
	if len(lost) == 0 {
		return errors.New("this is the only data host, so no recovery is needed; start it")
	}
	lostHosts := dnodeNames(lost)

	losses, err := r.Losses(ctx)
	if errors.Is(err, recovery.ErrNoArbitrator) && !confirmed.overrides.ArbitratorLost {
		return noArbitrator(err, lostHosts)
	} else if err != nil && !errors.Is(err, recovery.ErrNoArbitrator) {
		return err
	}
	oldFiles, err := r.OldFiles()
	if err != nil {
		return err
	}

	fmt.Fprintf(out, "To continue: %s. To be abandoned permanently: %s.\n\n", dnodeNames(r.Survivors()), lostHosts)
	if dir := r.SetAsideLog(); dir != "" {
		fmt.Fprintf(out, "The WAL that was set aside in %s is readable again, and is used.\n\n", dir)
	}
	printLosses(out, losses)
	printOldFiles(out, oldFiles)
	if err := confirmed.confirm(ctx, "abandon "+lostHosts, out); err != nil {
		return err
	}

	if err := requestPermission(ctx, r, confirmed, lostHosts, out); err != nil {
		return err
	}
	if err := r.Rewrite(ctx, time.Now()); err != nil {
		return err
	}

	fmt.Fprintf(out, `
Done. Next steps:
  1. Start tnode here. The survivors reject the abandoned data directories.
  2. On each abandoned host, stop tnode.
     After DIVERGED, STALE_DIRECTORY or a damaged WAL, first save its rows with tnode salvage.
     Then move the contents of dataDir aside.
     Delete nothing until you are sure that the data is not needed.
  3. For each of those hosts, run tnode invite here, and the printed tnode join there with --replace.
The arbitrator rejoins automatically once there are two data hosts.
If it is lost, start an empty one at the same address before step 3, and run
tnode sql -s "ALTER CLUSTER TRUST ARBITRATOR 'FINGERPRINT'" with the fingerprint from tarbitrator status.
Add its alert targets again, with tarbitrator alerts add URL.
`)
	if site := r.LostPrimarySite(); site != "" {
		fmt.Fprintf(out, "\nSite %s is no longer the primary site, because none of its hosts survives.\n"+
			"To set one again: ALTER CLUSTER PRIMARY SITE 'SITE'\n", site)
	}
	printBlocked(out, losses)
	return nil
}

func dnodeNames(hosts []id.Host) string {
	var names []string
	for _, n := range slices.Sorted(slices.Values(hosts)) {
		names = append(names, fmt.Sprintf("dnode %d", n))
	}
	return strings.Join(names, ", ")
}

// printOldFiles names the files of replaced replicas, and explains how to get their rows.
func printOldFiles(out io.Writer, list []host.OldFiles) {
	if len(list) == 0 {
		return
	}
	fmt.Fprintln(out, "\nThis host also has old files, which may have rows that are listed as lost. They are kept:")
	for _, old := range list {
		fmt.Fprintf(out, "  vgroup %d: %s\n", old.Group, old.Dir)
	}
	fmt.Fprintln(out, "Before you start tnode, save their rows with tnode salvage. "+
		"See tnode help reference/rare-failures#rows-in-old-files")
}

// printBlocked explains how to write to the databases that require two copies.
func printBlocked(out io.Writer, losses []recovery.Loss) {
	printed := map[string]bool{}
	for _, l := range losses {
		if l.Degrade && !l.Dropped && !printed[l.Database] {
			printed[l.Database] = true
			fmt.Fprintf(out, "\nThe DEGRADE option of %s still blocks writes that have no second copy.\n"+
				"To accept one copy: ALTER DATABASE %[1]s DEGRADE DEFAULT\n", l.Database)
		}
	}
}

// requestPermission obtains the arbitrator's permission to serve alone. If another host has
// continued without this one, the operator must explicitly confirm that it is lost too.
func requestPermission(ctx context.Context, r *recovery.StoppedHost, confirmed confirmations, lost string, out io.Writer) error {
	if confirmed.overrides.ArbitratorLost {
		fmt.Fprintln(out, "\nChecking that the arbitrator is lost. If it responds within a few seconds, it can still refuse.")
	} else {
		fmt.Fprintln(out, "\nRequesting the arbitrator's permission to continue. It checks for other hosts for a few seconds.")
	}

	err := r.Fence(ctx, confirmed.overrides)
	switch superseded := errors.Is(err, recovery.ErrSuperseded); {
	case superseded && !confirmed.otherSurvivor:
		return fmt.Errorf("nothing was changed on this host: %w. "+
			"To prevent two masters, this host stays down: move the contents of its dataDir aside, and in the surviving cluster %s. "+
			"Only if there is none, or it is also permanently lost, add --other-survivor-is-lost", err, alarm.ReplaceHost)
	case superseded:
		fmt.Fprintf(out, "\n%v.\nIf this host continues, all data written to that host since then is lost, "+
			"and that host must never start again.\n", err)
		if err := confirmed.confirm(ctx, "the other survivor is lost", out); err != nil {
			return err
		}
		confirmed.overrides.OthersLost = true
		err = r.Fence(ctx, confirmed.overrides)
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
	return &exitError{exitUnreachable, fmt.Errorf("%w: it could still vote for %s, or allow it to continue alone. "+
		"Start the arbitrator; or, if its directory is permanently lost, add --arbitrator-is-lost", err, lost)}
}

func printLosses(out io.Writer, losses []recovery.Loss) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "group\tdatabase\tkept on dnode\tcomplete until\tlost")
	horizons := status.Horizons{}
	uncounted := false
	for _, l := range losses {
		name := l.Database
		if name == "" {
			name = "(metadata)"
		} else if l.Dropped {
			name += " (dropped: run UNDROP to keep it)"
		}

		lost := "nothing that was acknowledged"
		switch {
		case l.Survival == recovery.Unlisted:
			lost = "ALL ITS ROWS: the surviving metadata predates this vgroup"
		case l.Survival == recovery.Absent:
			lost = "ALL ITS ROWS: they are on other hosts only"
		case l.Survival == recovery.Unfinished:
			lost = "POSSIBLY ALL ITS ROWS: they were still being copied"
		case l.Survival == recovery.Learner:
			lost = "POSSIBLY THE NEWEST WRITES: a learner has an asynchronous copy"
		case l.Survival == recovery.Minority:
			lost = "POSSIBLY THE NEWEST WRITES: the lost hosts were a majority"
		case !l.Counted:
			uncounted = true
			lost = "unknown: " + l.Reason
		case l.MaxLost == 0:
		case l.MinLost == 1 && l.MaxLost == 1:
			lost = "1 entry"
		case l.MaxLost == 1:
			lost = "at most 1 entry"
		case l.MinLost == l.MaxLost:
			lost = fmt.Sprintf("%d entries", l.MaxLost)
		default:
			lost = fmt.Sprintf("%d to %d entries", l.MinLost, l.MaxLost)
		}

		kept := "-"
		if l.Dnode != 0 {
			kept = fmt.Sprint(l.Dnode)
		}
		if l.MayLose() && l.Group != id.Mnode {
			horizons[l.Group] = l.CompleteUntil
		}
		fmt.Fprintf(w, "%d\t%s\t%s\t%s\t%s\n", l.Group, name, kept, status.FormatHorizon(l.CompleteUntil), lost)
	}
	w.Flush() //nolint:errcheck // it writes to a terminal

	if sentence := horizons.Sentence(); sentence != "" {
		fmt.Fprintf(out, "\n%s.\n", sentence)
	} else if len(horizons) == 0 {
		fmt.Fprintln(out, "\nThese vgroups have everything until the failure: no acknowledged row is missing.")
	}
	fmt.Fprintln(out, "\nAn entry holds any number of statements. Some, such as those of elections, hold no rows.")
	if slices.ContainsFunc(losses, func(l recovery.Loss) bool { return l.Group == id.Mnode && l.MayLose() }) {
		fmt.Fprintln(out, "Databases and hosts that were added in lost metadata entries are lost too, and may not be\n"+
			"listed above. Changes to users, passwords, grants, streams and pipes in those entries are undone.")
	}
	if uncounted {
		fmt.Fprintln(out, "Where the loss is unknown, all writes up to the last moment in mode sync are kept.\n"+
			"Later writes, in mode async or sync-recover, may be lost.")
	}
}
