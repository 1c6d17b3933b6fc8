package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/cli/cmdline"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// This file implements tnode password, which resets a password through the local Unix socket, or generates one.

// passwordCommand returns the command that resets a lost password.
func passwordCommand() *cli.Command {
	return &cli.Command{
		Name: "password", Usage: "set or reset the password of root or another user",
		Description: "Run it on a running data host, as root or as the user that runs tnode. " +
			"Access to the data directory replaces the old password.\n" +
			"The new password is read from a prompt, or from the first line of standard input.\n" +
			"Give a program a password from --generate, which is quick to check and never waits behind wrong ones.",
		Flags: []cli.Flag{
			localConfigFlag(),
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "reset the password of `USER`", Value: "root"},
			&cli.BoolFlag{Name: "generate", Usage: "only print a new random password, for CREATE USER or this command; needs no host"},
		},
		Action: func(c *cli.Context) error {
			if c.Args().Present() { // do not echo the argument: it may be the password
				return usage(c, errors.New("do not pass the password as an argument, where other users could see it; "+
					"enter it at the prompt"), false)
			}

			if c.Bool("generate") {
				return printGeneratedPassword(c)
			}

			config, err := runningHost(c)
			if err != nil {
				return err
			}

			name := c.String("user")
			password, err := newPassword(c.Context, name)
			if err != nil {
				return err
			}
			if err := setPassword(c.Context, config.DataDir, name, password); err != nil {
				return err
			}
			fmt.Fprintf(c.App.Writer, "Password of %s changed on all hosts.\n", name)
			if name != "root" {
				fmt.Fprintln(c.App.Writer, "If a pipe copies users to or from another cluster, change it there too.")
			}
			return nil
		},
	}
}

func printGeneratedPassword(c *cli.Context) error {
	if c.IsSet("user") {
		return usage(c, errors.New("--generate changes no account: omit --user, and pass the output to tnode password -u USER"), false)
	}
	_, err := fmt.Fprintln(c.App.Writer, meta.GeneratePassword())
	return err
}

// newPassword prompts for a password twice. If standard input is not a terminal, it reads one line.
func newPassword(ctx context.Context, name string) (string, error) {
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		line, err := textfile.FirstLine(os.Stdin)
		if err != nil {
			return "", fmt.Errorf("read new password: %w", err)
		}
		return line, nil
	}

	first, err := cmdline.AskPassword(ctx, "New password for "+name+": ")
	if err != nil {
		return "", err
	}
	again, err := cmdline.AskPassword(ctx, "Repeat the password: ")
	if err != nil {
		return "", err
	}
	if first != again {
		return "", errors.New("the passwords do not match: nothing was changed")
	}
	return first, nil
}

// passwordTimeout is the timeout of a password change. If there is no master, the host returns an
// error with the cause after maxRetryWaitTime.
const passwordTimeout = time.Minute

// setPassword changes a user's password. It sends one request, because the host itself retries.
func setPassword(ctx context.Context, dataDir, name, password string) error {
	ctx, cancel := context.WithTimeout(ctx, passwordTimeout)
	defer cancel()

	quote := strings.NewReplacer(`\`, `\\`, `'`, `\'`)
	statement := "ALTER USER `" + strings.ReplaceAll(name, "`", "``") + "` PASS '" + quote.Replace(password) + "'"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://localhost/rest/sql", strings.NewReader(statement))
	if err != nil {
		return fmt.Errorf("set password: %w", err)
	}

	host := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return api.DialSocket(ctx, dataDir) },
	}}
	resp, err := host.Do(req)
	if err != nil {
		// The host may have executed the statement before the connection failed.
		return fmt.Errorf("the password may or may not have been changed: run this command again (%w)", err)
	}
	defer resp.Body.Close()

	var answer struct {
		Code uint16
		Desc string
	}
	switch err := json.NewDecoder(resp.Body).Decode(&answer); {
	case err != nil:
		return fmt.Errorf("the password may or may not have been changed: run this command again (%w)", err)
	case answer.Code != 0:
		return fmt.Errorf("%s (0x%04X)", answer.Desc, answer.Code)
	}
	return nil
}
