package main

// A configuration is one search of the model.
type configuration struct {
	name     string
	options  string // macros of options.pml, separated by spaces
	violates string // the check that must fail, such as "I3"; empty if all must hold
}

// These options let one disk forget in a power cut. They exclude the case of limit-heartbeat-ends-wait, below.
// Otherwise every search would end with that loss, whichever rule it had removed.
const (
	hostForgets       = "A_FORGETS A_LEADS WAIT_FOR_ENTRY DATA_CHECKS_ONLY"
	arbitratorForgets = "W_FORGETS WAIT_FOR_ENTRY DATA_CHECKS_ONLY"
)

// The checks of the arbitrator's record cannot hold if it lies.
const (
	arbitratorLies    = "W_LIES DATA_CHECKS_ONLY"
	liesDuringChanges = "NEW_REPLICA TERMS=2 " + arbitratorLies
)

const staleDirectory = "NEW_REPLICA A_STALE A_LEADS TERMS=2 LOG=4 DATA_CHECKS_ONLY"

var configurations = []configuration{
	// The present rules hold.
	{"pair", "", ""},
	{"delayed-messages", "DELAY", ""},
	{"short-feeds", "FEED_MAX=1", ""},
	{"new-arbitrator", "NEW_ARBITRATOR W_STOPS TERMS=2 LOG=4", ""},
	{"spare-arbitrator", "NEW_ARBITRATOR TERMS=2", ""},
	{"new-replica", "NEW_REPLICA A_STOPS TERMS=2 LOG=4", ""},
	{"successor", staleDirectory, ""},
	{"moved-replica", "NEW_REPLICA A_LEADS TERMS=2", ""},
	{"host-forgets", hostForgets, ""},
	{"arbitrator-forgets", arbitratorForgets, ""},
	{"arbitrator-lies", arbitratorLies, ""},
	{"arbitrator-lies-moved-replica", liesDuringChanges, ""},

	// Each of these removes one rule, and must fail. That shows that the rule is needed, and that the checks work.
	{"no-R4-campaign", "NO_R4_CAMPAIGN DELAY TERMS=2", "I1"},
	{"no-R4-commit", "NO_R4_COMMIT NEW_ARBITRATOR TERMS=2 LOG=4 DATA_CHECKS_ONLY", "I3"},
	{"no-R8", "NO_R8", "I3"},
	{"no-R10", "NO_R10", "I6"},
	{"no-R14", "NO_R14", "I7"},
	{"no-R17-held", "NO_R17_HELD", "I7"},
	{"no-R17-sent", "NO_R17_SENT", "I7"},
	{"no-R27-vote", "NO_R27_VOTE", "I1"},
	{"no-R27-known-term", "NO_R27_KNOWN_TERM NEW_ARBITRATOR TERMS=2 LOG=4", "R27"},
	{"no-R29", "NO_R29 DATA_CHECKS_ONLY", "I3"},
	{"no-R31", "NO_R31 DATA_CHECKS_ONLY", "I3"},
	{"no-R58", "NO_R58 CUT_IN_SYNC TERMS=2 " + hostForgets, "I3"},
	{"no-R60", "NO_R60 " + arbitratorLies, "I2"},
	{"no-R60-joint", "NO_R60_JOINT " + liesDuringChanges, "I3"},
	{"no-R60-pause", "NO_R60_PAUSE " + arbitratorLies, "I2"},
	{"no-R62", "NO_R62 " + staleDirectory, "R62"},

	// Each of these two exceptions to the wait of R58 would lose an acknowledged write.
	{"no-R58-if-ahead", "SKIP_WAIT_IF_AHEAD CUT_IN_SYNC TERMS=2 " + hostForgets, "I3"},
	{"no-R58-after-stop", "SKIP_WAIT_AFTER_STOP " + arbitratorForgets, "I3"},

	// The present rules have these limits, which R30, R58 and R60 describe. If one no longer fails, correct that text.
	{"limit-heartbeat-ends-wait", "A_FORGETS A_LEADS CUT_IN_SYNC DATA_CHECKS_ONLY", "I3"},
	{"limit-old-record-acknowledges", "CUT_ANY_TIME " + hostForgets, "I3"},
	{"limit-forgotten-failover", "NO_R58 " + arbitratorForgets, "I3"}, // as after the wait has expired
	{"limit-lie-out-of-sync", "AWAY_ANY_TIME " + arbitratorLies, "I3"},
	{"limit-lie-cut-link", "LINK_CUT " + arbitratorLies, "I3"},
}
