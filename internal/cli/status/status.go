// Package status prints a cluster on one screen, as one of its hosts sees it.
//
// It asks that host only and changes nothing.
package status

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// Print writes the screen of the first of the hosts that has one. Without any
// it returns the best reason: that of a host which answers, if one does.
func Print(ctx context.Context, config client.Config, out io.Writer) error {
	s, err := ask(ctx, config)
	if err != nil {
		return err
	}
	_, err = io.WriteString(out, Screen(s, screen.PaintFor(out)))
	return err
}

// JSON writes what the first of the hosts that has a status answers.
func JSON(ctx context.Context, config client.Config, out io.Writer) error {
	s, err := ask(ctx, config)
	if err != nil {
		return err
	}
	return screen.JSON(out, s)
}

func ask(ctx context.Context, config client.Config) (*client.Status, error) {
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
		var said *client.Error
		if errors.As(err, &said) {
			err = fmt.Errorf("%s says: %w", host, err)
		}
		if best == nil || said != nil && !errors.As(best, new(*client.Error)) {
			best = err
		}
	}
	return nil, best
}

// Verdict is what a monitoring program is told by an exit code. The numbers are those
// that all of them expect of their plugins.
type Verdict int

// The verdicts.
const (
	Fine     Verdict = 0
	Warning  Verdict = 1
	Critical Verdict = 2
	Unknown  Verdict = 3
)

func (v Verdict) String() string {
	return [...]string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[v]
}

// Check writes one line on how the cluster is, as the first host that has a status sees
// it, then one for each group of equal alarms.
func Check(ctx context.Context, config client.Config, out io.Writer) Verdict {
	out = printable.NewWriter(out)
	s, err := ask(ctx, config)
	var said *client.Error
	switch {
	case errors.As(err, &said) && said.Code != client.CodeAuthFailure:
		fmt.Fprintf(out, "%v: %v\n", Critical, err) // it is there, and serves nothing
		return Critical
	case err != nil:
		fmt.Fprintf(out, "%v: %v\n", Unknown, err)
		return Unknown
	}
	v := judge(s)
	fmt.Fprintf(out, "%v: service %s, data %s, alarms: %d\n", v, s.Service, s.Mode, len(s.Alarms))
	for _, a := range GroupAlarms(s.Alarms) {
		fmt.Fprintf(out, "%s %s (%s): %s; next: %s\n", a.Code, a.Object, a.Level, a.What, a.Next)
	}
	return v
}

// judge goes by the alarms, and does not wait for them where nothing has a master. A
// notice heals by itself.
func judge(s *client.Status) Verdict {
	v := Fine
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
