// Command tarbitrator provides the third vote for clusters with two data hosts. It stores votes
// and log positions, never data.
//
// Without a subcommand it runs the server, whose voting rules are in package arbitrator. The status,
// fleet and doctor subcommands inspect an arbitrator, forget removes a cluster from it, alerts
// configures its notifications, and key sets its enrolment key.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/cmdline"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/journal"
	"github.com/tarbitrator/tarbitrator/internal/logqueue"
	"github.com/tarbitrator/tarbitrator/internal/version"
)

// Exit codes. Scripts use them to distinguish failures.
const (
	exitFailed      = 1
	exitUsage       = 2
	exitUnreachable = 3
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	os.Exit(run(ctx, os.Args))
}

// run executes the command line args and returns the exit code.
func run(ctx context.Context, args []string) int {
	a := app()
	err := a.RunContext(ctx, cmdline.FlagsFirst(a, args))
	if err == nil {
		return 0
	}

	if err.Error() != "" { // an empty message reports only the exit code
		logqueue.WriteFinal(os.Stderr, fmt.Sprintf("tarbitrator: %v", err)) // a full pipe must not block the exit
	}
	if code, ok := errors.AsType[cli.ExitCoder](err); ok {
		return code.ExitCode()
	}
	return exitFailed
}

func app() *cli.App {
	cli.VersionFlag = &cli.BoolFlag{Name: "version", Aliases: []string{"V"}, Usage: "print the version", DisableDefaultText: true}
	cli.VersionPrinter = func(c *cli.Context) {
		fmt.Fprintf(c.App.Writer, "tarbitrator %s %s/%s\n", version.Build(), runtime.GOOS, runtime.GOARCH)
	}

	usage := func(_ *cli.Context, err error, _ bool) error { return usageError("%w (see tarbitrator --help)", err) }

	httpFlag := &cli.StringFlag{
		Name:    "http",
		EnvVars: env("HTTP"),
		Usage:   "`ADDR` for the web page, /metrics, /healthz and /status (default: 127.0.0.1, port + 1)",
	}
	portFlag := &cli.UintFlag{
		Name:    "port",
		Aliases: []string{"p"},
		EnvVars: env("PORT"),
		Value:   conf.DefaultArbitratorPort,
		Usage:   "TCP `PORT` that hosts connect to",
	}
	bindFlag := &cli.StringFlag{Name: "bind", EnvVars: env("BIND"), Usage: "`ADDR` to listen on (default: all)"}
	dirFlag := &cli.StringFlag{
		Name:    "data-dir",
		EnvVars: env("DATA_DIR"),
		Value:   conf.DefaultArbitratorDataDir,
		Usage:   "`DIR` that stores the votes; never copy or restore it",
	}
	keyFlag := &cli.StringFlag{
		Name:    "enrol-key",
		EnvVars: env("ENROL_KEY"),
		Usage:   "`FILE` with the key that clusters need to enrol (default: " + defaultKeyFile + ", if tarbitrator key has created it)",
	}

	return &cli.App{
		Name:    "tarbitrator",
		Usage:   "provides the third vote for clusters with two data hosts; stores no data",
		Version: version.Build(),
		Flags: []cli.Flag{
			portFlag,
			bindFlag,
			keyFlag,
			dirFlag,
			httpFlag,
			&cli.BoolFlag{
				Name:               "debug",
				Aliases:            []string{"d"},
				EnvVars:            env("DEBUG"),
				Usage:              "enable debug logging",
				DisableDefaultText: true,
			},
		},
		HideHelpCommand: true,
		OnUsageError:    usage,
		ExitErrHandler:  func(*cli.Context, error) {}, // run prints the error
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return usageError("unknown command %q (see tarbitrator --help)", c.Args().First())
			}

			conf, err := parse(c)
			if err != nil {
				return err
			}
			if conf.key, err = readKey(c.String("enrol-key")); err != nil { // before privileges are dropped
				return usageError("enrol-key: %w", err)
			}

			log, flush := openLog(c.Bool("debug"))
			defer flush()
			return serve(c.Context, conf, log)
		},
		Commands: []*cli.Command{
			statusCommand(usage, portFlag, httpFlag),
			fleetCommand(usage, portFlag, httpFlag),
			alertsCommand(usage, portFlag, httpFlag, dirFlag),
			forgetCommand(usage, portFlag, httpFlag, dirFlag),
			doctorCommand(usage, bindFlag, portFlag, httpFlag, dirFlag),
			keyCommand(usage, keyFlag, portFlag, httpFlag, dirFlag),
			cmdline.VersionCommand(usage),
		},
	}
}

// env returns the environment variable for a flag. The service reads these variables from
// /etc/default/tarbitrator.
func env(name string) []string { return []string{"TARBITRATOR_" + name} }

func usageError(format string, args ...any) error {
	return cli.Exit(fmt.Errorf(format, args...), exitUsage)
}

// config holds the parsed flags.
type config struct {
	listen  string
	dataDir string
	http    string
	httpSet bool     // --http was set, so a failure to listen on it is fatal
	key     enrolKey // set only for the server
	unit    string   // the systemd unit, if a command examines the service
}

// parse reads the flags, given before or after a subcommand's name. If both places set one of
// instanceFlags, it reads the subcommand's flags.
func parse(c *cli.Context) (config, error) {
	for _, outer := range c.Lineage() {
		if selectsInstance(outer) {
			c = outer
			break
		}
	}

	port := c.Uint("port")
	if port < 1 || port > 65534 {
		return config{}, usageError("port %d: want 1 to 65534, because port + 1 is used for HTTP", port)
	}

	conf := config{
		listen:  net.JoinHostPort(c.String("bind"), strconv.FormatUint(uint64(port), 10)),
		dataDir: c.String("data-dir"), http: c.String("http"), httpSet: c.IsSet("http"),
	}
	if bind := c.String("bind"); bind != "" && net.ParseIP(bind) == nil {
		if _, err := net.LookupHost(bind); err != nil {
			return config{}, usageError("bind %q: %w", bind, err)
		}
	}

	if !conf.httpSet {
		conf.http = net.JoinHostPort("127.0.0.1", strconv.FormatUint(uint64(port)+1, 10))
	} else if _, _, err := net.SplitHostPort(conf.http); err != nil {
		return config{}, usageError("http %q: want host:port: %w", conf.http, err)
	}
	return conf, nil
}

// openLog returns a non-blocking logger that writes to the systemd journal or to standard error.
// The process keeps running if the reader of the log exits. Call flush before exiting.
func openLog(debugLog bool) (log *slog.Logger, flush func()) {
	level := slog.LevelInfo
	if debugLog {
		level = slog.LevelDebug
	}
	if service := journal.Open(level); service != nil {
		return slog.New(service), service.Close
	}

	signal.Ignore(syscall.SIGPIPE)
	stderr := logqueue.Start(os.Stderr)
	return slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: level})), func() { logqueue.Close(stderr) }
}
