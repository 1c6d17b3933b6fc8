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
	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/journal"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/logqueue"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/owner"
	"github.com/tarbitrator/tarbitrator/node"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file implements tnode start. It reads the configuration and the keys, drops root privileges,
// tunes the Go runtime, opens the log, and calls node.Run. The order matters: key files may be
// readable only by root, and the log must belong to the service's user.

func startCommand() *cli.Command {
	return &cli.Command{
		Name: "start", Usage: "run this data host",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:    "config",
				Aliases: []string{"c"},
				Usage:   "configuration `FILE`, or the directory that contains " + conf.FileName,
				Value:   conf.DefaultFile,
			},
			&cli.BoolFlag{
				Name:  "new-cluster",
				Usage: "bootstrap a new cluster even if the arbitrator is unreachable or already has a cluster with this endpoint",
			},
			&cli.BoolFlag{
				Name:  "trust-directory",
				Usage: "start even if the arbitrator reports dataDir as stale; rows missing from dataDir are lost",
			},
			&cli.BoolFlag{
				Name:    "print-config",
				Aliases: []string{"C"},
				Usage:   "print the effective configuration, check its key and certificate files, and exit",
			},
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
	configDir, err := filepath.Abs(filepath.Dir(configFile(c.String("config"))))
	if err != nil {
		return fmt.Errorf("find configuration directory: %w", err)
	}

	if c.Bool("print-config") {
		printConfig(c.App.Writer, config)
		for _, w := range warnings {
			fmt.Fprintln(c.App.ErrWriter, "Warning:", w)
		}
		if err := checkFiles(config); err != nil {
			return &exitError{exitUsage, err}
		}
		return nil
	}

	// Read the keys before dropping privileges, because only root may be able to read them.
	secrets, err := keyfile.ReadSecrets(config)
	if err != nil {
		return &exitError{exitUsage, err}
	}
	if err := mounts.CheckVolume(config.DataDir); err != nil {
		return err
	}
	ownerName, err := owner.Become(config.DataDir)
	if err != nil {
		return err
	}

	runtime.GOMAXPROCS(chooseMaxProcs(runtime.GOMAXPROCS(0), os.Getenv("GOMAXPROCS")))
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
		Status:    func(activity string) { notify("STATUS=" + activity) },
		Flush:     flush,

		ConfigDir:    configDir,
		BackupSocket: backupSocket(c.String("config")),
	}, log)
}

// printConfig prints the configuration with which the host would start.
func printConfig(out io.Writer, file conf.Config) {
	identity, _ := record.ReadIdentity(file.DataDir) // without a readable directory, the file applies alone
	config, _, err := node.StartConfig(file, identity.UUID)
	fmt.Fprint(out, config)
	if err != nil {
		fmt.Fprintf(out, "# a cluster setting is ignored: %q\n", err)
	}
}

// checkFiles checks the keys, the log directory and the certificates with the same privileges as a starting host.
// It may therefore drop root privileges.
func checkFiles(config conf.Config) error {
	secrets, err := keyfile.ReadSecrets(config)
	if err != nil {
		return err
	}
	ownerName, err := owner.Become(config.DataDir)
	if err != nil {
		return err
	}

	// Without that switch, this process may not be the user that runs the host.
	if ownerName != "" && errors.Is(unix.Access(config.LogDir, unix.W_OK), fs.ErrPermission) {
		return fmt.Errorf("logDir %s is not writable for %s, which runs the host: give it to that user (chown)", config.LogDir, ownerName)
	}

	if config.UsesTLS() {
		_, err = node.OpenCertificates(config, secrets, slog.Default())
	}
	return err
}

// openCertificatesAsOwner reads the TLS files. Like a starting host, it first permanently exchanges root
// privileges for those of the data directory's owner.
func openCertificatesAsOwner(config conf.Config) (*api.Certificates, error) {
	secrets, err := keyfile.ReadSecrets(config)
	if err != nil {
		return nil, err
	}
	if _, err := owner.Become(config.DataDir); err != nil {
		return nil, err
	}
	return node.OpenCertificates(config, secrets, slog.Default())
}

// chooseMaxProcs returns the GOMAXPROCS value to use. now is the runtime's choice and envValue is
// the environment variable, which takes precedence if set.
//
// The default is one more than the processors. Queries use all threads but one (package cpu), so one
// thread is always free to receive a message, and the kernel runs it at once. If all threads compute,
// Go notices the message only after 10 ms or more.
func chooseMaxProcs(now int, envValue string) int {
	if envValue != "" {
		return now
	}
	return now + 1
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

// openLog returns a logger that writes to a file in the log directory, and to the systemd journal
// or standard error. A slow destination blocks neither the host nor the other destination. The
// process keeps running if the reader of standard error exits. Call flush before exiting.
func openLog(config conf.Config) (log *slog.Logger, flush func(), err error) {
	f, timedOut, err := node.OpenLog(config.LogDir)
	if errors.Is(err, fs.ErrPermission) {
		return nil, nil, fmt.Errorf("%w: give that directory to the user that runs tnode (chown), or set another logDir", err)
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
