package status

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file converts this host's view of the cluster (Overview) into the client.Status that tnode status
// prints. Before a response is sent, the names of databases that the account may not see are removed
// or masked.

// AlarmState is the immutable result of one alarm check.
type AlarmState struct {
	Alarms []alarm.Alarm // most urgent first
	// Mode is the replication mode of the least safe group, and Since is when this process
	// first observed it.
	Mode  consensus.Mode
	Since time.Time
	Trend Trend
}

// ReplicationMode returns the replication mode and the sites, with the texts masked for user.
func (o Overview) ReplicationMode(user string) client.ReplicationMode {
	r, mask := o.Replication(), o.View.Masker(user).Text
	m := client.ReplicationMode{
		State: r.Mode.String(), Progress: r.Progress, SlowestGroup: uint32(r.Slowest), Groups: r.Groups,
		PrimarySite: o.View.Placement.Primary, Sites: siteRows(o), Switchover: client.Switchover(o.View.Switchover),
	}
	m.Placement, _ = json.Marshal(o.View.Placement) // strings and numbers cannot fail
	m.Switchover.Failure = mask(m.Switchover.Failure)
	maskSites(m.Sites, mask)
	return m
}

func siteRows(o Overview) []client.Site {
	list := []client.Site{}
	for _, s := range o.Sites() {
		site := client.Site{
			Name: s.Name, Primary: s.Name == o.View.Placement.Primary, Offline: s.Offline,
			Masters: s.Masters, MayFail: len(s.Stops) == 0, Stops: s.Stops, Blocks: s.Blocks,
		}
		if o.View.Drain.Site == s.Name {
			site.DrainedSince = o.View.Drain.Since
		}
		for _, d := range s.Dnodes {
			site.Dnodes = append(site.Dnodes, uint32(d))
		}
		list = append(list, site)
	}
	return list
}

func maskSites(sites []client.Site, mask func(string) string) {
	for i := range sites {
		sites[i].Stops, sites[i].Blocks = maskAll(sites[i].Stops, mask), maskAll(sites[i].Blocks, mask)
	}
}

// MaskedFor returns v without the names of the databases that user may not see.
func (v Verdict) MaskedFor(view *meta.View, user string) Verdict {
	masker := view.Masker(user)
	v.Blocks = maskAll(v.Blocks, masker.Name)
	v.Reasons = maskAll(v.Reasons, masker.Text)
	return v
}

func maskAll(texts []string, mask func(string) string) (masked []string) {
	for _, text := range texts {
		masked = append(masked, mask(text))
	}
	return slices.Compact(masked)
}

// Restrict removes from s the rows about databases that user may not see, and masks their names
// in texts. Alarms stay, so that monitoring sees the same health with every account.
func Restrict(s client.Status, v *meta.View, user string) client.Status {
	account, _ := v.User(user)
	hidden := func(database string) bool { return database != "" && !account.MaySee(database, "", "") }
	masker := v.Masker(user)
	mask := masker.Text

	s.MayOperate = account.Super
	s.Hidden = sumHidden(s.Databases, hidden)
	s.Databases = slices.DeleteFunc(s.Databases, func(d client.Database) bool { return hidden(d.Name) })

	for i := range s.Machines {
		m := &s.Machines[i]
		m.Stops, m.Blocks, m.Refuses = maskAll(m.Stops, mask), maskAll(m.Blocks, mask), maskAll(m.Refuses, mask)
	}
	for _, a := range []*client.Answer{&s.Health.Serving, &s.Health.Data, &s.Health.SwitchOff, &s.Health.Arriving} {
		a.Text = mask(a.Text)
	}
	maskSites(s.Sites, mask)
	for i := range s.Alarms {
		a := &s.Alarms[i]
		mask := masker.ForAlarm(alarm.Code(a.Code))
		a.Object, a.Description, a.Action = mask(a.Object), mask(a.Description), mask(a.Action)
	}
	for i := range s.Tasks {
		t := &s.Tasks[i]
		t.Description, t.Waiting = mask(t.Description), mask(t.Waiting)
	}

	// All requests share the slices of s.Replication.
	s.Sources = slices.DeleteFunc(slices.Clone(s.Sources), func(x client.PipeSource) bool { return hidden(x.Database) })
	s.Incoming = slices.DeleteFunc(slices.Clone(s.Incoming), func(x client.IncomingDatabase) bool { return hidden(x.Database) })
	s.Pipes = slices.Clone(s.Pipes)
	for i := range s.Pipes {
		p := &s.Pipes[i]
		p.Note = masker.PipeText(p.Note)
		p.Databases = slices.DeleteFunc(slices.Clone(p.Databases), func(name string) bool { return name != "*" && hidden(name) })
		p.Streams = slices.DeleteFunc(slices.Clone(p.Streams), func(x client.PipeStream) bool { return hidden(x.Database) })
		p.Tasks = slices.DeleteFunc(slices.Clone(p.Tasks), func(x client.PipeTask) bool { return hidden(x.Database) })
	}
	return s
}

