package alarm

import (
	"cmp"
	"slices"
)

// This file has the one rule by which people get a single alarm for a single fault: an alarm is left out
// while its cause is raised. The rule applies to the status and to notifications. Metrics, SHOW ALARMS
// and the log have every alarm, so alert rules can match any code.

// causes lists, for each code that is usually a consequence, the codes that explain it.
//
// Invariant: a cause is more urgent than its effect. The most urgent alarm is therefore never left
// out, and the overall level never drops.
var causes = map[Code][]Code{
	HostOffline:           {CutOff},
	ArbitratorUnreachable: {CutOff},
	DiskDamaged:           {RowsUnreadable},
	Async:                 {HostOffline, StaleDirectory, Faulty, DiskFull, DiskHung, DiskSlow},
	NoFailover:            {NoMaster, CutOff, DiskHung, WritesBlocked},
	MastersOutside:        {HostOffline},
}

// mayBeCause reports whether an alarm about the object can explain another one. The arbitrator stores
// no rows, so its disk or directory is never the reason for a missing copy.
func mayBeCause(object string) bool { return object != "arbitrator" }

// Explains reports whether f is a cause of alarms with code effect, which people then do not see.
func (f Finding) Explains(effect Code) bool {
	return mayBeCause(f.Object) && slices.Contains(causes[effect], f.Code)
}

// hasCauseIn reports whether one of the codes explains an alarm with code c.
func (c Code) hasCauseIn(codes map[Code]bool) bool {
	return slices.ContainsFunc(causes[c], func(cause Code) bool { return codes[cause] })
}

// WithoutEffects returns the alarms of raised that no other one explains, in the same order.
func WithoutEffects(raised []Alarm) []Alarm {
	codes := map[Code]bool{}
	for _, a := range raised {
		if mayBeCause(a.Object) {
			codes[a.Code] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(raised), func(a Alarm) bool { return a.Code.hasCauseIn(codes) })
}

// withFullDisk names a full disk in the findings of the features that store their results as rows. They fail
// until their next retry, so a disk counts for as long as the Board remembers it in tracked. Their own remedy
// stays as the second step, because they may also fail for another reason.
func (b *Board) withFullDisk(f Finding, tracked map[alarmKey]*trackedFinding) Finding {
	if f.Code != RollupFailing && f.Code != ValueAlarmFailing {
		return f
	}

	var disks []*trackedFinding
	for key, s := range tracked {
		if key.code == DiskFull && mayBeCause(key.object) {
			disks = append(disks, s)
		}
	}
	if len(disks) == 0 {
		return f
	}

	latest := slices.MaxFunc(disks, func(x, y *trackedFinding) int {
		return cmp.Or(x.seenAt.Compare(y.seenAt), cmp.Compare(y.finding.Object, x.finding.Object))
	})
	disk := latest.finding
	if latest.seenAt.Before(b.steppedAt) {
		f.Description += "; the disk of " + disk.Object + " was full until just now"
		f.Action = "wait a minute for its retry. If this alarm remains, " + f.Action
		return f
	}
	f.Description += "; the disk of " + disk.Object + " is full"
	f.Action = "on " + disk.Object + ", " + disk.Action + ". If this alarm outlasts DISK_FULL, " + f.Action
	return f
}
