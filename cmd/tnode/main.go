// Command tnode runs a data host and provides the client and administration tools.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"syscall"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/journal"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/logqueue"
	"github.com/tarbitrator/tarbitrator/internal/owner"
	"github.com/tarbitrator/tarbitrator/internal/version"
	"github.com/tarbitrator/tarbitrator/node"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// Exit codes. They are part of the public interface: scripts rely on them.
const (
	exitFailed      = 1
	exitUsage       = 2
	exitUnreachable = 3
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	code := run(ctx, os.Args)
	stop()
	os.Exit(code)
}

func run(ctx context.Context, args []string) int {
	err := app().RunContext(ctx, args)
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

func app() *cli.App {
	// Free -h for --host, as users of other SQL shells expect.
	cli.HelpFlag = &cli.BoolFlag{Name: "help", Usage: "show help"}
	cli.VersionFlag = &cli.BoolFlag{Name: "version", Aliases: []string{"V"}, Usage: "print the version"}
	cli.VersionPrinter = func(c *cli.Context) {
		fmt.Fprintf(c.App.Writer, "tnode %s %s/%s, server version %s\n", version.Build(), runtime.GOOS, runtime.GOARCH, query.Version)
	}
	app := &cli.App{
		Name: "tnode", Usage: "a data host of a time-series cluster for two servers",
		Version: version.Build(), HideHelpCommand: true,
		Commands:       []*cli.Command{initCommand(), doctorCommand(), startCommand(), sqlCommand(), demoCommand(), statusCommand(), safeCommand(), drainCommand(), undrainCommand(), backupCommand(), restoreCommand(), replicaCommand(), recoverCommand(), skipEntryCommand(), passwordCommand()},
		ExitErrHandler: func(*cli.Context, error) {}, // run chooses the exit code
		OnUsageError:   usage,
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return usage(c, fmt.Errorf("unknown command: %s", c.Args().First()), false)
			}
			return cli.ShowAppHelp(c)
		},
	}
	for _, command := range app.Commands {
		if command.OnUsageError == nil {
			command.OnUsageError = usage
		}
		hideBoolDefaults(command.Flags)
	}
	hideBoolDefaults([]cli.Flag{cli.HelpFlag, cli.VersionFlag})
	return app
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

func startCommand() *cli.Command {
	return &cli.Command{
		Name: "start", Usage: "run this data host",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "config", Aliases: []string{"c"}, Usage: "configuration `FILE`, or the directory that contains " + conf.FileName, Value: conf.DefaultFile},
			&cli.BoolFlag{Name: "new-cluster", Usage: "bootstrap a new cluster even if the arbitrator is unreachable or already has a cluster with this endpoint"},
			&cli.BoolFlag{Name: "trust-directory", Usage: "start even if the arbitrator reports dataDir as stale; rows missing from dataDir are lost"},
			&cli.BoolFlag{Name: "print-config", Aliases: []string{"C"}, Usage: "print the effective configuration and exit"},
		},
		Action: withoutArguments(start),
	}
}

func start(c *cli.Context) error {
	context.AfterFunc(c.Context, func() { signal.Reset(os.Interrupt, syscall.SIGTERM) }) // a second signal ends the process at once
	config, warnings, err := readConfig(c.String("config"))
	if err != nil {
		return &exitError{exitUsage, err}
	}
	if c.Bool("print-config") {
		fmt.Fprint(c.App.Writer, config)
		return nil
	}
	secrets, err := keyfile.ReadSecrets(config)
	if err != nil {
		return &exitError{exitUsage, err}
	}
	ownerName, err := owner.Become(config.DataDir)
	if err != nil {
		return err
	}
	if n := chooseMaxProcs(runtime.GOMAXPROCS(0), os.Getenv("GOMAXPROCS")); n != runtime.GOMAXPROCS(0) {
		runtime.GOMAXPROCS(n) // call only on a change: it stops the runtime from tracking the cgroup limit
	}
	node.LimitHeap()
	defer runtime.KeepAlive(ballast())
	log, flush, err := openLog(config)
	if err != nil && ownerName != "" {
		return fmt.Errorf("%w (started as root, now running as %s, the owner of %s)", err, ownerName, config.DataDir)
	}
	if err != nil {
		return err
	}
	defer flush()
	if ownerName != "" {
		log.Warn("started as root; switched to the owner of the data directory", "owner", ownerName, "dir", config.DataDir)
	}
	for _, w := range warnings {
		log.Warn("configuration warning", "detail", w)
	}
	if what, next := exposedSecret(c.String("config"), config); what != "" {
		log.Warn("configuration exposes a key", "detail", what, "action", next)
	}
	notify := func(state string) { // a no-op unless started by systemd
		if _, err := daemon.SdNotify(false, state); err != nil {
			log.Warn("systemd notification failed", "state", state, "err", err)
		}
	}
	defer context.AfterFunc(c.Context, func() { notify(daemon.SdNotifyStopping) })()
	return node.Run(c.Context, node.Config{
		Config: config, Secrets: secrets, NewCluster: c.Bool("new-cluster"), TrustDirectory: c.Bool("trust-directory"),
		Ready:     func() { notify(daemon.SdNotifyReady) },
		Heartbeat: func(activity string) { notify(daemon.SdNotifyWatchdog + "\nSTATUS=" + activity) },
		Flush:     flush,
	}, log)
}

