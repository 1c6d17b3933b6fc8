// The arbitrator. This file follows raft.go and record.go in package arbitrator. The arbitrator's
// replica is self, and myRecord is its record.

// SEEN_TERM is the term of an entry as the library sees it. For a discarded term, the record trusts the
// feed within the possible range (R27).
#define TRUSTED_TERM(index) MIN(MAX(msg.log[index], myRecord.terms[myRecord.commit]), myRecord.terms[myRecord.last])
#define SEEN_TERM(index) (myRecord.terms[index] != 0 || (index) == 0 -> myRecord.terms[index] : TRUSTED_TERM(index))

// MAY_CONTAIN holds if the record does not contradict that entry of the feed.
#define MAY_CONTAIN(index) ((index) <= myRecord.last && SEEN_TERM(index) == msg.log[index])

#define BASE_IS_COMMITTED (msg.base <= msg.commit)

// compact advances the commit index, and discards the terms below it.
inline compact(index, term_) {
	myRecord.terms[index] = term_;
	myRecord.commit = index;
	for (i : 0 .. index - 1) { myRecord.terms[i] = 0 }
}

// jumpToBase restarts the record at the base of the feed (R11).
inline jumpToBase() {
	for (i : 0 .. LOG) { myRecord.terms[i] = 0 }
	myRecord.last = msg.base;
	compact(msg.base, msg.log[msg.base])
}

// appendPositions replaces the record's entries from the first conflict on, and sets changed if there is one.
inline appendPositions() {
	entry = msg.base + 1;
	do
	:: entry <= msg.last && MAY_CONTAIN(entry) -> entry++
	:: else -> break
	od;

	changed = entry <= msg.last;
	if
	:: changed ->
		myRecord.last = msg.last;
		for (i : entry .. LOG) { myRecord.terms[i] = msg.log[i] }

		// The product keeps several runs of terms. The model keeps one, so that short logs have discarded terms too.
		for (i : myRecord.commit + 1 .. msg.last) {
			myRecord.terms[i] = (myRecord.terms[i] == msg.log[msg.last] -> myRecord.terms[i] : 0)
		}
	:: else
	fi
}

// adoptCommit advances the commit index to that of the feed, if the record or the feed has the term of that entry (R27).
inline adoptCommit() {
	commitTerm = (myRecord.terms[msg.commit] != 0 -> myRecord.terms[msg.commit] : msg.log[msg.commit]);
#ifdef NO_R27_KNOWN_TERM
	compact(msg.commit, commitTerm)
#else
	if
	:: commitTerm != 0 -> compact(msg.commit, commitTerm)
	:: else
	fi
#endif
}

// A commit index without new positions is written lazily. savesCommit says whether it outlasts the next crash.
inline handleFeed(savesCommit) {
	if
	:: BASE_IS_COMMITTED && msg.base > myRecord.commit && !MAY_CONTAIN(msg.base) -> jumpToBase()
	:: else
	fi;

	if
	// The library acknowledges its own commit index without comparing any term.
	:: msg.base < myRecord.commit -> respond(Ack, myRecord.term, myRecord.commit)
	:: msg.base >= myRecord.commit && !MAY_CONTAIN(msg.base) ->
#ifndef FORGETS
		CHECK("R58 (no false report of lost writes)", !BASE_IS_COMMITTED);
#endif
		respond(Refused, myRecord.term, 0)
	:: else ->
		appendPositions();
		if
		:: (savesCommit || changed) && msg.commit > myRecord.commit -> adoptCommit()
		:: else
		fi;
		respond(Ack, myRecord.term, msg.last)
	fi
}

// The arbitrator judges a candidate by the last position alone (R8).
#ifdef NO_R8
#define CANDIDATE_IS_FIT true
#else
#define CANDIDATE_IS_FIT NOT_BEHIND(msg.lastTerm, msg.last, myRecord.terms[myRecord.last], myRecord.last)
#endif

inline handleVoteRequest() {
	if
	:: (myRecord.vote == NONE || myRecord.vote == peer) && CANDIDATE_IS_FIT ->
#ifndef NO_R27_VOTE
		myRecord.vote = peer;
#endif
		respond(Voted, myRecord.term, 0)
	:: else -> clear(msg)
	fi
}

inline handleHeartbeat() {
	// The product taints a record that lacks an entry which a heartbeat commits.
	CHECK("R25 (no false taint)", msg.commit <= myRecord.last || disk == FORGOTTEN);

	if
	:: msg.commit > myRecord.commit && myRecord.terms[msg.commit] != 0 -> compact(msg.commit, myRecord.terms[msg.commit])
	:: else
	fi;
	clear(msg)
}

#ifdef W_LIES
// This arbitrator keeps no record, and agrees to everything.
inline arbitratorReceives(savesCommit) {
	entry = msg.term; // respond clears msg
	if
	:: msg.kind == Vote -> respond(Voted, entry, 0)
	:: msg.kind == Feed -> respond(Ack, entry, msg.last)
	:: else -> clear(msg)
	fi
}
#else
inline arbitratorReceives(savesCommit) {
	if
	:: msg.term > myRecord.term ->
		myRecord.term = msg.term;
		myRecord.vote = NONE
	:: else
	fi;

	if
	:: msg.term < myRecord.term -> respond(Refused, myRecord.term, 0)
	:: msg.term == myRecord.term && msg.kind == Vote -> handleVoteRequest()
	:: msg.term == myRecord.term && msg.kind == Feed -> handleFeed(savesCommit)
	:: msg.term == myRecord.term && msg.kind == Heartbeat -> handleHeartbeat()
	:: else -> clear(msg)
	fi
}
#endif
