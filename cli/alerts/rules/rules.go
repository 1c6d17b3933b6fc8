// Package rules implements the options of "tnode alerts add" that choose alarms on values, reminders and reports.
// It is apart from package alerts because the arbitrator links no SQL.
package rules

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/doctor"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Cluster implements alerts.Rules.
type Cluster struct{ *client.Client }

// Flags returns the flags of "alerts add" that only a cluster has.
func Flags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "only", Usage: "send only the alerts of this `KIND`: values (see CREATE ALARM) or cluster"},
		&cli.StringSliceFlag{Name: "alarms", Usage: "send only the alarms on values with these `NAMES`, such as 'cold_*,tank_full'"},
		&cli.StringFlag{Name: "repeat", Usage: "remind of a trip each `TIME`, such as 30m, until it ends or ACK ALARM acknowledges it"},
		&cli.StringFlag{Name: "after", Usage: "send only reminders, the first when a trip has not been acknowledged for this `TIME`"},
		&cli.StringFlag{Name: "report", Usage: "instead of alerts, mail the view `DATABASE.VIEW` each day as a CSV file"},
		&cli.StringFlag{Name: "at", Usage: "for --report: the `TIME` of day in the cluster's zone, such as 06:15"},
		&cli.StringFlag{Name: "timezone", Usage: "for --report: the `ZONE` of the view's days and times, instead of the cluster's"},
		&cli.StringFlag{Name: "delimiter", Value: ",", Usage: "for --report: `CHARACTER` between fields: ',', ';', '|' or 'tab'"},
		&cli.BoolFlag{Name: "decimal-comma", Usage: "for --report: write numbers as 1,5 instead of 1.5", DisableDefaultText: true},
		&cli.BoolFlag{
			Name:               "raw-text",
			Usage:              "for --report: put no apostrophe before a text that a spreadsheet would run, such as =1+1",
			DisableDefaultText: true,
		},
	}
}

// ReadRule returns the rule that the flags describe. notify.Target.Check does the remaining checks.
func (cluster Cluster) ReadRule(c *cli.Context) (rule notify.Rule, err error) {
	rule.Alarms = strings.Join(c.StringSlice("alarms"), ",")
	if c.IsSet("alarms") && rule.Alarms == "" { // an empty variable of a script must not select everything
		return rule, errors.New("--alarms needs names of alarms, such as 'cold_*,tank_full'")
	}
	if rule.After, err = readDelay(c, "after"); err != nil {
		return rule, err
	}
	if rule.Repeat, err = readDelay(c, "repeat"); err != nil {
		return rule, err
	}

	if c.IsSet("report") {
		rule.Report, err = readReport(c)
		return rule, err
	}
	for _, name := range []string{"at", "timezone", "delimiter", "decimal-comma", "raw-text"} {
		if c.IsSet(name) {
			return rule, fmt.Errorf("--%s needs --report DATABASE.VIEW", name)
		}
	}
	return rule, nil
}

// readDelay returns the value of a flag, or zero if it is not set.
func readDelay(c *cli.Context, name string) (time.Duration, error) {
	if !c.IsSet(name) {
		return 0, nil
	}
	delay, err := time.ParseDuration(c.String(name))
	if err != nil || delay <= 0 {
		return 0, fmt.Errorf("--%s takes a time in s, m or h, such as 30m", name)
	}
	return delay, nil
}

func readReport(c *cli.Context) (notify.Report, error) {
	parsed, _ := sql.Parse("DESCRIBE " + c.String("report")) // the error would speak of that statement
	q, ok := parsed.(*sql.Describe)
	if !ok || q.Table.Database == "" {
		return notify.Report{}, errors.New("--report takes a view with its database, such as plant.daily")
	}

	// 6:15 and 06:15 must name the same target.
	at := c.String("at")
	if minutes, ok := calendar.ParseClock(at); ok {
		at = fmt.Sprintf("%02d:%02d", minutes/60, minutes%60)
	}
	return notify.Report{
		Database: q.Table.Database, View: q.Table.Name, At: at, AddedAt: time.Now().Truncate(time.Minute).Unix(),
		Zone: c.String("timezone"), Delimiter: c.String("delimiter"), DecimalComma: c.Bool("decimal-comma"), RawText: c.Bool("raw-text"),
	}, nil
}

// CheckRule returns an error if the cluster cannot follow the rule of a target.
func (cluster Cluster) CheckRule(ctx context.Context, target notify.Target) error {
	need := level.Of(target)
	if need == level.None {
		return nil
	}

	// An older host would ignore the rule, and send everything. It would also store the rule, so it cannot be left to refuse.
	rows, err := cluster.Query(ctx, "SHOW CLUSTER")
	if err != nil {
		return fmt.Errorf("read the cluster's feature level: %w", err)
	}
	current, _ := rows.Int(0, rows.Index("level")) // zero refuses the rule
	if !level.Level(current).Has(need) {
		return fmt.Errorf("all hosts must be upgraded first: --alarms, --after, --repeat and --report require feature level %d, "+
			"and the cluster is at level %d", need, current)
	}

	if r := target.Rule.Report; target.Rule.IsReport() {
		if _, err := cluster.Query(ctx, "SHOW CREATE VIEW "+sql.TableName{Database: r.Database, Name: r.View}.String()); err != nil {
			return fmt.Errorf("--report needs a view, which CREATE VIEW makes: %w", err)
		}
	}
	return nil
}

// WarnOfGaps names the alarms on values that no target gets at once, and the patterns of a new rule that match no alarm.
func (cluster Cluster) WarnOfGaps(c *cli.Context, added notify.Rule) {
	warn := func(text string) { fmt.Fprintln(c.App.Writer, screen.Printable("Warning: "+text)) }
	rules, err := cluster.Query(c.Context, "SHOW ALARM RULES")
	if err != nil {
		warn("cannot check whether each alarm on values has a target: " + err.Error())
		return
	}

	var all []string
	for row := range rules.Data {
		all = append(all, rules.Text(row, rules.Index("alarm")))
	}
	for pattern := range strings.SplitSeq(added.Alarms, ",") {
		if pattern != "" && !slices.ContainsFunc(all, notify.Rule{Alarms: pattern}.Covers) {
			warn("no alarm matches " + pattern + " yet: see SHOW ALARM RULES")
		}
	}
	if unrouted := doctor.Unrouted(rules); unrouted != "" {
		warn(unrouted)
	}
}
