// A data replica as the leader. This file follows the Raft library, and feed.go, engagement.go and
// membership.go in consensus/core. The leader is self, and "my" is its state.

inline becomeLeader() {
	SAY(" leads term %d with %d entries\n", my.term, my.last);
#if !defined(DATA_CHECKS_ONLY) || defined(W_LIES) && !defined(NO_R60)
	CHECK("I1 (one leader in a term)", leaderOf[my.term] == NONE);
#endif
	for (i : 1 .. LOG) {
		CHECK("I3 (no acknowledged write lost)", acked[i] == 0 || ackedIn[i] > my.term || my.log[i] == acked[i])
	}

	stepDown();
	my.role = LEADER;
	my.waits = false;
	my.ahead = false;
	my.entryFlags = (leaderOf[my.term] == NONE -> 0 : SECOND_LEADER);
	leaderOf[my.term] = self;

	// Earlier leaders may have sent the arbitrator any position of this log, so it does not start as idle (R14).
	my.sent = my.last;
#ifdef NO_R14
	my.arbitrator = IDLE;
#endif

	if
	:: my.last < LOG -> append(0)
	:: else
	fi
}

// ---- Commits ----

// findHolders sets holders to the members that the leader knows to hold an index. With A2 as
// lastMember, it omits the arbitrators.
inline findHolders(index, lastMember) {
	holders = (my.durable >= index -> BIT(self) : 0);
	for (i : 0 .. lastMember) { holders = holders | (my.match[i] >= index -> BIT(i) : 0) }
}

// checkCopies checks I5 against the disks, and not against what the leader believes.
inline checkCopies() {
	holders = 0;
	for (i : 0 .. REPLICAS - 1) { holders = holders | (ON_DISK(i, entry, my.log[entry]) -> BIT(i) : 0) }
	CHECK("I5 (two copies while idle)", my.arbitrator != IDLE || QUORUM(holders, my.conf) || disk == FORGOTTEN)
}

// advanceCommit commits the entries of this term that a quorum holds, and so acknowledges them to the client.
inline advanceCommit() {
	for (entry : my.commit + 1 .. my.last) {
		findHolders(entry, W2);
		if
		:: QUORUM(holders, my.conf) && TERM(my.log[entry]) == my.term ->
			commitTo(entry);
			SAY(" acknowledges entry %d\n", entry);
			checkCopies()
		:: else
		fi
	}
	skip // Spin lets no loop end a d_step
}

inline sendAppend() {
	pickOtherReplica();
	select (entry : 1 .. my.last);
	address(Append, my.term);
	d_step {
		for (i : 1 .. entry) { msg.log[i] = my.log[i] }
		msg.last = entry;
		msg.commit = MIN(my.commit, entry)
	}
}

// handleAck handles the acknowledgement of an append or of a feed (R13). An arbitrator's acknowledgement
// of more than was sent is not for this leader's entries. The product reports it as a loss of writes.
inline handleAck() {
#ifndef FORGETS
	CHECK("R58 (no false report of lost writes)", peer < W || msg.last <= my.sent);
#endif
	if
	:: peer < W || msg.last <= my.sent ->
		my.match[peer] = MAX(my.match[peer], msg.last);
		advanceCommit()
	:: else
	fi;
	clear(msg)
}

// ---- Feeds ----

// findFeedLimit sets limit to the highest index that the arbitrator may receive (R10, R10b).
inline findFeedLimit() {
#ifdef NO_R10
	limit = my.last;
#else
	limit = my.durable;
#endif
	if
	:: !(STAYING(my.conf) & BIT(self)) -> limit = MIN(limit, MAX(my.match[B], my.match[A2]))
	:: else
	fi
}

// sendFeed sends the terms of the entries above a base, but none above limit (R11).
inline sendFeed(base_, maxEntries) {
	address(Feed, my.term);
	msg.base = MIN(base_, limit);
	msg.last = MIN(limit, msg.base + maxEntries);
	msg.commit = MIN(my.commit, msg.last);
	for (i : msg.base .. msg.last) { msg.log[i] = TERM(my.log[i]) }
	my.sent = MAX(my.sent, msg.last)
}

