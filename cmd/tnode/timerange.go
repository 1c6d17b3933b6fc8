package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file reads --from and --to of restore and export. SQL reads a time without an offset in the cluster's zone,
// and a person may mean that of this machine. So such a time is accepted only if it is the same in both.

// timeRange reads --from and --to in this machine's zone. A flag that is not set gives the zero time.
func timeRange(c *cli.Context) (from, to time.Time, err error) {
	if from, err = timeFlag(c, "from", time.Local); err != nil {
		return from, to, err
	}
	if to, err = timeFlag(c, "to", time.Local); err == nil && !to.IsZero() && !from.Before(to) {
		err = errors.New("--from must be earlier than --to")
	}
	return from, to, err
}

func timeFlag(c *cli.Context, flag string, zone *time.Location) (time.Time, error) {
	if !c.IsSet(flag) {
		return time.Time{}, nil
	}
	ts, err := calendar.ParseTime(c.String(flag), zone, col.Nanosecond)
	if err != nil {
		return time.Time{}, fmt.Errorf("--%s: %w", flag, err)
	}
	return col.Nanosecond.Time(ts).In(zone), nil
}

// checkRangeInCluster returns an error if the cluster reads --from or --to as another instant than timeRange does.
func checkRangeInCluster(c *cli.Context, cluster *client.Client) error {
	if !c.IsSet("from") && !c.IsSet("to") {
		return nil
	}
	zone, err := csvfile.ClusterZone(c.Context, cluster)
	if err != nil {
		return withExitCode(fmt.Errorf("read the cluster's time zone: %w", err))
	}
	for _, flag := range []string{"from", "to"} {
		here, errHere := timeFlag(c, flag, time.Local)
		there, errThere := timeFlag(c, flag, zone)
		if err := errors.Join(errHere, errThere); err != nil {
			return usage(c, err, false)
		}
		if !here.Equal(there) {
			return usage(c, fmt.Errorf("--%s '%s' is ambiguous, because this machine is not in the cluster's time zone, %s: "+
				"write %s for the cluster's time, or %s for this machine's",
				flag, c.String(flag), zone, there.Format(time.RFC3339Nano), here.Format(time.RFC3339Nano)), false)
		}
	}
	return nil
}
