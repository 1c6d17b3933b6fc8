package alarm

import "slices"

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
