// Package alerts implements the command "alerts" of tnode and tarbitrator, which manages the targets
// of package notify. The running servers send the test messages, so a test takes the path of a real alert.
package alerts

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/cmdline"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/notify"
)

// A Server is a cluster or an arbitrator.
type Server interface {
	// Targets returns the configured targets.
	Targets(ctx context.Context) ([]notify.Target, error)
	// Update replaces the stored targets with the result of change.
	Update(ctx context.Context, change func([]notify.Target) []notify.Target) error
	// Test runs notify.Notifier.Test on each machine.
	Test(ctx context.Context, targets []notify.Target) ([]notify.Result, error)
	Close()
}

// Rules is the part of a Server that only a cluster has. Package rules documents the methods.
type Rules interface {
	ReadRule(c *cli.Context) (notify.Rule, error)
	CheckRule(ctx context.Context, target notify.Target) error
	WarnOfGaps(c *cli.Context, added notify.Rule)
}

// A Tool adapts the command to one program.
type Tool struct {
	Flags   []cli.Flag // select the server
	Open    func(*cli.Context) (Server, error)
	OnUsage cli.OnUsageErrorFunc
	// RuleFlags are the further flags of add, for a Server that implements Rules.
	RuleFlags []cli.Flag
}

const addHelp = `URL is one of these. Put it in quotes.
  smtp://USER@HOST?to=ADDRESS      mail with STARTTLS, port 587; prompts for the password
  smtps://USER@HOST?to=ADDRESS     mail with TLS, port 465
  smtp://HOST?to=ADDRESS&tls=off   mail through a relay without TLS or login, port 25
  https://HOST/PATH                a webhook, such as Slack's or Mattermost's
HOST:PORT selects another port, and &from=ADDRESS the sender.
Use a mail account that can only send, because each machine stores its password.
If a test message fails, nothing is stored. To change a password, add the target again.`

// Command returns the command with its subcommands.
func (t Tool) Command() *cli.Command {
	addCommand := t.subcommand("add", "URL", "send a test message to a target, and store the target", add,
		&cli.BoolFlag{
			Name:               "heartbeat",
			Usage:              "instead of sending alerts, call the URL every minute while serving",
			DisableDefaultText: true,
		},
		&cli.StringFlag{Name: "mail-password-file", Usage: "`FILE` whose first line is the password of the mail account"},
		&cli.StringFlag{Name: "server-ca", Usage: "trust the certificates in `FILE` for this target, instead of the system's CAs"})
	addCommand.Description = addHelp
	addCommand.Flags = append(addCommand.Flags, t.RuleFlags...)
	return &cli.Command{
		Name: "alerts", Usage: "send alerts by mail or to a webhook", HideHelpCommand: true, OnUsageError: t.OnUsage,
		Subcommands: []*cli.Command{
			addCommand,
			t.subcommand("list", "", "list the targets, without their secrets", list),
			t.subcommand("remove", "NAME", "remove a target", remove),
			t.subcommand("test", "", "send a test message to all targets", test),
		},
		Action: func(c *cli.Context) error {
			return t.OnUsage(c, errors.New("expected alerts add, list, remove or test"), false)
		},
	}
}

func (t Tool) subcommand(name, argument, usage string, run func(*cli.Context, Server) error, flags ...cli.Flag) *cli.Command {
	return &cli.Command{
		Name: name, ArgsUsage: argument, Usage: usage, Flags: slices.Concat(flags, t.Flags), OnUsageError: t.OnUsage,
		Action: func(c *cli.Context) error {
			if c.NArg() != len(strings.Fields(argument)) { // do not echo the arguments: they may be secret
				return t.OnUsage(c, errors.New(strings.TrimSpace("expected alerts "+name+" "+argument)), false)
			}
			server, err := t.Open(c)
			if err != nil {
				return err
			}
			defer server.Close()
			if err := run(c, server); err != nil {
				return fmt.Errorf("alerts %s: %w", name, err)
			}
			return nil
		},
	}
}

func add(c *cli.Context, server Server) error {
	target, err := readTarget(c, server)
	if err != nil {
		return err
	}
	results, err := server.Test(c.Context, []notify.Target{target})
	if err != nil {
		return err
	}
	printResults(c.App.Writer, results)
	// An offline host is no obstacle. It probes the target when it returns.
	if slices.ContainsFunc(results, func(r notify.Result) bool { return r.Failed() && !r.Offline }) {
		return errors.New("the test failed, and the target was not stored: check the URL, the password and the firewall. " +
			"A local mail relay without encryption needs smtp://HOST:25?to=ADDRESS&tls=off (see --help)")
	}
	var earlier []notify.Target
	err = server.Update(c.Context, func(targets []notify.Target) []notify.Target {
		earlier = slices.Clone(targets)
		if i := slices.IndexFunc(targets, named(target.Name())); i >= 0 { // a report that is due stays due
			target.Rule.Report.AddedAt = targets[i].Rule.Report.AddedAt
		}
		return append(slices.DeleteFunc(targets, named(target.Name())), target)
	})
	if err != nil {
		return err
	}

	printRelated(c, target, earlier)
	if rules, ok := server.(Rules); ok {
		rules.WarnOfGaps(c, target.Rule)
	}
	_, err = fmt.Fprintf(c.App.Writer, "Added %s: %s\n", target.Name(), describe(target))
	return err
}

