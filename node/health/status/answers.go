package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file answers the four questions of an operator. The CLI and the console only print the
// answers. In each function, the first condition that holds is the most important one.

// maxNames limits the names that an answer lists.
const maxNames = 3

// Health returns the four answers. verdicts is the result of Verdicts.
func (o Overview) Health(verdicts []Verdict, alarms []alarm.Alarm, trend Trend, pipes []client.Pipe) client.Health {
	h := client.Health{
		Serving:        o.serving(),
		Data:           o.dataSafety(alarms, trend, pipes),
		Arriving:       o.arriving(),
		OneCopySeconds: o.OneCopyAge().Seconds(),
		CatchUpSeconds: trend.Remaining.Seconds(),
	}
	if h.Serving.Level == client.LevelCritical && h.Arriving.Level == client.LevelOK { // the recent rows came before the fault
		h.Arriving = warning(h.Serving.Cause, "Interrupted", "this host cannot store all new rows")
	}
	h.SwitchOff, h.MayStop = o.switchOff(verdicts, alarms)
	return h
}

func good(title, text string) client.Answer {
	return client.Answer{Level: client.LevelOK, Title: title, Text: text}
}

func notice(cause, title, text string) client.Answer {
	return client.Answer{Level: client.LevelNotice, Cause: cause, Title: title, Text: text}
}

func warning(cause, title, text string) client.Answer {
	return client.Answer{Level: client.LevelWarning, Cause: cause, Title: title, Text: text}
}

func critical(cause, title, text string) client.Answer {
	return client.Answer{Level: client.LevelCritical, Cause: cause, Title: title, Text: text}
}

func seeAlarm(a alarm.Alarm) string {
	return fmt.Sprintf("see the alarm %s of %s", a.Code, a.Headline())
}

// serving answers whether the cluster serves reads and writes.
func (o Overview) serving() client.Answer {
	var impaired []string
	for _, d := range o.machineRows() {
		switch c := o.Condition(d); c.Level {
		case client.LevelCritical:
			impaired = append(impaired, o.title(d.ID)+" is offline")
		case client.LevelWarning:
			impaired = append(impaired, o.title(d.ID)+": "+c.Title)
		}
	}
	if a, ok := o.Spare(); ok && o.SpareCondition(a).Level == client.LevelCritical {
		impaired = append(impaired, "spare arbitrator is offline")
	}
	machines := ""
	if len(impaired) > 0 {
		machines = printable.List(impaired, maxNames) + "; "
	}

	leaderless := o.alarmObjects(GroupRow.lacksLeader)
	wait := o.explainPeerWait()
	other := slices.IndexFunc(o.Dnodes, o.servesBehindCutLink)
	// The cases go from the worst to the mildest, because only the first that applies is shown.
	switch refusals := o.refusals(); {
	case o.Rebuilding:
		return critical("writes_rejected", "Not serving",
			"the cluster is being rebuilt from a backup; if tnode init --from has ended, repeat it")
	case o.Successor != "":
		return critical("writes_rejected", "Not serving", "the cluster was rebuilt from a backup, and now runs at "+o.Successor)
	case other >= 0:
		return critical("no_master", "Not serving", o.describeCutLink(o.Dnodes[other]))
	case o.Alive == 0 && wait != "" && !o.isCutOff():
		return critical("no_master", "Not serving", machines+wait)
	case o.Alive == 0:
		return critical("no_master", "Not serving", machines+"this host finds no master")
	case len(leaderless) > 0:
		return critical("no_master", "Partly serving", machines+"a master is missing for "+printable.List(leaderless, maxNames))
	case len(refusals) > 0:
		return critical("writes_rejected", "Writes are rejected", "reads continue, but "+strings.Join(refusals, "; "))
	case len(impaired) > 0:
		return warning("machine_impaired", "Serving, degraded", machines+"all databases have a master")
	case o.Alive != 1:
		return warning("replica_not_ready", "Serving, degraded", "a replica is not ready; all databases have a master")
	}
	return good("Serving", "all machines are online, and all databases have a master")
}

// Serves reports whether all databases have a master and accept writes.
func (o Overview) Serves() bool { return o.serving().Level != client.LevelCritical }

// refusals describes the writes that are rejected although their groups have leaders.
func (o Overview) refusals() (list []string) {
	if blocked := o.alarmObjects(func(g GroupRow) bool { return g.Blocked }); len(blocked) > 0 {
		list = append(list, "no second copy can be stored for "+printable.List(blocked, maxNames)+" (DEGRADE)")
	}
	byDisk := o.BlockedByDisk()
	for _, n := range slices.Sorted(maps.Keys(byDisk)) {
		list = append(list, fmt.Sprintf("%s rejects writes to %s (its disk is full or hangs)",
			o.title(n), printable.List(byDisk[n], maxNames)))
	}
	return list
}

