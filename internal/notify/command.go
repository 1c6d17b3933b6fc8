package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"
)

// alertCommand is the path of the program that delivers alerts. It runs without a shell or
// arguments. It receives the alert in environment variables, and as readable text on standard
// input. Scripts depend on the variable names, which docs/reference/alarms.md lists.
type alertCommand string

const (
	// alertTimeout is the command's timeout. It allows for a slow mail server.
	alertTimeout = 30 * time.Second
	// maxAlertOutputBytes is how many bytes of the command's output are logged if it fails.
	maxAlertOutputBytes = 1 << 10
)

// environment returns this process's environment without the systemd variables, plus the
// ALERT_ variables of m.
func (m message) environment() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "NOTIFY_SOCKET=") || strings.HasPrefix(v, "WATCHDOG_") || strings.HasPrefix(v, "LISTEN_")
	})
	asJSON, _ := json.Marshal(m) // cannot fail for strings and a time
	return append(env, "ALERT_STATE="+m.State, "ALERT_CODE="+m.Code, "ALERT_OBJECT="+m.Object, "ALERT_LEVEL="+m.Level,
		"ALERT_SINCE="+m.Since.Format(time.RFC3339), "ALERT_DESCRIPTION="+m.Description, "ALERT_ACTION="+m.Action, "ALERT_FROM="+m.From,
		"ALERT_CLUSTER="+m.Cluster, "ALERT_SUBJECT="+m.Subject, "ALERT_JSON="+string(asJSON))
}

// exec runs the command for m, and returns the end of its output. The command and its process group
// are killed when ctx ends or timeout has passed.
func (c alertCommand) exec(ctx context.Context, m message, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var output tailWriter
	cmd := exec.CommandContext(ctx, string(c))
	cmd.Env = m.environment()
	cmd.Dir = "/"
	cmd.Stdin = strings.NewReader(m.String())
	cmd.Stdout = &output
	cmd.Stderr = &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // a child process may keep the output pipe open
	err := cmd.Run()
	switch {
	case errors.Is(err, exec.ErrWaitDelay): // the command succeeded but left a child running
		err = nil
	case ctx.Err() != nil:
		err = fmt.Errorf("timed out after %v", timeout)
	case err != nil:
		err = fmt.Errorf("failed: %w", err)
	}
	return strings.TrimSpace(string(output)), err
}

// tailWriter is an io.Writer that keeps the last maxAlertOutputBytes bytes.
type tailWriter []byte

func (t *tailWriter) Write(b []byte) (int, error) {
	*t = append(*t, b...)
	if over := len(*t) - maxAlertOutputBytes; over > 0 {
		*t = bytes.Clone((*t)[over:])
	}
	return len(b), nil
}