// printRelated says which of the earlier targets the added one has replaced, and which others send to the same address.
func printRelated(c *cli.Context, added notify.Target, earlier []notify.Target) {
	for _, t := range earlier {
		switch {
		case t.Name() == added.Name() && describe(t) != describe(added):
			fmt.Fprintf(c.App.Writer, "Replaced %s, which was: %s\n", t.Name(), describe(t))
		case t.Name() != added.Name() && t.HasAddressOf(added) && t.Rule.IsReport() == added.Rule.IsReport():
			fmt.Fprintf(c.App.Writer,
				"This address also has %s: %s. Only if it no longer needs those messages, run %s alerts remove %[1]s\n",
				t.Name(), describe(t), c.App.Name)
		}
	}
}

// readTarget returns the target that the arguments of add describe.
func readTarget(c *cli.Context, server Server) (target notify.Target, err error) {
	target = notify.Target{URL: c.Args().First(), Heartbeat: c.Bool("heartbeat"), Only: notify.Topic(c.String("only"))}
	rules, hasRules := server.(Rules)
	if hasRules {
		if target.Rule, err = rules.ReadRule(c); err != nil {
			return target, err
		}
	}
	if err := target.Check(); err != nil {
		return target, err
	}
	if hasRules {
		if err := rules.CheckRule(c.Context, target); err != nil {
			return target, err
		}
	}

	if c.IsSet("server-ca") {
		if target.CA, err = readCertificates(c.String("server-ca")); err != nil {
			return target, err
		}
	}
	if !target.LacksPassword() {
		if c.IsSet("mail-password-file") {
			return target, errors.New("--mail-password-file needs a mail URL with a user and no password")
		}
		return target, nil
	}
	if c.IsSet("mail-password-file") {
		password, err := cmdline.ReadPasswordFile(c.String("mail-password-file"))
		return target.WithPassword(password), err
	}
	password, err := cmdline.AskPassword(c.Context, "Mail password: ")
	if err != nil {
		return target, fmt.Errorf("%w (scripts use --mail-password-file)", err)
	}
	return target.WithPassword(password), nil
}

// readCertificates returns the certificates of a PEM file, without any private key that it contains.
func readCertificates(path string) (string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("--server-ca: %w", err)
	}
	certificates := cmdline.OnlyCertificates(string(text))
	if certificates == "" {
		return "", fmt.Errorf("--server-ca: %s contains no certificate in PEM format", path)
	}
	return certificates, nil
}

func list(c *cli.Context, server Server) error {
	targets, err := server.Targets(c.Context)
	if err != nil {
		return err
	}
	if len(targets) == 0 {
		fmt.Fprintf(c.App.Writer, "There are no targets. Add one with %s alerts add URL.\n", c.App.Name)
	}
	for _, t := range targets {
		fmt.Fprintf(c.App.Writer, "%-17s %s\n", t.Name(), describe(t))
	}
	return nil
}

// describe returns a target with its options, and without its secrets.
func describe(t notify.Target) string {
	if options := t.Options(); len(options) > 0 {
		return screen.Printable(t.String() + " (" + strings.Join(options, "; ") + ")")
	}
	return t.String()
}

func remove(c *cli.Context, server Server) error {
	name, found := c.Args().First(), false
	err := server.Update(c.Context, func(targets []notify.Target) []notify.Target {
		found = slices.ContainsFunc(targets, named(name))
		return slices.DeleteFunc(targets, named(name))
	})
	if err != nil {
		return err
	}
	if !found {
		return fmt.Errorf("no target has this name: see %s alerts list", c.App.Name)
	}

	if rules, ok := server.(Rules); ok {
		rules.WarnOfGaps(c, notify.Rule{})
	}
	_, err = fmt.Fprintf(c.App.Writer, "Removed %s.\n", name)
	return err
}

func test(c *cli.Context, server Server) error {
	results, err := server.Test(c.Context, nil)
	if err != nil {
		return err
	}
	if len(results) == 0 {
		return fmt.Errorf("there are no targets: add one with %s alerts add URL", c.App.Name)
	}
	printResults(c.App.Writer, results)
	if slices.ContainsFunc(results, notify.Result.Failed) {
		return errors.New("not all messages were sent: correct the causes above, and repeat the test")
	}
	return nil
}

func named(name string) func(notify.Target) bool {
	return func(t notify.Target) bool { return t.Name() == name }
}

func printResults(w io.Writer, results []notify.Result) {
	for _, r := range results {
		outcome := "test sent to " + r.Target
		if r.Target == "" {
			outcome = "not tested: " + r.Error
		} else if r.Failed() {
			outcome = r.Target + " failed: " + r.Error
		}
		fmt.Fprintln(w, screen.Printable(r.From+": "+outcome))
	}
}