// feed sends new positions to an engaged arbitrator. They start after the acknowledged entries or, as after a
// rejection, at the commit index.
inline feed() {
	pickArbitrator();
	if
	:: feedBase = my.commit
	:: my.match[peer] > my.commit -> feedBase = my.match[peer]
	fi;

	d_step {
		findFeedLimit();
		if
		:: TERM(my.log[limit]) == my.term -> sendFeed(feedBase, FEED_MAX)
		:: else // this feed could commit nothing
		fi
	}
}

// pulse sends the commit index to an idle arbitrator, if a data quorum holds that entry (R19).
inline pulse() {
	pickArbitrator();
	d_step {
		findHolders(my.commit, A2);
		findFeedLimit();
		if
		:: QUORUM(holders, my.conf) && my.commit > my.match[peer] -> sendFeed(my.commit, 0)
		:: else
		fi
	}
}

inline sendHeartbeat() {
	pickArbitrator();
	d_step {
		address(Heartbeat, my.term);
		msg.commit = MIN(my.commit, my.match[peer])
	}
}

// release makes the arbitrator idle if a data quorum holds every position that was sent to it (R17).
inline release() {
	findHolders(my.commit, A2);
	limit = my.sent;
#ifdef NO_R17_HELD
	holders = VOTERS(my.conf);
#endif
#ifdef NO_R17_SENT
	limit = 0;
#endif
	if
	:: QUORUM(holders, my.conf) && my.commit >= limit ->
		my.arbitrator = IDLE;
		SAY(" is in sync, and the arbitrator idle\n")
	:: else
	fi
}

// ---- Changes of members ----

// Only a leader that stays, and has committed an entry in its term, begins or ends a joint change (R21, R22).
#define NEW_MEMBER_EXISTS (RUNS(A2) && RUNS(W2))
#define MAY_CHANGE (my.conf != NEW && NEW_MEMBER_EXISTS && (NEW_VOTERS & BIT(self)) && TERM(my.log[my.commit]) == my.term)

// proposeChange appends a membership entry, unless an earlier one is not applied yet.
inline proposeChange() {
	countChanges(my.last);
	if
	:: changes == my.conf ->
		append(CHANGE);
		SAY(" appends membership entry %d\n", my.last)
	:: else
	fi
}

// leadNewConfiguration runs when a leader has applied a membership entry.
inline leadNewConfiguration() {
	if
	:: VOTERS(my.conf) & BIT(self) ->
		my.arbitrator = ENGAGED; // a new voter may lack positions that were sent (R23)
#ifdef NEW_ARBITRATOR
		my.sent = (my.conf == JOINT -> my.last : my.sent); // the new arbitrator is treated as by a new leader (R14)
#endif
		advanceCommit()
	:: else -> stepDown()
	fi
}

// ---- The actions of a leader ----

// KNEW_NEXT_COMMIT holds if the leader may have learned of the next commit as a follower. mergeStates has discarded that.
#define KNEW_NEXT_COMMIT (my.commit < my.durable && acked[my.commit + 1] != 0 && ackedIn[my.commit + 1] < my.term)

inline leaderStep() {
	if
	:: my.last < LOG -> d_step { append(0); SAY(" appends entry %d\n", my.last) }
	:: my.durable < my.last -> d_step { sync(); SAY(" syncs\n"); advanceCommit() }
	:: sendAppend()
	:: my.arbitrator == IDLE -> d_step { my.arbitrator = ENGAGED; SAY(" engages the arbitrator\n") } // R16
	:: my.arbitrator == ENGAGED && !my.ahead -> d_step { release() }
#ifdef SKIP_WAIT_IF_AHEAD
	:: my.arbitrator == ENGAGED -> d_step { my.ahead = !my.ahead; SAY(" records ahead=%d\n", my.ahead) }
#endif
	:: my.arbitrator == ENGAGED -> feed()
	:: my.arbitrator == IDLE -> pulse()
	:: sendHeartbeat()
	:: KNEW_NEXT_COMMIT -> d_step { entry = my.commit + 1; commitTo(entry); skip }
#ifdef CHANGES
	:: my.last < LOG && MAY_CHANGE -> d_step { proposeChange() }
#endif
	fi
}
