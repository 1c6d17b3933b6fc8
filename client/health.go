package client

// Health holds a host's answers to the four questions of an operator. tnode status and the web
// console print them.
//
// Unstable: it may change in any release.
type Health struct {
	Serving   Answer `json:"serving"`    // Is it serving?
	Data      Answer `json:"data"`       // How safe is my data?
	SwitchOff Answer `json:"switch_off"` // What may I switch off now?
	Arriving  Answer `json:"arriving"`   // Is data arriving?

	// MayStop names the machines of which any one may be switched off now.
	MayStop []string `json:"may_stop,omitempty"`
	// OneCopySeconds is the age of the oldest acknowledged write that lacks its second copy, or zero.
	OneCopySeconds float64 `json:"one_copy_seconds"`
	// CatchUpSeconds estimates the time until that copy exists. It is zero unless the follower is gaining.
	CatchUpSeconds float64 `json:"catch_up_seconds,omitzero"`
}

// An Answer is a conclusion about a cluster or a machine.
//
// Unstable: it may change in any release.
type Answer struct {
	Level Level  `json:"level"`
	Cause string `json:"cause,omitempty"` // a stable keyword for programs, such as "offline"; empty with LevelOK
	Title string `json:"title"`           // a few words for people
	Text  string `json:"text,omitempty"`  // the details, in lower case and without a full stop
}

// Level is the severity of an Answer.
//
// Unstable: it may change in any release.
type Level string

// The levels, in order of increasing severity.
//
// Unstable: it may change in any release.
const (
	LevelOK       Level = "ok"
	LevelNotice   Level = "notice"
	LevelWarning  Level = "warning"
	LevelCritical Level = "critical"
)
