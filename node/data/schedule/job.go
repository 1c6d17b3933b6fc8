package schedule

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/network"
)

// The process of a job, "tnode backup job", reads the Job as JSON from standard input, and is cancelled
// when that input ends. It writes lines of progress, and then resultMark and a *Failure as JSON, which
// is null after a success.

// ServiceSocket is where systemd starts such a process for each connection. That process runs as root in
// a sandbox, because a mounted share is rarely writable for the host's user.
const ServiceSocket = "/run/tnoded-backup.sock"

const (
	resultMark      = 0x1e // the record separator; progress has no control characters
	maxMessageBytes = 1 << 20
)

// A Job is one backup of a Schedule.
type Job struct {
	Schedule
	DataDir string // of the host that serves the backup
	// Series names the directory of the backups (meta.View.BackupSeries). Zero means the cluster's ID.
	Series id.Cluster
	// Due is the scheduled time. If a complete backup has been taken since, the job only checks the
	// target. Zero takes a backup in any case.
	Due time.Time
	// Fingerprint is the host's present backup.Rebuild.Fingerprint. A backup with another one does not count
	// for Due, because a rebuild from it would bring back a replaced key, or lack a name or the service address.
	Fingerprint string
	// KeepOmitted is set for a command without --keep. The job then fails rather than shorten a series.
	KeepOmitted bool
	// NewRecoveryKey, if set, is the public key that seals the backup. The command stores it once the job has succeeded.
	NewRecoveryKey string `json:",omitempty"`
}

// A Failure is the error of a job.
type Failure struct {
	Text string
	// Public is set if Text names no database, so that an alarm may show it to every account.
	Public bool
	// BackedUp is set if the backup has succeeded, and Text is about other backups of the series.
	BackedUp bool `json:",omitzero"`
}

func (f *Failure) Error() string { return f.Text }

// Run executes j in another process, and copies its progress to out. The process is that of the service
// at socket, or a child process if socket is empty.
func (j Job) Run(ctx context.Context, socket string, out io.Writer) error {
	if socket == "" {
		return j.runChild(ctx, out)
	}
	conn, err := new(network.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return &Failure{Text: fmt.Sprintf("start the backup service: %v: run systemctl restart tnoded-backup.socket", err), Public: true}
	}
	defer conn.Close()
	return j.exchange(ctx, conn, conn, out)
}

func (j Job) runChild(ctx context.Context, out io.Writer) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("start the backup: %w", err)
	}
	cmd := exec.CommandContext(ctx, program, "backup", "job")
	cmd.Stderr = os.Stderr
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, cmd.Start()); err != nil {
		return fmt.Errorf("start the backup: %w", err)
	}
	err = j.exchange(ctx, input, output, out)
	return errors.Join(err, cmd.Wait())
}

// exchange sends j to its process, and returns the result.
func (j Job) exchange(ctx context.Context, input io.Writer, output io.ReadCloser, progress io.Writer) error {
	defer context.AfterFunc(ctx, func() { output.Close() })()
	if err := json.NewEncoder(input).Encode(j); err != nil {
		return fmt.Errorf("start the backup: %w", err)
	}
	lines := bufio.NewScanner(output)
	lines.Buffer(nil, maxMessageBytes)
	for lines.Scan() {
		line := lines.Bytes()
		if len(line) == 0 || line[0] != resultMark {
			fmt.Fprintf(progress, "%s\n", line)
			continue
		}
		var failure *Failure
		if err := json.Unmarshal(line[1:], &failure); err != nil || failure == nil {
			return err
		}
		return failure
	}
	return errors.Join(errors.New("the backup process ended without a result"), ctx.Err(), lines.Err())
}

// Serve is the other side of Job.Run. It leaves a goroutine that reads input until that ends.
func Serve(ctx context.Context, input io.Reader, output io.Writer, execute func(context.Context, Job) error) error {
	var j Job
	if err := json.NewDecoder(io.LimitReader(input, maxMessageBytes)).Decode(&j); err != nil {
		return fmt.Errorf("read the backup job: %w", err)
	}
	if err := j.Check(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, input) // an error also means that the caller has gone
		cancel()
	}()
	var failure *Failure
	if err := execute(ctx, j); err != nil && !errors.As(err, &failure) {
		failure = &Failure{Text: err.Error()}
	}
	fmt.Fprintf(output, "%c", resultMark)
	return json.NewEncoder(output).Encode(failure)
}