// Condition returns the state of one machine in a few words. It has no Text.
func (o Overview) Condition(d DnodeRow) client.Answer {
	drained := o.View.Drained(d.ID)

	switch {
	case d.Cause == plan.NotInUse:
		return notice("not_in_use", "not in use", "")
	case d.Status == DnodeOffline && drained:
		return critical("offline", "offline, drained", "")
	case d.Status == DnodeOffline:
		return critical("offline", "offline", "")
	case d.Status == DnodeDropping:
		return warning("dropping", "dropping", "")
	case d.reports(alarm.DiskFull):
		return warning("disk_full", "disk full", "")
	case d.reports(alarm.DiskHung):
		return warning("disk_hung", "disk not responding", "")
	case d.reports(alarm.DiskDamaged):
		return warning("disk_damaged", "disk damaged", "")
	case d.ID == 0 && o.arbitratorSilent():
		return warning("not_responding", "not responding", "")
	case d.Cause == plan.OutdatedBinary:
		return warning("outdated", "older version", "")
	case o.CatchingUp(d):
		return warning("catching_up", "catching up", "")
	case drained:
		return notice("drained", "drained", "")
	}
	return good("ready", "")
}

// SpareCondition is like Condition, for the spare arbitrator.
func (o Overview) SpareCondition(a ArbitratorRow) client.Answer {
	switch {
	case !o.View.NeedsArbitrator():
		return notice("not_in_use", "not in use", "")
	case a.Status != DnodeReady:
		return critical("offline", "offline", "")
	}
	return good("ready", "")
}

// CatchingUp reports whether a replica of a vgroup on d responds, but is behind its leader.
func (o Overview) CatchingUp(d DnodeRow) bool {
	behind := func(m MemberRow) bool { return m.Dnode == d.ID && m.Role == consensus.RoleUnsynced }
	return slices.ContainsFunc(o.Groups, func(g GroupRow) bool {
		return g.Mode == consensus.ModeSyncRecover && slices.ContainsFunc(g.Members, behind)
	})
}

// dataSafety answers on how many disks the acknowledged rows are.
func (o Overview) dataSafety(alarms []alarm.Alarm, trend Trend, pipes []client.Pipe) client.Answer {
	if a, ok := alarm.CopiesDiffer.First(alarms); ok {
		return critical("copies_differ", "Copies differ", "the copies differ; "+seeAlarm(a))
	}

	stored, missing := "all its replicas", "offline replicas are missing new rows"
	if len(o.View.Sites()) == 2 {
		stored, missing = "a disk in each site", "new rows may be in one site only"
	} else if slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool { return d.Learner }) {
		stored = "all voting replicas"
	}
	oldest := ""
	if age := o.OneCopyAge(); age >= time.Second {
		// A new master counts only from its election.
		oldest = "; the oldest write with one copy is at least " + printable.Duration(age) + " old"
	}
	estimate := "a replica is catching up, and needs about " + printable.Duration(trend.Remaining)

	switch mode := o.WorstMode(); {
	case mode == consensus.ModeUnknown && !slices.ContainsFunc(o.allGroups(), GroupRow.lacksLeader):
		return warning("no_report", "Unknown", "this host has no recent report from a master, and may lack rows; ask the other host")
	case mode == consensus.ModeUnknown:
		return critical("no_master", "Unknown", "at least one vgroup has no master; keep all data directories")
	case mode == consensus.ModeAsync && trend.Remaining > 0: // a lost replica is a voter until it is replaced
		return warning("copy_missing", "A copy is missing", missing+"; "+estimate+oldest)
	case mode == consensus.ModeAsync:
		return warning("copy_missing", "A copy is missing", missing+oldest)
	case mode == consensus.ModeSync && oldest == "":
	case trend.Remaining > 0:
		return warning("catching_up", "Catching up", estimate+oldest)
	case trend.Known && !trend.IsOffline:
		return warning("not_gaining", "A copy is missing", "a replica is behind and not gaining"+oldest)
	default:
		return warning("catching_up", "Catching up", "a replica is catching up"+oldest)
	}

	// Every replica is in sync. That is not enough if a group has only one, or if a pipe has halted.
	if single := o.alarmObjects(func(g GroupRow) bool { return len(g.Members) == 1 }); len(single) > 0 {
		return warning("single_replica", "One copy only", "there is no second replica of "+printable.List(single, maxNames))
	}
	text := "every acknowledged row is on " + stored
	if a, ok := alarm.RisksRows.First(alarms); ok {
		return warning("rows_at_risk", "Rows are at risk", text+", but "+seeAlarm(a))
	}

	var halted []string
	for _, p := range pipes {
		if p.Status != "RUNNING" {
			halted = append(halted, "pipe "+p.Name+" is "+strings.ToLower(p.Status))
		}
	}
	if len(halted) > 0 {
		return warning("pipe_halted", "Remote copy is behind", text+", but "+printable.List(halted, maxNames))
	}
	return good("In sync", text)
}

