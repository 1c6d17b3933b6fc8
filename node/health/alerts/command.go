package alerts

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

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file formats one alert and runs the operator's program (the setting alertCommand) to deliver
// it. It keeps no state; notifier.go decides when to send, and retries. Alert texts may come from
// other machines, so they are sanitized and never pass through a shell.

// alertCommand is the path of the program that delivers alerts. It runs without a shell or
// arguments. It receives the alert in environment variables, and as readable text on standard
// input. Scripts depend on the variable names, which docs/reference/alarms.md lists.
type alertCommand string

const (
	// alertTimeout is the command's timeout. It allows for a slow mail server.
	alertTimeout = 30 * time.Second
	// maxAlertObjects is the maximum number of objects that one message lists.
	maxAlertObjects = 20
	// maxAlertTextBytes is the maximum length of each text in bytes; the environment's size is limited.
	maxAlertTextBytes = 4 << 10
	// maxAlertOutputBytes is how many bytes of the command's output are logged if it fails.
	maxAlertOutputBytes = 1 << 10
)

// alertMessage is the alert that is passed to the command.
type alertMessage struct {
	State       string    `json:"state"` // raised or cleared
	Code        string    `json:"code"`
	Object      string    `json:"object"`
	Level       string    `json:"level"`
	Since       time.Time `json:"since"`
	Description string    `json:"description"`
	Action      string    `json:"action"`
	From        string    `json:"from"`    // the sending host
	Cluster     string    `json:"cluster"` // the cluster's name, or empty
	Subject     string    `json:"subject"`
}

func newAlertMessage(changes []alarm.Change, from status.AlertDuty) alertMessage {
	c := changes[0]
	m := alertMessage{
		State: "cleared", Code: string(c.Code), Object: Sanitize(joinObjects(changes)), Level: c.Level.String(), Since: c.Since.UTC().Truncate(time.Second),
		Description: "the alarm has cleared", Action: "nothing", From: status.DnodeName(from.Self), Cluster: Sanitize(from.ClusterName),
	}
	if c.Raised {
		m.State, m.Description, m.Action = "raised", Sanitize(c.Description), Sanitize(c.Action)
	}
	m.Subject = fmt.Sprintf("%s: %s %s (%s)", m.State, m.Code, Sanitize(joinNames(changes, alarm.Change.Headline)), m.Level)
	if m.Cluster != "" {
		m.Subject = fmt.Sprintf("[%s] %s", m.Cluster, m.Subject)
	}
	return m
}

// Sanitize returns s as one printable line of at most maxAlertTextBytes bytes. This prevents mail header
// injection, since some names come from other machines.
func Sanitize(s string) string {
	s = printable.Replace(s, ' ')
	return strings.ToValidUTF8(s[:min(len(s), maxAlertTextBytes)], "")
}

// joinObjects returns a comma-separated list of the objects that the changes affect.
func joinObjects(changes []alarm.Change) string {
	return joinNames(changes, func(c alarm.Change) string { return c.Object })
}

func joinNames(changes []alarm.Change, name func(alarm.Change) string) string {
	var names []string
	for i, c := range changes {
		if i == maxAlertObjects {
			names = append(names, fmt.Sprintf("and %d more", len(changes)-i))
			break
		}
		names = append(names, name(c))
	}
	return strings.Join(names, ", ")
}

// environment returns this process's environment without the systemd variables, plus the
// ALERT_ variables of m.
func (m alertMessage) environment() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "NOTIFY_SOCKET=") || strings.HasPrefix(v, "WATCHDOG_") || strings.HasPrefix(v, "LISTEN_")
	})
	asJSON, _ := json.Marshal(m) // cannot fail for strings and a time
	return append(env, "ALERT_STATE="+m.State, "ALERT_CODE="+m.Code, "ALERT_OBJECT="+m.Object, "ALERT_LEVEL="+m.Level,
		"ALERT_SINCE="+m.Since.Format(time.RFC3339), "ALERT_DESCRIPTION="+m.Description, "ALERT_ACTION="+m.Action, "ALERT_FROM="+m.From,
		"ALERT_CLUSTER="+m.Cluster, "ALERT_SUBJECT="+m.Subject, "ALERT_JSON="+string(asJSON))
}

// String returns the message as readable text.
func (m alertMessage) String() string {
	return fmt.Sprintf("%s\n\n%s\nAction: %s\n\nSince %s. Sent by %s.\n", m.Subject, m.Description, m.Action, m.Since.Format(time.RFC3339), m.From)
}

// run sends one notification for changes, which must share the same text. It returns the end of
// the command's output. The command and its process group are killed when ctx ends or alertTimeout
// has passed.
func (c alertCommand) run(ctx context.Context, changes []alarm.Change, from status.AlertDuty) (output string, err error) {
	return c.exec(ctx, newAlertMessage(changes, from), alertTimeout)
}

// exec runs the command for m with the given timeout.
func (c alertCommand) exec(ctx context.Context, m alertMessage, timeout time.Duration) (string, error) {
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