// chooseMaxProcs returns the GOMAXPROCS value to use. now is the runtime's choice and envValue is
// the environment variable, which takes precedence if set.
//
// The minimum is two. With one thread, a long computation such as a snapshot blocks all other
// goroutines until Go preempts it, for 10 ms or more at a time. With two threads, the kernel shares
// a single processor fairly.
func chooseMaxProcs(now int, envValue string) int {
	if envValue != "" {
		return now
	}
	return max(now, 2)
}

// ballast returns a heap ballast, which is never touched and so uses no physical memory. Go
// collects garbage whenever the heap has doubled, and a small heap doubles many times a second
// under load. The ballast allows 32 MiB more between collections. It is nil if GOGC or GOMEMLIMIT
// is set.
func ballast() []byte {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return nil
	}
	return make([]byte, 32<<20)
}

// otherRead is the permission bit that lets every user read a file.
const otherRead fs.FileMode = 0o004

// configFile returns the configuration file that path names: itself, or the one in it.
func configFile(path string) string {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return filepath.Join(path, conf.FileName)
	}
	return path
}

// exposedSecret reports a configuration that holds a secret and that every user can read.
// It returns the problem and its remedy, or two empty strings.
func exposedSecret(path string, config conf.Config) (what, next string) {
	path = configFile(path)
	info, err := os.Stat(path)
	if err != nil || !config.HasSecret() || info.Mode()&otherRead == 0 {
		return "", ""
	}
	return fmt.Sprintf("%s contains gossipKey and is world-readable (mode %04o)", path, info.Mode().Perm()),
		fmt.Sprintf("chgrp %s %s; chmod 640 %[2]s; then set a new gossipKey on all hosts", serviceGroup, path)
}

// readConfig reads and validates the configuration file.
func readConfig(path string) (conf.Config, []string, error) {
	path = configFile(path)
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return conf.Config{}, nil, fmt.Errorf("read configuration: %w: run tnode init to create it, or specify another file with -c", err)
	}
	if err != nil {
		return conf.Config{}, nil, fmt.Errorf("read configuration: %w", err)
	}
	defer f.Close()
	config, warnings, err := conf.Parse(path, f)
	if err != nil {
		return config, warnings, err
	}
	name, err := os.Hostname()
	if err != nil {
		return config, warnings, fmt.Errorf("read host name (or set fqdn): %w", err)
	}
	config = config.Resolve(name)
	if err := config.Check(); err != nil {
		return config, warnings, err
	}
	if config.Zone, err = node.Zone(config); err != nil {
		return config, warnings, fmt.Errorf("%s: %w", path, err)
	}
	return config, warnings, nil
}

// openLog returns a logger that writes to a file in the log directory, and to the systemd journal
// or standard error. A slow destination blocks neither the host nor the other destination. The
// process keeps running if the reader of standard error exits. Call flush before exiting.
func openLog(config conf.Config) (log *slog.Logger, flush func(), err error) {
	f, timedOut, err := node.OpenLog(config.LogDir)
	if errors.Is(err, fs.ErrPermission) {
		return nil, nil, fmt.Errorf("%w: set logDir", err)
	}
	if err != nil {
		return nil, nil, err
	}
	signal.Ignore(syscall.SIGPIPE)
	file, options := logqueue.Start(f), &slog.HandlerOptions{Level: config.LogLevel()}
	if service := journal.Open(config.LogLevel()); service != nil {
		log = slog.New(slog.NewMultiHandler(service, slog.NewTextHandler(file, options)))
		flush = func() { service.Close(); logqueue.Close(file) }
	} else {
		stderr := logqueue.Start(os.Stderr)
		log = slog.New(slog.NewTextHandler(io.MultiWriter(stderr, file), options))
		flush = func() { logqueue.Close(stderr, file) }
	}
	if timedOut {
		log.Warn("logDir disk is unresponsive; starting without the log file", "dir", config.LogDir)
	}
	return log, flush, nil
}
