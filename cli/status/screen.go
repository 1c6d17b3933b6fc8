package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file renders the screen of tnode status. Screen lists its sections in order, and one method
// of page prints each. Long lists are truncated so that the output stays short.

// maxShownDatabases is the maximum number of databases listed. Unhealthy ones come first.
const maxShownDatabases = 12

// Screen renders s as text, coloured by paint. It performs no I/O, but sorts s.Databases in place.
func Screen(s *client.Status, paint screen.Paint) string {
	p := &page{at: s.At}
	p.Paint = paint
	p.printSummary(s)
	p.printMachines(s.Machines)
	p.printDatabases(s.Databases)
	p.printPipes(s.Pipes)
	p.printIncoming(s.Incoming)
	p.printTasks(s.Tasks)
	p.printFailovers(s.Failovers)
	p.printAlarms(s.Alarms)
	return p.String()
}

// page is a status screen under construction.
type page struct {
	screen.Page
	at time.Time // when the status was taken; ages are relative to it
}

// printSummary prints the summary: availability, data safety, and which machines may fail.
func (p *page) printSummary(s *client.Status) {
	cluster := s.Cluster
	if s.Name != "" {
		cluster = fmt.Sprintf("%s (%s)", screen.Printable(s.Name), s.Cluster)
	}
	p.Printf("cluster   %s, level %d\n", cluster, s.Level)
	p.Printf("seen by   dnode %d (%s) at %s\n\n", s.Dnode, s.EndPoint, s.At.Format(time.DateTime))
	p.printHealth(s)
	p.printSites(s.Sites)
	p.printScrubs(s.Machines)
	p.printSelfTests(s)
	p.printBackups(s.Databases)
	p.printDrained(s)
}

// printSites prints a line for each site, if there are several.
func (p *page) printSites(sites []client.Site) {
	if len(sites) < 2 {
		return
	}
	label := "sites"
	for _, site := range sites {
		name, verdict := site.Name, "may fail"
		if site.Primary {
			name += " (primary)"
		}
		if site.Offline {
			verdict = "offline"
		} else if !site.MayFail {
			verdict = "must not fail (stops " + printable.List(site.Stops, 2) + ")"
		} else if len(site.Blocks) > 0 {
			verdict = "must not fail (DEGRADE blocks writes to " + printable.List(site.Blocks, 2) + ")"
		}
		p.Field(label, fmt.Sprintf("%s: masters %d; %s", name, site.Masters, verdict))
		label = ""
	}
}

// printDrained prints the site or the machine that is drained, if any.
func (p *page) printDrained(s *client.Status) {
	field := func(name string, since time.Time, argument string) {
		p.Field("drained", fmt.Sprintf("%s for %s: when the work is done, run tnode undrain %s",
			name, screen.FormatDuration(s.At.Sub(since)), argument))
	}
	for _, site := range s.Sites {
		if !site.DrainedSince.IsZero() {
			field("site "+site.Name, site.DrainedSince, "--site "+site.Name)
			return
		}
	}
	for _, m := range s.Machines {
		switch {
		case m.DrainedSince.IsZero():
		case m.Dnode == 0:
			field(m.Name, m.DrainedSince, "arbitrator")
		default:
			field(m.Name, m.DrainedSince, fmt.Sprint(m.Dnode))
		}
	}
}

// printBackups shows the age of the oldest of the databases' last backups, if there is any.
func (p *page) printBackups(databases []client.Database) {
	var oldest time.Time
	var never []string
	for _, d := range databases {
		switch {
		case d.Name == "": // the metadata
		case d.BackedUp.IsZero():
			never = append(never, d.Name)
		case oldest.IsZero() || d.BackedUp.Before(oldest):
			oldest = d.BackedUp
		}
	}
	if oldest.IsZero() {
		return
	}
	text := "last completed " + screen.FormatDuration(max(0, p.at.Sub(oldest))) + " ago"
	if len(never) > 0 {
		text += "; never backed up: " + printable.List(never, 3)
	}
	p.Field("backup", text)
}

// printScrubs prints the scrub progress of each host that reports any.
func (p *page) printScrubs(machines []client.Machine) {
	label := "scrub"
	for _, m := range machines {
		var words []string
		s := m.Scrub
		if s.Off {
			words = append(words, "off (scrubInterval)")
		}
		if s.Bytes > 0 {
			words = append(words, fmt.Sprintf("%d%% read", 100*s.Done/s.Bytes))
		}
		if !s.Ended.IsZero() {
			words = append(words, "last completed "+screen.FormatDuration(max(0, p.at.Sub(s.Ended)))+" ago")
		}
		if s.Repaired > 0 {
			words = append(words, fmt.Sprintf("damaged files repaired: %d", s.Repaired))
		}
		if s.Round > 0 {
			words = append(words, "a round takes "+screen.FormatDuration(s.Round))
		}
		if len(words) > 0 {
			p.Field(label, m.Name+": "+strings.Join(words, ", "))
			label = ""
		}
	}
}

