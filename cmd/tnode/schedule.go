package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/owner"
	"github.com/tarbitrator/tarbitrator/node/data/rebuild"
	"github.com/tarbitrator/tarbitrator/node/data/schedule"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

func scheduleCommand() *cli.Command {
	return &cli.Command{
		Name: "schedule", Usage: "take a backup now, and then every day on every host", ArgsUsage: "[DIR]",
		Description: "Run it on one data host, as root. Mount a disk or a share at DIR on every host. Without DIR, it prints the schedule.",
		Flags: []cli.Flag{
			localConfigFlag(),
			&cli.StringFlag{Name: "at", Value: "02:30", Usage: "`TIME` of day, in the cluster's time zone"},
			&cli.IntFlag{Name: "keep", Value: 14, Usage: "keep `N` complete backups of each host; a day's later ones expire first"},
			&cli.BoolFlag{Name: "local-disk", DisableDefaultText: true, Usage: "permit a DIR on the system disk or the data disk"},
			&cli.BoolFlag{
				Name:               "new-key",
				DisableDefaultText: true,
				Usage:              "replace the recovery key; earlier backups still need the old one",
			},
			&cli.BoolFlag{Name: "off", DisableDefaultText: true, Usage: "stop taking and removing backups"},
		},
		OnUsageError: usage,
		Action: func(c *cli.Context) error {
			changes := c.Args().Present() || c.IsSet("at") || c.IsSet("keep") || c.IsSet("local-disk") || c.IsSet("new-key")
			if changes && (c.NArg() != 1 || c.Bool("off")) {
				return usage(c, errors.New("expected either one directory with its flags, or --off"), false)
			}

			cluster, host, err := dialLocal(c)
			if err != nil {
				return err
			}
			defer cluster.Close()
			if changes {
				return startSchedule(c, cluster, host.DataDir)
			}
			return showOrStopSchedule(c, cluster)
		},
	}
}

// startSchedule takes the first backup exactly as the host will, and stores the schedule and a new
// recovery key only if that works.
func startSchedule(c *cli.Context, cluster *client.Client, dataDir string) error {
	stored, err := cluster.Setting(c.Context, conf.BackupSchedule)
	if err != nil {
		return err
	}
	s := requestedSchedule(c, stored)
	if err := s.Check(); err != nil {
		return usage(c, err, false)
	}

	// The scheduled backups will not run as root. As root, this one could succeed in a directory where they would
	// fail.
	socket := backupSocket(c.String("config"))
	if _, err := owner.Become(dataDir); err != nil {
		return err
	}
	series, err := cluster.Setting(c.Context, conf.BackupSeries)
	if err != nil {
		return err
	}
	seriesID, _ := strconv.ParseUint(series, 10, 64) // zero if it is unset

	newKey, err := printNewRecoveryKey(c, cluster)
	if err != nil {
		return err
	}

	s.Since = time.Now().Unix()
	job := schedule.Job{Schedule: s, DataDir: dataDir, Series: id.Cluster(seriesID), KeepOmitted: !c.IsSet("keep"), NewRecoveryKey: newKey}
	if err := job.Run(c.Context, socket, c.App.Writer); err != nil {
		if newKey != "" {
			fmt.Fprintln(c.App.Writer, "The recovery key above is not in use. If you have an earlier key, it stays valid. "+
				"You need the key above only for a backup that this command has saved.")
		}
		return fmt.Errorf("the schedule was not changed: %w", err)
	}

	// The key is stored before the schedule, which makes the other hosts take a backup.
	if newKey == "" {
		defer fmt.Fprintln(c.App.Writer, "The backups use the recovery key that was printed earlier. "+
			"If you do not have that key, repeat this command with --new-key.")
	} else {
		if err := cluster.SetSetting(c.Context, conf.RecoveryKey, newKey); err != nil {
			return fmt.Errorf("store the recovery key: %w: keep this key and any earlier one, and repeat the command with --new-key", err)
		}
		defer fmt.Fprintln(c.App.Writer, "Keep the recovery key above outside this site, and never with the backups. "+
			"It is not shown again.")
	}

	value, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if err := cluster.SetSetting(c.Context, conf.BackupSchedule, string(value)); err != nil {
		return fmt.Errorf("store the schedule: %w", err)
	}
	err = cluster.UpdateSetting(c.Context, "backupMaxAge", func(old string) (string, error) { return schedule.MaxAge(old), nil })
	if err != nil {
		return fmt.Errorf("set backupMaxAge: %w: run this command again", err)
	}

	fmt.Fprintf(c.App.Writer, "%s\nThe other hosts start now. If a backup fails or is missed, tnode status shows BACKUP_OVERDUE.\n",
		describeSchedule(s))
	return nil
}