// sinkCAs returns client.Status.SinkCAs.
func sinkCAs(pipes []meta.Pipe) map[string]string {
	cas := map[string]string{}
	for _, p := range pipes {
		if p.Sink.CA != "" {
			cas[p.Name] = p.Sink.CA
		}
	}
	return cas
}

// sumHidden returns client.Status.Hidden.
func sumHidden(databases []client.Database, hidden func(name string) bool) (sum *client.Database) {
	for _, d := range databases {
		if !hidden(d.Name) {
			continue
		}
		if sum == nil {
			sum = &client.Database{Replicas: d.Replicas}
		}
		sum.Vgroups += d.Vgroups
		sum.Led += d.Led
		sum.Replicas, sum.Blocked = min(sum.Replicas, d.Replicas), sum.Blocked || d.Blocked
		if d.Arbitrator == "engaged" {
			sum.Arbitrator = d.Arbitrator
		}
	}
	return sum
}

// RestrictPastAlarms removes from alarms what user may not see. Unlike Restrict, it cannot mask names in
// texts: they may be cut short, or belong to databases that the metadata has forgotten.
func RestrictPastAlarms(alarms []client.PastAlarm, v *meta.View, user string) {
	account, _ := v.User(user)
	if account.Super {
		return
	}
	for i := range alarms {
		a := &alarms[i]
		a.Description = ""
		database, isDatabase := strings.CutPrefix(a.Object, "database ")
		database, _, _ = strings.Cut(database, meta.SenderPrefix)
		visible := isDatabase && account.MaySee(database, "", "")
		if !visible && !publicObject.MatchString(a.Object) {
			a.Object = "***"
		}
	}
}

// publicObject matches the objects of alarms that cannot contain the name of a database.
var publicObject = regexp.MustCompile(`^(cluster|metadata|(spare )?arbitrator|dnode \d+|vgroup \d+( on dnode \d+)?)$`)

// FailoverRows converts leader changes for the status and the history.
func FailoverRows(all []meta.FailoverRow) []client.Failover {
	list := []client.Failover{}
	for _, f := range all {
		lastContact, detection, firstWrite := f.Times()
		c := client.Failover{
			At:                     f.At,
			To:                     DnodeName(f.To),
			Cause:                  f.CauseName(),
			Info:                   f.Info(),
			LastContact:            lastContact,
			DetectionMilliseconds:  detection.Milliseconds(),
			VoteMilliseconds:       f.Vote.Milliseconds(),
			FirstWriteMilliseconds: firstWrite.Milliseconds(),
		}
		if !lastContact.IsZero() {
			c.Milliseconds = (detection + f.Vote).Milliseconds()
		}
		if f.From != 0 {
			c.From = DnodeName(f.From)
		}
		list = append(list, c)
	}
	return list
}

// DnodeName returns the display name of a data host.
func DnodeName(d id.Host) string { return fmt.Sprintf("dnode %d", d) }

// Summary adds cluster-wide information to s, which describes only this host.
func (o Overview) Summary(alarms AlarmState, s client.Status) client.Status {
	s.Dnode, s.Cluster = uint32(o.Self), strconv.FormatUint(uint64(o.View.Cluster.ID), 10)
	s.Name = o.View.Cluster.Name
	s.SessionSeed = strconv.FormatUint(uint64(o.View.SessionSeed()), 10)
	s.Level = int(o.View.Level)
	s.Comparing = o.View.Comparison.Running
	s.ComparisonPassed = o.View.Comparison.Passed
	s.ComparisonRound = o.View.ComparisonRound()
	s.DrillPassed = o.View.DrillPassed
	s.SinkCAs = sinkCAs(o.View.Pipes)
	s.Service = [...]string{"none", "full", "degraded"}[o.Alive]

	// The last alarm check may be a second old. If it saw another replication mode (such as sync
	// or async), the current mode has just begun.
	mode := o.WorstMode()
	s.Mode, s.ModeSince = mode.String(), s.At
	if alarms.Mode == mode && !alarms.Since.IsZero() {
		s.ModeSince = alarms.Since
	}

	verdicts := o.Verdicts()
	s.Health = o.Health(verdicts, alarms.Alarms, alarms.Trend, s.Pipes)
	s.Machines = machineRows(o, verdicts)
	s.Sites = siteRows(o)
	s.Databases = databaseRows(o)
	if a, ok := o.Spare(); ok {
		s.Spare = &client.Machine{
			Name:      "spare arbitrator",
			EndPoint:  a.EndPoint,
			State:     o.arbitratorState(a.Status),
			Reason:    a.Reason,
			Condition: o.SpareCondition(a),
		}
	}
	s.Tasks = taskRows(o.Tasks)

	s.Alarms = []client.Alarm{} // not null in JSON
	for _, a := range alarm.WithoutEffects(alarms.Alarms) {
		s.Alarms = append(s.Alarms, client.Alarm{
			Code:        string(a.Code),
			Level:       a.Level.String(),
			Object:      a.Object,
			Title:       a.Title,
			Since:       a.Since,
			Description: a.Description,
			Action:      a.Action,
		})
	}
	return s
}

