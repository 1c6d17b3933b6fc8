package alarm

import "cmp"

// formerCodes has the names that release 0.2.0 uses for renamed codes that hosts report to each other.
// Neither version may overlook the other's alarms during an upgrade.
var formerCodes = map[Code]Code{PipeStopped: "STREAM_STOPPED", PipeInterrupted: "STREAM_INTERRUPTED"}

// Former returns the name of c for a host below level.Third.
func (c Code) Former() Code { return cmp.Or(formerCodes[c], c) }

// Current reverses Former.
func (c Code) Current() Code {
	for current, former := range formerCodes {
		if c == former {
			return current
		}
	}
	return c
}
