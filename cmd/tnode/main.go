// Command tnode runs a data host and provides the client and administration tools.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/cmdline"
	"github.com/tarbitrator/tarbitrator/internal/logqueue"
	"github.com/tarbitrator/tarbitrator/internal/version"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// Exit codes. They are part of the public interface: scripts rely on them.
const (
	exitFailed      = 1
	exitUsage       = 2
	exitUnreachable = 3
	exitRejected    = 4 // tnode import or migrate has finished, but rejected some lines
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	code := run(ctx, os.Args)
	stop()
	os.Exit(code)
}

func run(ctx context.Context, args []string) int {
	err := runApp(ctx, app(), args)
	if err == nil {
		return 0
	}

	coded, ok := errors.AsType[*exitError](err)
	if !ok {
		coded = &exitError{exitFailed, err}
	}
	if coded.err != nil {
		logqueue.WriteFinal(os.Stderr, fmt.Sprintf("tnode: %v", coded.err)) // a full pipe must not block the exit
	}
	return coded.code
}

// runApp runs a, and prints the help of a command whose only argument is -h. If -h is that command's
// --host, it also returns a usage error, because a script may have passed an empty variable.
func runApp(ctx context.Context, a *cli.App, args []string) error {
	last := len(args) - 1
	if last < 1 || args[last] != "-h" {
		return a.RunContext(ctx, cmdline.FlagsFirst(a, args))
	}

	command := &cli.Command{Subcommands: a.Commands}
	for _, name := range args[1:last] {
		command = command.Command(name)
		if command == nil {
			return a.RunContext(ctx, cmdline.FlagsFirst(a, args))
		}
	}

	if err := a.RunContext(ctx, append(slices.Clone(args[:last]), "--help")); err != nil {
		return err
	}
	if slices.ContainsFunc(command.Flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), "h") }) {
		return &exitError{exitUsage, errors.New("for this command, -h is short for --host and needs a value")}
	}
	return nil
}

func app() *cli.App {
	// Free -h for --host, as users of other SQL shells expect.
	cli.HelpFlag = &cli.BoolFlag{Name: "help", Usage: "show help"}
	cli.VersionFlag = &cli.BoolFlag{Name: "version", Aliases: []string{"V"}, Usage: "print the version"}
	cli.VersionPrinter = func(c *cli.Context) {
		fmt.Fprintf(c.App.Writer, "tnode %s %s/%s, server version %s\n", version.Build(), runtime.GOOS, runtime.GOARCH, expr.ServerVersion)
	}

	groups := commandGroups()
	app := &cli.App{
		Name: "tnode", Usage: "a data host of a time-series cluster for two servers",
		Version: version.Build(), HideHelpCommand: true,
		CustomAppHelpTemplate: appHelp(groups),
		ExitErrHandler:        func(*cli.Context, error) {}, // run chooses the exit code
		OnUsageError:          usage,
		Action: func(c *cli.Context) error {
			if c.Args().Present() && c.Args().First() != "help" {
				return usage(c, fmt.Errorf("unknown command: %s", c.Args().First()), false)
			}
			return showHelp(c)
		},
	}

	for _, g := range groups {
		app.Commands = append(app.Commands, g.commands...)
	}
	for _, command := range app.Commands {
		reportUsageErrors(command)
		hideBoolDefaults(command.Flags)
	}
	hideBoolDefaults([]cli.Flag{cli.HelpFlag, cli.VersionFlag})
	return app
}

// reportUsageErrors makes usage the default OnUsageError of command and its subcommands.
func reportUsageErrors(command *cli.Command) {
	if command.OnUsageError == nil {
		command.OnUsageError = usage
	}
	for _, sub := range command.Subcommands {
		reportUsageErrors(sub)
	}
}

// hideBoolDefaults omits the redundant "(default: false)" from the help text of boolean flags.
func hideBoolDefaults(flags []cli.Flag) {
	for _, flag := range flags {
		if b, ok := flag.(*cli.BoolFlag); ok {
			b.DisableDefaultText = true
		}
	}
}

// exitError is an error with a process exit code. If err is nil, no message is printed.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// usage marks err as a mistake on the command line. It is a cli.OnUsageErrorFunc.
func usage(_ *cli.Context, err error, _ bool) error {
	return &exitError{exitUsage, fmt.Errorf("%w (try --help)", err)}
}

// withoutArguments wraps the action of a command that takes only flags.
func withoutArguments(action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.Args().Present() {
			return usage(c, fmt.Errorf("unexpected argument %q", c.Args().First()), false)
		}
		return action(c)
	}
}
