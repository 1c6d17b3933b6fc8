package peer

import "strings"

// This file classifies the text (the verdict) with which a peer rejects a data directory in the
// handshake, so that the rejected host can give the right advice. The two prefixes are part of the
// wire format and must not change. Rules such as R35 are in docs/internals/quorum.md.

// StaleCause is the reason why a data directory is rejected as stale. A verdict encodes it as the
// prefix of its text (docs/internals/format/wire.md), so the rest of the text may vary between versions.
type StaleCause uint8

// The causes.
const (
	Outdated  StaleCause = iota // a peer has seen a later state of the directory
	Abandoned                   // other hosts continued without it (R35); tnode recover can resume it once they are lost
	Cloned                      // the directory runs on two machines
)

// Prefixes of the rejection texts for Abandoned and Cloned.
const (
	AbandonedPrefix = "given up by tnode recover"
	ClonedPrefix    = "this data directory runs on another machine, too: "
)

// CauseOf returns the cause in a rejection text, which may be preceded by the name of its sender.
// It is only for the code that reads such a text from the network or the disk.
func CauseOf(why string) StaleCause {
	switch {
	case strings.Contains(why, AbandonedPrefix):
		return Abandoned
	case strings.Contains(why, ClonedPrefix):
		return Cloned
	}
	return Outdated
}
