package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/cli/doctor"
	"github.com/tarbitrator/tarbitrator/cli/doctor/definitions"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/node"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file defines tnode doctor. It finds the configuration, identity and process of the local
// host. Package cli/doctor runs most checks. This file adds those of the identity, exposed keys and TLS.

// doctorCommand returns the command that checks this machine, whether or not a data host runs.
func doctorCommand() *cli.Command {
	return &cli.Command{
		Name: "doctor", Usage: "check this host and its connections to the others, and suggest fixes",
		Description: "Run it as root or as the user that runs tnode, before the first start and when troubleshooting.\n" +
			"The exit code follows the monitoring plugin convention: 0 OK, 1 warning, 2 critical.",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:    "config",
				Aliases: []string{"c"},
				Usage:   "configuration `FILE` of this host, or the directory that contains " + conf.FileName,
				Value:   conf.DefaultFile,
			},
			&cli.BoolFlag{Name: "json", Usage: "print the output as JSON"},
		},
		Action: withoutArguments(func(c *cli.Context) error {
			config, _, err := readConfig(c.String("config"))
			if err != nil {
				return &exitError{exitUsage, err}
			}
			pid, err := servingPID(c.Context, config.DataDir)
			if err != nil {
				return err
			}
			local, err := socketClient(config)
			if err != nil {
				return err
			}
			defer local.Close()

			// A bad identity or setting becomes a finding below. It must not prevent the other checks.
			identity, identityErr := record.ReadIdentity(config.DataDir)
			config, _, settingsErr := node.StartConfig(config, identity.UUID)
			view, _ := record.LoadView(config.DataDir) // empty after an error, which the host logs
			list := doctor.Host{
				Config: config, Cluster: identity.Cluster, StoredEnrolKey: view.EnrolKey(peer.Secret{}), PID: pid,
				Unit:      serviceUnit(c.String("config")),
				Status:    func(ctx context.Context) (*client.Status, error) { return local.Status(ctx, config.EndPoint()) },
				SiteLinks: func(ctx context.Context) ([]client.SiteLink, error) { return local.SiteLinks(ctx, config.EndPoint()) },
				Query:     func(ctx context.Context, statement string) (*client.Rows, error) { return local.Query(ctx, statement) },

				CheckDefinitions: func(ctx context.Context) []doctor.Finding { return definitions.Check(ctx, local) },
			}.Examine(c.Context)

			if identityErr != nil && !errors.Is(identityErr, fs.ErrNotExist) {
				list = append(list, doctor.Finding{
					Check:       "disk",
					Level:       doctor.Critical,
					Description: identityErr.Error(),
					Action:      "run tnode start for instructions",
				})
			}
			if settingsErr != nil {
				list = append(list, doctor.Finding{
					Check:       "settings",
					Level:       doctor.Warning,
					Description: "a cluster setting is ignored: " + settingsErr.Error(),
					Action:      "change the setting or this host's file",
				})
			}
			list = append(list, tlsFindings(config)...)

			if err := doctor.Print(c.App.Writer, list, c.Bool("json")); err != nil {
				return err
			}
			return &exitError{int(doctor.Worst(list)), nil}
		}),
	}
}

// serviceUnit returns the systemd unit that uses a configuration, or "" if none does.
func serviceUnit(configPath string) string {
	if configFile(configPath) != conf.DefaultFile {
		return ""
	}
	return "tnoded.service"
}

// tlsFindings checks the TLS files, if any. It must be the last check, because it drops root privileges.
func tlsFindings(config conf.Config) []doctor.Finding {
	if !config.UsesTLS() {
		return nil
	}
	certificates, err := openCertificatesAsOwner(config)
	if err != nil {
		return []doctor.Finding{doctor.UnloadableCertificate(err)}
	}
	return []doctor.Finding{doctor.CheckCertificate(certificates.Leaf(), time.Now())}
}

// servingPID returns the PID of the process that serves dataDir, or 0 if there is none.
func servingPID(ctx context.Context, dataDir string) (pid int, err error) {
	conn, err := api.DialSocket(ctx, dataDir)
	if errors.Is(err, unix.EACCES) {
		return 0, fmt.Errorf("%w: run this command as root or as the user that runs tnode; try sudo", err)
	}
	if err != nil {
		return 0, nil // any other error means that no host is serving
	}
	defer conn.Close()

	socket, ok := conn.(*net.UnixConn)
	if !ok {
		return 0, errors.New("the connection to tnode is not a Unix socket")
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, fmt.Errorf("get the PID of the running tnode: %w", err)
	}

	var sockoptErr error
	err = raw.Control(func(fd uintptr) { pid, sockoptErr = peerPID(int(fd)) })
	if err := errors.Join(err, sockoptErr); err != nil {
		return 0, fmt.Errorf("get the PID of the running tnode: %w", err)
	}
	return pid, nil
}