// printHealth prints the host's four answers.
func (p *page) printHealth(s *client.Status) {
	h := s.Health
	if h.Serving.Level == client.LevelOK {
		h.Serving.Text = ""
	}
	service := map[string]string{"full": "fully available", "degraded": "degraded", "none": "not available"}[s.Service]
	p.printAnswer("service", service, h.Serving)

	since := screen.FormatDuration(s.At.Sub(s.ModeSince))
	if s.ModeSince.Sub(s.Started) < 2*time.Second {
		since = "at least " + since // the mode may predate the start of this host
	}
	p.printAnswer("data", s.Mode+" for "+since, h.Data)

	if len(h.MayStop) == 0 {
		p.printAnswer("may fail", "nothing", h.SwitchOff)
	} else {
		p.Field("may fail", h.SwitchOff.Text)
	}

	if h.Arriving.Level == client.LevelWarning {
		p.printAnswer("arriving", strings.ToLower(h.Arriving.Title), h.Arriving)
	} else {
		p.Field("arriving", h.Arriving.Text)
	}
}

// printAnswer prints a state, coloured by the level of an answer, and the answer's text.
func (p *page) printAnswer(label, state string, a client.Answer) {
	coloured := state
	switch a.Level {
	case client.LevelOK:
		coloured = p.Paint.Good(state)
	case client.LevelWarning, client.LevelCritical:
		coloured = p.Paint.Bad(state)
	}
	var plain screen.Page // wrapping would remove the colour
	plain.Field(label, strings.TrimSuffix(state+": "+a.Text, ": "))
	p.Printf("%s", strings.Replace(plain.String(), state, coloured, 1))
}

// staleSeconds is the age, in seconds, from which a machine's last report is shown as old. Hosts report
// once a second.
const staleSeconds = 3

func (p *page) printMachines(machines []client.Machine) {
	rows := [][]string{{"machine", "address", "state", "leads", ""}}
	for _, m := range machines {
		leads := fmt.Sprintf("%d of %d", m.Leads, m.Groups)
		if m.Name == "arbitrator" {
			leads = "votes"
		} else if m.Learner && m.Groups == 0 {
			leads = "learner"
		}
		note := m.Reason
		if note == "" && m.SeenSeconds >= staleSeconds {
			note = "seen " + screen.FormatDuration(time.Duration(m.SeenSeconds*float64(time.Second))) + " ago"
		}
		if m.SeenSeconds < 0 && note == "" {
			note = "never seen"
		}
		rows = append(rows, []string{m.Name, m.EndPoint, m.State, leads, note})
	}
	p.Table(rows)
}

func (p *page) printDatabases(databases []client.Database) {
	slices.SortStableFunc(databases, func(a, b client.Database) int { return rank(a) - rank(b) })
	rows := [][]string{{"database", "replicas", "vgroups", "master", "safety"}}
	for _, d := range databases[:min(len(databases), maxShownDatabases)] {
		name, master := cmp.Or(d.Name, "(metadata)"), strings.Join(d.Masters, ", ")
		if missing := d.Vgroups - d.Led; missing > 0 {
			master = strings.TrimPrefix(fmt.Sprintf("%s, %d without a master", master, missing), ", ")
		}
		rows = append(rows, []string{name, fmt.Sprint(d.Replicas), fmt.Sprint(d.Vgroups), master, d.Mode})
	}
	p.Table(rows)
	if more := len(databases) - maxShownDatabases; more > 0 {
		p.Printf("and %d more, see SHOW VGROUPS\n", more)
	}
}

// rank is the sort key of a database. Unhealthy databases come first, and the metadata comes first
// within its mode.
func rank(d client.Database) int {
	r := 2 * slices.Index([]string{"unknown", "async", "sync-recover", "sync"}, d.Mode)
	if d.Name == "" {
		r--
	}
	return r
}

// maxShownTasks is the maximum number of tasks listed. A rebalance may move a thousand groups.
const maxShownTasks = 6

func (p *page) printTasks(list []client.Task) {
	if len(list) == 0 {
		return
	}
	rows := [][]string{{"in progress", "", "for", "state"}}
	for _, t := range list[:min(len(list), maxShownTasks)] {
		since := ""
		if !t.Since.IsZero() {
			since = screen.FormatDuration(p.at.Sub(t.Since))
		}
		rows = append(rows, []string{t.Description, t.Object, since, t.Waiting})
	}
	p.Table(rows)
	if more := len(list) - maxShownTasks; more > 0 {
		p.Printf("and %d more\n", more)
	}
}

func (p *page) printFailovers(list []client.Failover) {
	if len(list) == 0 {
		return
	}
	rows := [][]string{{"recent master changes", "", "after", ""}}
	for _, f := range list {
		after := "-"
		if !f.LastContact.IsZero() {
			after = fmt.Sprintf("%d ms", f.Milliseconds)
		}
		rows = append(rows, []string{
			f.At.In(p.at.Location()).Format(time.DateTime), strings.TrimPrefix(f.From+" to "+f.To, " to "), after, f.Cause,
		})
	}
	p.Table(rows)
}