// machineRows lists the data hosts and the arbitrator.
func machineRows(o Overview, verdicts []Verdict) []client.Machine {
	without := map[id.Host]Verdict{} // ID 0 stands for the arbitrator
	for _, v := range verdicts {
		without[v.Dnode] = v
	}
	refuses := o.BlockedByDisk()
	drainedSince := func(n id.Host) time.Time {
		if o.View.Drained(n) {
			return o.View.Drain.Since
		}
		return time.Time{}
	}

	list := []client.Machine{}
	for _, d := range o.Dnodes {
		m := client.Machine{
			Name:              DnodeName(d.ID),
			EndPoint:          d.EndPoint,
			State:             d.Status.String(),
			Reason:            d.Reason,
			Version:           d.Version,
			Stops:             without[d.ID].Stops,
			Refuses:           refuses[d.ID],
			SeenSeconds:       d.Age.Seconds(),
			DrainedSince:      drainedSince(d.ID),
			Scrub:             client.Scrub(d.Scrub),
			Learner:           d.Learner,
			Blocks:            without[d.ID].BlockedObjects(),
			Condition:         o.Condition(d),
			CatchingUp:        o.CatchingUp(d),
			Dnode:             uint32(d.ID),
			URL:               d.URL,
			Connected:         d.Connected,
			ReachesArbitrator: d.ReachesArbitrator,
		}
		if slices.ContainsFunc(d.Findings, alarm.CannotTakeOver.In) {
			m.Reason = cmp.Or(m.Reason, m.Condition.Title+": see the alarms")
		}

		for _, g := range o.Groups {
			for _, member := range g.Members {
				if member.Dnode == d.ID {
					m.Groups++
					if member.Role == consensus.RoleMaster {
						m.Leads++
					}
				}
			}
		}
		list = append(list, m)
	}

	if a := o.Arbitrator; a != nil {
		list = append(list, client.Machine{
			Name:         "arbitrator",
			EndPoint:     a.EndPoint,
			State:        o.arbitratorState(a.Status),
			Reason:       a.Reason,
			Stops:        without[0].Stops,
			SeenSeconds:  a.Age.Seconds(),
			DrainedSince: drainedSince(0),
			Condition:    o.Condition(*a),
		})
	}
	return list
}

// arbitratorState returns the Machine.State of an arbitrator. Hosts do not connect to one that no group
// needs, so its state is unknown.
func (o Overview) arbitratorState(s DnodeStatus) string {
	if s == DnodeOffline && !o.View.NeedsArbitrator() {
		return "unused"
	}
	return s.String()
}

func taskRows(all []plan.Task) []client.Task {
	list := []client.Task{}
	for _, t := range all {
		object := "cluster"
		switch {
		case t.Group == id.Mnode:
			object = "metadata"
		case t.Group != 0:
			object = fmt.Sprintf("vgroup %d", t.Group)
		case t.Dnode != 0:
			object = DnodeName(t.Dnode)
		}
		list = append(list, client.Task{Object: object, Description: t.What, Waiting: t.Waiting, Since: t.Since})
	}
	return list
}

// databaseRows aggregates the groups of each database. The first row is the metadata group.
func databaseRows(o Overview) []client.Database {
	list := []client.Database{}
	modes := map[string]consensus.Mode{}
	states := map[string]consensus.ArbitratorState{}
	for _, g := range append([]GroupRow{o.Metadata}, o.Groups...) {
		i := slices.IndexFunc(list, func(d client.Database) bool { return d.Name == g.Database })
		if i < 0 {
			i = len(list)
			db, _ := o.View.Database(g.Database)
			list = append(list, client.Database{Name: g.Database, Masters: []string{}, ReadOnly: db.ReadOnly, BackedUp: db.BackedUp})
			modes[g.Database] = g.EffectiveMode()
		}

		d := &list[i]
		d.Vgroups++
		d.Blocked = d.Blocked || g.Blocked
		states[g.Database] = max(states[g.Database], g.Arbitrator) // the group that involves the arbitrator most
		d.Arbitrator = states[g.Database].String()
		d.Replicas = max(d.Replicas, len(g.Members))
		modes[g.Database] = min(modes[g.Database], g.EffectiveMode()) // the least safe group
		d.Mode = modes[g.Database].String()

		for _, m := range g.Members {
			if m.Role != consensus.RoleMaster {
				continue
			}
			d.Led++
			if name := DnodeName(m.Dnode); !slices.Contains(d.Masters, name) {
				d.Masters = append(d.Masters, name)
			}
		}
	}
	return list
}
