// Package status implements tnode status, which prints one host's view of a cluster on one screen.
//
// It uses only the status of that host and changes nothing.
package status

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// Print writes the status screen of the first host in config that returns a status. If all hosts
// fail, it prefers an error response to a connection error.
func Print(ctx context.Context, config client.Config, out io.Writer) error {
	s, err := fetchStatus(ctx, config)
	if err != nil {
		return err
	}
	_, err = io.WriteString(out, Screen(s, screen.PaintFor(out)))
	return err
}

// JSON is like Print, but writes the status as JSON.
func JSON(ctx context.Context, config client.Config, out io.Writer) error {
	s, err := fetchStatus(ctx, config)
	if err != nil {
		return err
	}
	return screen.JSON(out, s)
}

func fetchStatus(ctx context.Context, config client.Config) (*client.Status, error) {
	c, err := client.New(config)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	var best error
	for _, host := range config.EndPoints {
		s, err := c.Status(ctx, host)
		if err == nil {
			return s, nil
		}
		var serverErr *client.Error
		if errors.As(err, &serverErr) {
			err = fmt.Errorf("%s returned an error: %w", host, err)
		}
		if best == nil || serverErr != nil && !errors.As(best, new(*client.Error)) {
			best = err
		}
	}
	return nil, best
}

// A Verdict is the exit code of a monitoring check. The values are the standard ones for
// monitoring plugins.
type Verdict int

// The verdicts.
const (
	OK       Verdict = 0
	Warning  Verdict = 1
	Critical Verdict = 2
	Unknown  Verdict = 3
)

// String returns the label that monitoring plugins use for v.
func (v Verdict) String() string {
	return [...]string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[v]
}

// Check writes a summary line for the first host that returns a status, followed by a line for
// each group of equal alarms. It returns the overall verdict.
func Check(ctx context.Context, config client.Config, out io.Writer) Verdict {
	out = printable.NewWriter(out)
	s, err := fetchStatus(ctx, config)
	switch refusal, ok := errors.AsType[*client.Error](err); {
	case ok && refusal.Code != client.CodeAuthFailure && refusal.Code != client.CodeDenied:
		fmt.Fprintf(out, "%v: %v\n", Critical, err) // the host is reachable but not serving
		return Critical
	case err != nil:
		fmt.Fprintf(out, "%v: %v\n", Unknown, err)
		return Unknown
	}
	v := verdictOf(s)
	fmt.Fprintf(out, "%v: service %s, data %s, alarms: %d\n", v, s.Service, s.Mode, len(s.Alarms))
	for _, a := range GroupAlarms(s.Alarms) {
		fmt.Fprintf(out, "%s %s (%s): %s; action: %s\n", a.Code, a.Object, a.Level, a.Description, a.Action)
	}
	return v
}

// verdictOf returns the verdict of the worst alarm. A cluster without any master is critical even
// before an alarm fires. Notices are ignored, because they clear without intervention.
func verdictOf(s *client.Status) Verdict {
	v := OK
	if s.Service == "none" {
		v = Critical
	}
	for _, a := range s.Alarms {
		switch a.Level {
		case "critical":
			v = Critical
		case "warning":
			v = max(v, Warning)
		}
	}
	return v
}
