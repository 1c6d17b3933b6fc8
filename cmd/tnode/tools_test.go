package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// The exit code lets scripts distinguish an unreachable cluster from a statement that failed or
// whose outcome is unknown.
func TestExitCodes(t *testing.T) {
	dial := &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	read := &net.OpError{Op: "read", Err: errors.New("connection reset")}
	for _, c := range []struct {
		err  error
		want int
	}{
		{fmt.Errorf("no host responded in time: %w", dial), exitUnreachable},
		{fmt.Errorf("no host responded in time: %w", context.DeadlineExceeded), exitUnreachable}, // the host is frozen
		{fmt.Errorf("%w: %w", client.ErrUnknownOutcome, read), exitFailed},
		{fmt.Errorf("%w: %w", client.ErrUnknownOutcome, context.DeadlineExceeded), exitFailed},
		{&client.Error{Code: client.CodeOutOfService}, exitFailed},
		{&client.Error{Code: client.CodeAuthFailure}, exitFailed},
	} {
		got := exitFailed
		var coded *exitError
		if err := withExitCode(c.err); errors.As(err, &coded) {
			got = coded.code
		}
		if got != c.want {
			t.Errorf("%v: exit code %d, want %d", c.err, got, c.want)
		}
	}
}

// TDengine users pass the password on the command line. That is rejected with a remedy, and the
// error does not include the password.
func TestPasswordOnTheCommandLine(t *testing.T) {
	for line, want := range map[string]string{
		"-p SECRET":             "--password-file",
		"-p SECRET -s x":        "--password-file",
		"-pSECRET":              "--password-file",
		"-p=SECRET":             "--password-file",
		"--password SECRET":     "--password-file",
		"--password=SECRET":     "--password-file",
		"-h localhost -pSECRET": "--password-file",
		"-uroot -pSECRET":       "-u root",
	} {
		command := sqlCommand()
		command.HideHelp = true
		app := &cli.App{Writer: io.Discard, Commands: []*cli.Command{command}}
		err := app.Run(append([]string{"tnode", "sql"}, strings.Fields(line)...))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%s: got %v, want an error that mentions %s and omits the password", line, err, want)
		}
	}
}

func TestTLSErrorMentionsClientCertificate(t *testing.T) {
	if err := withExitCode(client.ErrTLS); !strings.Contains(err.Error(), "--cert and --key") {
		t.Errorf("got %v, want the flags for a client certificate", err)
	}
}

func TestThrottledLoginIsNotBlamedOnPassword(t *testing.T) {
	throttled := &api.TooManyGuessesError{Wait: time.Second}
	err := withExitCode(&client.Error{Code: client.CodeAuthFailure, Text: throttled.Error()})
	if !strings.Contains(err.Error(), "was not checked") || strings.Contains(err.Error(), "tnode password") {
		t.Errorf("got %v", err)
	}
}

// A script waits for a new host with tnode sql, and then runs tnode password. The port may open during an attempt.
func TestStartingHostGetsNoDefaultPassword(t *testing.T) {
	var requests atomic.Int32
	port := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		fmt.Fprintf(w, `{"code":%d}`, client.CodeAuthFailure)
	}))
	defer port.Close()
	dir := t.TempDir()
	file := filepath.Join(dir, "tnode.cfg")
	config := fmt.Sprintf("dataDir %s\nhttpPort %d\ndefaultPassword 0\n", dir, port.Listener.Addr().(*net.TCPAddr).Port)
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}

	app := &cli.App{Commands: []*cli.Command{sqlCommand()}, Writer: io.Discard, ErrWriter: io.Discard}
	err := app.Run([]string{"tnode", "sql", "-c", file, "-s", "SHOW DATABASES"})
	if !strings.Contains(fmt.Sprint(err), "is tnode running") || requests.Load() > 0 {
		t.Errorf("got %v after %d requests to the port", err, requests.Load())
	}
}
