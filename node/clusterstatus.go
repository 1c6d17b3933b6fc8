package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/version"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/status"
)

// This file converts this host's view of the cluster (status.Overview) into the client.Status that
// tnode status prints. It keeps no state and runs in the goroutine of the HTTP request. Before a
// response is sent, the names of databases that the account may not see are removed or masked.

// statusSource supplies the cluster summary for api.RegisterStatus and api.RegisterSafetyCheck.
type statusSource struct{ *Node }

// Cluster implements api.StatusSource.
func (src statusSource) Cluster(user string) client.Status {
	s := buildStatus(src.overview(), src.alarms.current(), client.Status{
		EndPoint: src.config.EndPoint(), Version: version.Build(), At: time.Now(), Started: src.startTime,
		Replication: src.streams.CachedStatus().Replication,
	})
	failovers := src.host.Failovers()
	s.Failovers = failoverRows(failovers[:min(len(failovers), maxFailoversShown)])
	return restrict(s, src.host.View(), user)
}

// ReplicationMode implements api.StatusSource.
func (src statusSource) ReplicationMode(user string) client.ReplicationMode {
	o := src.host.Overview()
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

func siteRows(o status.Overview) []client.Site {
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

// Safe implements api.SafetyChecker.
func (src statusSource) Safe(ctx context.Context, user, machine, site string) (status.Verdict, error) {
	v, err := src.host.Safe(ctx, machine, site)
	v.Blocks = maskAll(v.Blocks, src.host.View().Masker(user).Name)
	v.Reasons = maskAll(v.Reasons, src.host.View().Masker(user).Text)
	return v, err
}

// CheckSwitchover implements api.SafetyChecker.
func (src statusSource) CheckSwitchover(ctx context.Context, user, to string) ([]client.Check, error) {
	primary := src.host.View().Placement.Primary
	if primary == "" {
		return nil, errors.New("the cluster has no primary site: set one with ALTER CLUSTER PRIMARY SITE")
	}
	if to == "" {
		return nil, errors.New("no site was given to switch over to")
	}
	verdict, err := src.Safe(ctx, user, "", primary)
	if err != nil {
		return nil, err
	}
	return src.host.Overview().SwitchoverChecks(to, verdict), nil
}

func maskAll(texts []string, mask func(string) string) (masked []string) {
	for _, text := range texts {
		masked = append(masked, mask(text))
	}
	return slices.Compact(masked)
}

// restrict removes from s the rows about databases that user may not see, and masks their names
// in texts. Alarms stay, so that monitoring sees the same health with every account.
func restrict(s client.Status, v *meta.View, user string) client.Status {
	account, _ := v.User(user)
	hidden := func(database string) bool { return database != "" && !account.MaySee(database, "", "") }
	masker := v.Masker(user)
	mask := masker.Text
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

// maxFailoversShown is the number of recent leader changes that the status shows.
const maxFailoversShown = 5

func failoverRows(all []meta.Failover) []client.Failover {
	list := []client.Failover{}
	for _, f := range all {
		_, detection, firstWrite := f.Times()
		c := client.Failover{
			At: f.At, To: dnodeName(f.To), Cause: f.Cause.String(), Info: f.Info(), Milliseconds: (f.Detection + f.Vote).Milliseconds(),
			DetectionMilliseconds: detection.Milliseconds(), VoteMilliseconds: f.Vote.Milliseconds(), FirstWriteMilliseconds: firstWrite.Milliseconds(),
		}
		if f.From != 0 {
			c.From = dnodeName(f.From)
		}
		list = append(list, c)
	}
	return list
}

// dnodeName returns the display name of a data host.
func dnodeName(d id.Host) string { return fmt.Sprintf("dnode %d", d) }

// buildStatus adds cluster-wide information to s, which describes only this host.
func buildStatus(o status.Overview, alarms alarmState, s client.Status) client.Status {
	s.Dnode, s.Cluster = uint32(o.Self), strconv.FormatUint(uint64(o.View.Cluster.ID), 10)
	s.Level = int(o.View.Level)
	s.Comparing = o.View.Comparison.Running
	s.ComparisonPassed = o.View.Comparison.Passed
	s.DrillPassed = o.View.DrillPassed
	s.Service = [...]string{"none", "full", "degraded"}[o.Alive]
	// The last alarm check may be a second old. If it saw another replication mode (such as sync
	// or async), the current mode has just begun.
	mode := o.WorstMode()
	s.Mode, s.ModeSince = mode.String(), s.At
	if alarms.mode == mode && !alarms.since.IsZero() {
		s.ModeSince = alarms.since
	}
	verdicts := o.Verdicts()
	s.Health = o.Health(verdicts, alarms.alarms, alarms.trend, s.Pipes)
	s.Machines = machineRows(o, verdicts)
	s.Sites = siteRows(o)
	s.Databases = databaseRows(o)
	if a, ok := o.Spare(); ok {
		s.Spare = &client.Machine{Name: "spare arbitrator", EndPoint: a.EndPoint, State: a.Status.String(), Reason: a.Reason, Condition: o.SpareCondition(a)}
	}
	s.Tasks = taskRows(o.Tasks)
	s.Alarms = []client.Alarm{} // not null in JSON
	for _, a := range alarms.alarms {
		s.Alarms = append(s.Alarms, client.Alarm{
			Code: string(a.Code), Level: a.Level.String(), Object: a.Object, Since: a.Since, Description: a.Description, Action: a.Action,
		})
	}
	return s
}

// machineRows lists the data hosts and the arbitrator.
func machineRows(o status.Overview, verdicts []status.Verdict) []client.Machine {
	without := map[id.Host]status.Verdict{} // ID 0 stands for the arbitrator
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
			Name: dnodeName(d.ID), EndPoint: d.EndPoint, State: d.Status.String(), Reason: cmp.Or(d.Reason, diskReason(d)), Version: d.Version,
			Stops: without[d.ID].Stops, Refuses: refuses[d.ID], SeenSeconds: d.Age.Seconds(), DrainedSince: drainedSince(d.ID),
			Scrub: client.Scrub(d.Scrub), Learner: d.Learner, Blocks: without[d.ID].BlockedObjects(), Condition: o.Condition(d), CatchingUp: o.CatchingUp(d),
			Dnode: uint32(d.ID), URL: d.URL, Connected: d.Connected, ReachesArbitrator: d.ReachesArbitrator,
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
			Name: "arbitrator", EndPoint: a.EndPoint, State: a.Status.String(), Reason: a.Reason, Stops: without[0].Stops, SeenSeconds: a.Age.Seconds(),
			DrainedSince: drainedSince(0), Condition: o.Condition(*a),
		})
	}
	return list
}

// diskReason returns why a running host cannot store new data, with a remedy, or "".
func diskReason(d status.DnodeRow) string {
	for _, f := range d.Findings {
		switch f.Code {
		case alarm.DiskFull:
			return "disk full: see the alarms"
		case alarm.DiskHung:
			return "disk not responding: check its storage"
		case alarm.DiskDamaged:
			return "disk damaged: see the alarms"
		}
	}
	return ""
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
			object = dnodeName(t.Dnode)
		}
		list = append(list, client.Task{Object: object, Description: t.What, Waiting: t.Waiting, Since: t.Since})
	}
	return list
}

// databaseRows aggregates the groups of each database. The first row is the metadata group.
func databaseRows(o status.Overview) []client.Database {
	list := []client.Database{}
	modes := map[string]consensus.Mode{}
	states := map[string]consensus.ArbitratorState{}
	for _, g := range append([]status.GroupRow{o.Metadata}, o.Groups...) {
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
			if name := dnodeName(m.Dnode); !slices.Contains(d.Masters, name) {
				d.Masters = append(d.Masters, name)
			}
		}
	}
	return list
}
