package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// passwordCommand is for who has lost the password of root.
func passwordCommand() *cli.Command {
	return &cli.Command{
		Name: "password", Usage: "give root, or another user, a new password when the old one is lost",
		Description: "Run it on a data host that runs, as root or as the user of tnode: who may read the data directory needs no old password.\nThe new one is asked for, or is the first line of the input.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "config", Aliases: []string{"c"}, Usage: "configuration `FILE` of this host, or the directory that holds " + conf.FileName, Value: conf.DefaultFile},
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "`USER` who gets it", Value: "root"},
		},
		Action: func(c *cli.Context) error {
			if c.Args().Present() { // not repeated here: it may be the password
				return usage(c, errors.New("the password is no argument, others could see it: it is asked for"), false)
			}
			config, _, err := readConfig(c.String("config"))
			if err != nil {
				return &exitError{exitUsage, err}
			}
			if err := ownAnswers(c.Context, config.DataDir); err != nil {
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
			fmt.Fprintf(c.App.Writer, "%s has a new password, on all hosts.\n", name)
			return nil
		},
	}
}

// newPassword asks twice, or reads one line if nobody is there to ask.
func newPassword(ctx context.Context, name string) (string, error) {
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		line, err := bufio.NewReader(os.Stdin).ReadString('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return "", fmt.Errorf("read new password: %w", err)
		}
		return strings.TrimRight(line, "\r\n"), nil
	}
	first, err := askPassword(ctx, "New password for "+name+": ")
	if err != nil {
		return "", err
	}
	again, err := askPassword(ctx, "The same again: ")
	if err != nil {
		return "", err
	}
	if first != again {
		return "", errors.New("the two are not the same: nothing was changed")
	}
	return first, nil
}

// passwordWithin bounds how long the cluster may take. Without a master the host says after
// maxRetryWaitTime what it waits for.
const passwordWithin = time.Minute

// ownAnswers reports why nothing can be asked of the host that runs here, through the
// socket in its data directory: whoever may open that needs no password.
func ownAnswers(ctx context.Context, dataDir string) error {
	conn, err := api.DialSocket(ctx, dataDir)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: only root and the user of tnode may set a password without knowing the old one; try sudo", err)
	case err != nil:
		return &exitError{exitUnreachable, fmt.Errorf("tnode does not answer here: the cluster must run to take a password: start it (%w)", err)}
	}
	return conn.Close()
}

// setPassword gives a user another password. It asks once: the host has the patience.
func setPassword(ctx context.Context, dataDir, name, password string) error {
	ctx, cancel := context.WithTimeout(ctx, passwordWithin)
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
		return fmt.Errorf("the new password may be in force or not: run this again (%w)", err)
	}
	defer resp.Body.Close()
	var answer struct {
		Code uint16
		Desc string
	}
	switch err := json.NewDecoder(resp.Body).Decode(&answer); {
	case err != nil:
		return fmt.Errorf("the new password may be in force or not: run this again (%w)", err)
	case answer.Code != 0:
		return fmt.Errorf("%s (0x%04X)", answer.Desc, answer.Code)
	}
	return nil
}

// askPassword reads a line from the terminal and does not show it. Ctrl-C ends
// that, and the terminal shows again what is typed.
func askPassword(ctx context.Context, prompt string) (string, error) {
	terminal := int(os.Stdin.Fd())
	before, err := term.GetState(terminal)
	if err != nil {
		return "", fmt.Errorf("ask for a password: %w", err)
	}
	fmt.Fprint(os.Stderr, prompt)
	defer fmt.Fprintln(os.Stderr)
	type answer struct {
		line []byte
		err  error
	}
	answers := make(chan answer, 1)
	go func() { // it ends with the process if nothing is typed
		line, err := term.ReadPassword(terminal)
		answers <- answer{line, err}
	}()
	select {
	case a := <-answers:
		if a.err != nil {
			return "", fmt.Errorf("read password: %w", a.err)
		}
		return string(a.line), nil
	case <-ctx.Done():
		_ = term.Restore(terminal, before) // the process ends
		return "", errors.New("interrupted")
	}
}