// printNewRecoveryKey creates a recovery key if there is none, or if --new-key is set, and returns its public half.
// Otherwise it returns "". It prints the key at once, so that no backup depends on an unknown one.
func printNewRecoveryKey(c *cli.Context, cluster *client.Client) (public string, _ error) {
	stored, err := cluster.Setting(c.Context, conf.RecoveryKey)
	if err != nil || stored != "" && !c.Bool("new-key") {
		return "", err
	}

	private, public, err := rebuild.NewKey()
	if err != nil {
		return "", err
	}
	_, err = fmt.Fprintf(c.App.Writer, "The recovery key, with which tnode init --from rebuilds this site:\n\n%s\n\n", private)
	if err != nil {
		return "", fmt.Errorf("print the recovery key: %w", err)
	}
	return public, nil
}

// requestedSchedule returns the schedule of the command line. An omitted flag keeps its stored value.
func requestedSchedule(c *cli.Context, stored string) schedule.Schedule {
	s := schedule.Schedule{Dir: filepath.Clean(c.Args().First()), At: c.String("at"), Keep: c.Int("keep"), LocalDisk: c.Bool("local-disk")}
	old, err := schedule.Parse(stored)
	if err != nil { // there is none
		return s
	}
	if !c.IsSet("at") {
		s.At = old.At
	}
	if !c.IsSet("keep") {
		s.Keep = old.Keep
	}
	if !c.IsSet("local-disk") && s.Dir == old.Dir {
		s.LocalDisk = old.LocalDisk
	}
	return s
}

func describeSchedule(s schedule.Schedule) string {
	return fmt.Sprintf("Each host saves the cluster to %s every day at %s, and keeps %d backups.", s.Dir, s.At, s.Keep)
}

func showOrStopSchedule(c *cli.Context, cluster *client.Client) error {
	value, err := cluster.Setting(c.Context, conf.BackupSchedule)
	if err != nil {
		return err
	}
	if value == "" {
		fmt.Fprintln(c.App.Writer, "No backups are scheduled. To schedule them: tnode backup schedule DIR")
		return nil
	}
	s, err := schedule.Parse(value)
	if err != nil {
		return err
	}

	if !c.Bool("off") {
		fmt.Fprintln(c.App.Writer, describeSchedule(s))
		return nil
	}

	if err := cluster.SetSetting(c.Context, conf.BackupSchedule, ""); err != nil {
		return err
	}
	resume := fmt.Sprintf("tnode backup schedule %q --at %s --keep %d", s.Dir, s.At, s.Keep)
	if s.LocalDisk {
		resume += " --local-disk"
	}
	fmt.Fprintf(c.App.Writer, "Scheduled backups are off. To resume: %s\nTo turn BACKUP_OVERDUE off too: tnode settings backupMaxAge 0\n",
		resume)
	return nil
}

// backupSocket returns the socket of the backup service, or "" if systemd provides none for the host
// with this configuration.
func backupSocket(configPath string) string {
	if _, err := os.Stat(schedule.ServiceSocket); err != nil || configFile(configPath) != conf.DefaultFile {
		return ""
	}
	return schedule.ServiceSocket
}

func backupJobCommand() *cli.Command {
	return &cli.Command{
		Name: "job", Hidden: true, Usage: "execute one scheduled backup for a host",
		Action: func(c *cli.Context) error { return schedule.Serve(c.Context, os.Stdin, os.Stdout, executeBackupJob) },
	}
}

func executeBackupJob(ctx context.Context, j schedule.Job) error {
	identity, err := record.ReadIdentity(j.DataDir)
	if err != nil {
		return err
	}
	cluster, err := socketClient(conf.Config{DataDir: j.DataDir, FQDN: "localhost", ServerPort: conf.DefaultPort})
	if err != nil {
		return err
	}
	defer cluster.Close()
	return backups.New(cluster, os.Stdout).RunJob(ctx, j, identity.Cluster, identity.Dnode)
}