func (p *page) printAlarms(list []client.Alarm) {
	if len(list) == 0 {
		p.Printf("\nalarms    %s\n", p.Paint.Good("none"))
		return
	}
	p.Printf("\nalarms    %d, the most urgent first; tnode help ALARM explains each\n", len(list))
	for _, a := range GroupAlarms(list) {
		p.Printf("\n%s %s, %s for %s\n", p.Paint.Level(a.Level, a.Code), a.Object, a.Level, p.ageOfGroup(a, list))
		p.Wrapped("  ", a.Description)
		p.Wrapped("  action: ", a.Action)
	}
}

// ageOfGroup returns how long the alarms of a group have lasted, as a range if they differ.
func (p *page) ageOfGroup(group client.Alarm, all []client.Alarm) string {
	members := slices.DeleteFunc(slices.Clone(all), func(a client.Alarm) bool { return groupKey(a) != groupKey(group) })
	slices.SortFunc(members, func(a, b client.Alarm) int { return b.Since.Compare(a.Since) })
	ages := []string{screen.FormatDuration(p.at.Sub(members[0].Since)), screen.FormatDuration(p.at.Sub(members[len(members)-1].Since))}
	return strings.Join(slices.Compact(ages), " to ")
}

func groupKey(a client.Alarm) [3]string { return [3]string{a.Code, a.Description, a.Action} }

// maxShownObjects limits how many objects a group of alarms names. SHOW ALARMS lists all.
const maxShownObjects = 3

// GroupAlarms merges the alarms that differ only in their object and start time.
// A group takes the position and the start time of its first alarm. Its Object lists their titles.
func GroupAlarms(list []client.Alarm) []client.Alarm {
	var groups []client.Alarm
	objects := map[[3]string][]string{}
	for _, a := range list {
		if objects[groupKey(a)] == nil {
			groups = append(groups, a)
		}
		objects[groupKey(a)] = append(objects[groupKey(a)], cmp.Or(a.Title, a.Object))
	}
	for i, a := range groups {
		slices.Sort(objects[groupKey(a)])
		groups[i].Object = printable.List(objects[groupKey(a)], maxShownObjects)
	}
	return groups
}

// printPipes prints a row for each outgoing pipe. Its diff is the number of log entries that the sink
// lacks. Its runway is how much longer the WAL can be retained for it.
func (p *page) printPipes(list []client.Pipe) {
	if len(list) == 0 {
		return
	}
	rows := [][]string{{"pipe", "to", "state", "status", "diff", "runway"}}
	for _, x := range list {
		state, runway := x.State, "-"
		if x.Refusals > 0 {
			state += " " + x.Refused()
		}
		if x.RunwaySeconds != nil {
			runway = screen.FormatDuration(time.Duration(*x.RunwaySeconds) * time.Second)
		}
		rows = append(rows, []string{
			x.Name, strings.TrimPrefix(printable.List(x.Sink, 1), "http://"), state, x.Status, fmt.Sprint(x.Diff), runway,
		})
	}
	p.Table(rows)
	for _, x := range list {
		if x.Note != "" {
			p.Wrapped("  ", x.Name+": "+x.Note)
		}
	}
}

// maxShownSources is the maximum number of incoming databases listed.
const maxShownSources = 8

// printIncoming prints the databases that other clusters feed. The list has the worst first.
func (p *page) printIncoming(list []client.IncomingDatabase) {
	list = slices.DeleteFunc(slices.Clone(list), func(x client.IncomingDatabase) bool { return x.Abandoned(p.at) })
	if len(list) == 0 {
		return
	}

	rows := [][]string{{"incoming", "from", "state", "last contact", "lag", "received", "version", "health"}}
	shown := min(len(list), maxShownSources)
	for _, x := range list[:shown] {
		contact, lag := "unknown", "-"
		if !x.LastContact.IsZero() {
			contact = screen.FormatDuration(max(0, p.at.Sub(x.LastContact))) + " ago"
		}
		if x.LagSeconds != nil {
			lag = screen.FormatDuration(time.Duration(*x.LagSeconds) * time.Second)
		}
		health := cmp.Or(strings.Join(x.Health.Alarms, ","), x.Health.Level, "-")
		rows = append(rows, []string{
			x.Database, cmp.Or(x.From, "-"), x.State, contact, lag,
			fmt.Sprintf("%.1f MB", float64(x.Bytes)/1e6), cmp.Or(x.Health.Version, "-"), health,
		})
	}
	p.Table(rows)

	if shown == len(list) {
		return
	}
	counts := map[string]int{}
	for _, x := range list {
		counts[x.State]++
	}
	p.Printf("%d in all: %d silent, %d refused, %d late, %d connected; see SHOW REPLICATION SITES\n",
		len(list), counts[client.SourceSilent], counts[client.SourceRefused], counts[client.SourceLate], counts[client.SourceConnected])
}
