package notify

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
)

// The range of Rule.After and Rule.Repeat.
const (
	MinReminderDelay = 5 * time.Second
	MaxReminderDelay = 7 * 24 * time.Hour
)

// A Rule says which alarms on values a target gets and when, or which report. Package node/delivery applies it.
// The zero value means each alarm at once, without reminders. Its JSON form is stored.
type Rule struct {
	Alarms string        `json:"alarms,omitempty"` // patterns of names, separated by commas; empty for all alarms
	After  time.Duration `json:"after,omitempty"`  // if not zero, the target hears only of trips that stay unacknowledged this long
	Repeat time.Duration `json:"repeat,omitempty"` // the time between reminders; zero means After
	Report Report        `json:"report,omitzero"`
}

// A Report is a view that is mailed each day.
type Report struct {
	Database string `json:"database"`
	View     string `json:"view"`
	At       string `json:"at"`    // the time of day in the cluster's zone, such as 06:15
	AddedAt  int64  `json:"added"` // in Unix seconds; no report is due before it

	// These are the options of /rest/csv.
	Zone         string `json:"zone,omitempty"` // of the query and its result; empty for the cluster's
	Delimiter    string `json:"delimiter"`
	DecimalComma bool   `json:"decimal_comma,omitempty"`
	RawText      bool   `json:"raw_text,omitempty"`
}

// Name returns the qualified name of the view, for people.
func (r Report) Name() string { return r.Database + "." + r.View }

// Format returns the dialect of the file, and the zone that r names or else fallback.
func (r Report) Format(fallback *time.Location) (csvformat.Format, *time.Location, error) {
	delimiter, err := csvformat.ParseDelimiter(r.Delimiter)
	format := csvformat.Format{Delimiter: delimiter, DecimalComma: r.DecimalComma, RawText: r.RawText}
	if err != nil {
		return format, nil, fmt.Errorf("--delimiter %w", err)
	}
	if r.Zone == "" {
		return format, fallback, nil
	}

	zone, err := timezone.Load(r.Zone)
	if err != nil || r.Zone == "Local" {
		return format, nil, fmt.Errorf("--timezone %.64q is unknown: expected a name such as Europe/Berlin", r.Zone)
	}
	return format, zone, nil
}

// IsReport reports whether the target gets a report, and therefore no alerts.
func (r Rule) IsReport() bool { return r.Report != Report{} }

// Selects reports whether r limits a target to some messages, so that it gets no alarms about the cluster.
func (r Rule) Selects() bool { return r.Alarms != "" || r.After != 0 || r.IsReport() }

// Covers reports whether r concerns the named alarm on values. Case does not matter.
func (r Rule) Covers(name string) bool {
	if r.Alarms == "" {
		return !r.IsReport()
	}

	name = strings.ReplaceAll(strings.ToLower(name), "/", "?") // path.Match treats a slash specially
	for pattern := range strings.SplitSeq(strings.ToLower(r.Alarms), ",") {
		if matches, _ := path.Match(pattern, name); matches { // check admits no malformed pattern
			return true
		}
	}
	return false
}

// identity returns the part of r that distinguishes the targets of one address. Adding a target again changes the rest.
func (r Rule) identity() string {
	if !r.Selects() {
		return ""
	}
	return fmt.Sprintf(" %q %d %q %q", strings.ToLower(r.Alarms), r.After, r.Report.Name(), r.Report.At)
}

// Options describes the options of t, such as "only values".
func (t Target) Options() (options []string) {
	add := func(isSet bool, option string) {
		if isSet {
			options = append(options, option)
		}
	}

	r := t.Rule
	add(t.Only != "", "only "+string(t.Only))
	add(r.Alarms != "", "alarms "+r.Alarms)
	add(r.After != 0, "after "+printable.Duration(r.After))
	add(r.Repeat != 0, "repeat "+printable.Duration(r.Repeat))
	add(r.IsReport(), "report "+r.Report.Name()+" at "+r.Report.At)
	add(r.Report.Zone != "", "timezone "+r.Report.Zone)
	add(r.IsReport() && r.Report.Delimiter != ",", "delimiter '"+r.Report.Delimiter+"'")
	add(r.Report.DecimalComma, "decimal comma")
	add(r.Report.RawText, "raw text")
	return options
}

const maxPatternsBytes = 1000

var alarmPatterns = regexp.MustCompile(`^[\pL\pN_.*?-]+(,[\pL\pN_.*?-]+)*$`)

// check validates r as the rule of t.
func (r Rule) check(t Target) error {
	isDelay := func(d time.Duration) bool { return d == 0 || MinReminderDelay <= d && d <= MaxReminderDelay }
	switch {
	case r == Rule{}:
		return nil
	case !t.usesOutbox():
		return errors.New("--alarms, --after, --repeat and --report cannot be combined with --heartbeat or --only cluster")
	case len(r.Alarms) > maxPatternsBytes, r.Alarms != "" && !alarmPatterns.MatchString(r.Alarms):
		return errors.New("--alarms takes up to 1,000 bytes of names, separated by commas, such as 'cold_*,tank_full'; " +
			"* stands for any text, and ? for one character")
	case !isDelay(r.After), !isDelay(r.Repeat):
		return errors.New("--after and --repeat take a time from 5s to 168h, such as 30m")
	case !r.IsReport():
		return nil
	case r != Rule{Report: r.Report}, t.Only != "":
		return errors.New("a target with --report gets no alarms: add the address again for --alarms, --after, --repeat or --only")
	case !t.isMail():
		return errors.New("--report needs a mail URL, which starts with smtp:// or smtps://")
	}

	if _, err := time.Parse("15:04", r.Report.At); err != nil {
		return errors.New("--report needs --at with a time of day, such as --at 06:15")
	}
	_, _, err := r.Report.Format(nil)
	return err
}