// switchOff answers which single machine may stop next, and also returns their names.
func (o Overview) switchOff(verdicts []Verdict, alarms []alarm.Alarm) (_ client.Answer, may []string) {
	var needed, titles []string
	for _, v := range slices.Concat(verdicts, o.drainedSite()) {
		v = v.WithAlarms(o.View, alarms)
		switch {
		case v.Drained && !v.Safe():
			return critical("drained_but_needed", "Nothing", v.name(o.title)+" is drained, but needed now "+v.obstacle()), nil
		case !v.Safe():
			needed = append(needed, v.name(ObjectName)+" "+v.obstacle())
		case v.Site == "":
			may = append(may, ObjectName(v.Dnode))
			titles = append(titles, o.title(v.Dnode))
		}
	}

	anyOne := strings.Join(titles, " or ")
	survivable := slices.IndexFunc(verdicts, func(v Verdict) bool { return len(v.Stops) == 0 && len(v.Reasons) > 0 })
	switch {
	case o.Rebuilding:
		return critical("writes_rejected", "Nothing", "first finish the rebuild"), nil
	case o.Alive == 0:
		return critical("no_master", "Nothing", "first start the missing machines, or repair the network to them"), nil
	case len(may) == 0 && survivable >= 0:
		return warning("change_in_progress", "Nothing", verdicts[survivable].Reasons[0]), nil
	case len(may) == 0 && slices.ContainsFunc(verdicts, Verdict.Safe): // but for the alarms
		return warning("some_needed", "Nothing", "not "+strings.Join(needed, ", not ")), nil
	case len(may) == 0:
		return warning("no_redundancy", "Nothing", "the next machine that fails may stop service"), nil
	case o.View.Drain != meta.Drain{}:
		return notice("drained", "Maintenance in progress", "only "+anyOne+", which is drained; keep the others running"), may
	case len(needed) > 0:
		return warning("some_needed", "Only "+strings.Join(may, " or "), anyOne+"; not "+strings.Join(needed, ", not ")), may
	}

	if a, ok := alarm.RisksFailover.First(alarms); ok { // an intermittent problem, which the last probes have missed
		return warning("failover_unreliable", "Failover is unreliable",
			"any one of "+strings.Join(may, ", ")+" at this moment, but "+seeAlarm(a)), may
	}

	title := "Any one machine"
	essential := func(s SiteRow) bool { return s.Offline || len(s.Stops)+len(s.Blocks) > 0 }
	if sites := o.Sites(); len(sites) > 1 && !slices.ContainsFunc(sites, essential) {
		title += " or site"
	}
	return good(title, "any one of "+strings.Join(may, ", ")), may
}

// drainedSite returns the verdict on the drained site, if there is one and it is still online.
func (o Overview) drainedSite() []Verdict {
	site := o.View.Drain.Site
	online := func(d DnodeRow) bool { return d.Labels.Site == site && d.Status == DnodeReady }
	if site == "" || !slices.ContainsFunc(o.Dnodes, online) {
		return nil
	}
	return []Verdict{CheckSafety(o.View, o.Master != 0, o.healthReports(), Target{Site: site}, 0)}
}

// name returns the name of the target, using machineName unless it is a site.
func (v Verdict) name(machineName func(id.Host) string) string {
	if v.Site != "" {
		return "site " + v.Site
	}
	return machineName(v.Dnode)
}

// obstacle returns a short reason, in parentheses, why the target is not safe to switch off.
func (v Verdict) obstacle() string {
	switch {
	case len(v.Stops) > 0:
		return "(stops " + printable.List(v.Stops, 2) + ")"
	case len(v.Blocks) > 0:
		return "(DEGRADE blocks writes to " + printable.List(v.BlockedObjects(), 2) + ")"
	case v.alarm != "":
		return "(" + string(v.alarm) + ")"
	}
	return "(see tnode safe)"
}
