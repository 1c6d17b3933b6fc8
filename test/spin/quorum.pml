// A model of one Raft group with two data replicas, A and B, and the arbitrator W. README.md says
// how to run and read it, and what it leaves out. Rules (R4) and invariants (I3) are those of
// docs/internals/quorum.md.
//
// There is no time. Whatever a timeout or a lease decides may happen at any step. One step is one
// action of one machine, together with the fate of its message and of the response. This file has
// the main loop, which chooses the steps.

#include "options.pml"
#include "state.pml"
#include "replica.pml"
#include "leader.pml"
#include "arbitrator.pml"
#include "faults.pml"
#include "invariants.pml"

// start sets up the first state: FIRST_LEADER leads term 1, and entry 1 is committed. The arbitrator's record is empty.
inline start() {
	for (i : 0 .. TERMS) { leaderOf[i] = NONE }
	leaderOf[1] = FIRST_LEADER;
	acked[1] = 1;
	ackedIn[1] = 1;

	for (self : A .. B) {
		my.term = 1;
		my.vote = FIRST_LEADER;
		my.log[1] = 1;
		my.last = 1;
		my.durable = 1;
		my.commit = 1
	}

	self = FIRST_LEADER;
	my.role = LEADER;
	my.match[OTHER(self)] = 1;
	my.sent = 1
}

// hostStep lets one data replica take one action.
inline hostStep() {
	pickReplica();
#if defined(A_STALE)
	self = (RUNS(self) -> self : B);
#elif defined(W_LIES)
	self = (RUNS(self) -> self : OTHER(self));
#endif
	if
	:: my.role == LEADER -> leaderStep()
	:: MAY_CAMPAIGN -> d_step { campaign() }
	:: my.role == CANDIDATE ->
		if
		:: pickOtherReplica()
		:: pickArbitrator()
		fi;
		d_step { requestVote() }
	// Without a change of members, a follower has nothing to lose in a restart.
	:: my.role != FOLLOWER -> d_step { restart(true); SAY(" restarts\n") }
#ifdef CHANGES
	:: my.commit > 1 -> d_step { restart(false); SAY(" restarts, and has lost its commit index\n") }
	:: my.conf != NEW -> d_step { applyChange() }
#endif
	:: else
	fi
}

// deliver passes msg to its recipient, which replaces it with the response or clears it.
inline deliver(savesCommit) {
	self = msg.to;
	peer = msg.from;
	printMessage();
	if
	:: !RUNS(self) -> clear(msg)
#ifdef LINK_CUT
	:: away != NONE && self < W && peer < W -> clear(msg)
#endif
	:: RUNS(self) && self >= W -> arbitratorReceives(savesCommit)
	:: else -> replicaReceives()
	fi
}

// transmit decides the fate of the message of this step, and then that of the response.
inline transmit() {
	do
	:: msg.kind == 0 -> break
	:: msg.kind != 0 -> d_step { deliver(true) }
	:: msg.kind == Feed && msg.commit > RECORD(msg.to).commit -> d_step { deliver(false) }
	// The message is lost. The loss of any other kind equals a step in which it was not sent.
	:: msg.kind == Feed || msg.kind == Voted || msg.kind == Ack || msg.kind == Refused -> d_step { clear(msg) }
#ifdef DELAY
	:: msg.kind != 0 && msg.kind != Refused ->
		d_step {
			printf("    (held back: %e)\n", msg.kind);
			copyMessage(held, msg);
			clear(msg)
		}
#endif
	od;
	skip // Spin lets no break jump into a d_step
}

// mergeStates clears what no later step reads. Otherwise Spin would visit many states that behave alike.
inline mergeStates() {
#if defined(DELAY) && !defined(NO_R4_CAMPAIGN)
	// A message of an older term could only reveal the recipient's term, as a new request does.
	if
	:: held.kind != 0 && held.term < (held.to >= W -> RECORD(held.to).term : replicas[held.to].term) -> clear(held)
	:: else
	fi;
#endif

	oldestTerm = TERMS;
	for (self : 0 .. REPLICAS - 1) {
		oldestTerm = MIN(oldestTerm, my.term);
		my.sent = (my.role == LEADER -> MAX(my.sent, my.commit) : 0);
		for (i : 0 .. REPLICAS - 1) { my.match[i] = (my.match[i] < my.commit -> 0 : my.match[i]) }

		// A follower keeps its commit index only as far as that decides its configuration. leaderStep restores the rest.
		do
		:: my.role != LEADER && my.commit > 1 && !(my.log[my.commit] & CHANGE) -> my.commit--
		:: else -> break
		od
	}

	// The history of a term is obsolete once no replica can be in that term again.
#ifdef A_FORGETS
	oldestTerm = (disk == CACHING -> MIN(oldestTerm, flushedA.term) : oldestTerm);
#endif
#if defined(NO_R4_CAMPAIGN) || defined(NO_R31)
	oldestTerm = 0;
#endif
	for (i : 1 .. LOG) { ackedIn[i] = (ackedIn[i] < oldestTerm -> 0 : ackedIn[i]) }
	for (i : 1 .. oldestTerm - 1) { leaderOf[i] = NONE }

	clearScratch()
}

init {
	d_step { start(); mergeStates() }

	do
	:: atomic {
		if
		:: hostStep()
		:: faultStep()
		fi;
		transmit();
		d_step { checkArbitrators(); mergeStates() }
	}
	od
}
