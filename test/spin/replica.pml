// A data replica as a follower and as a candidate. This file follows the Raft library, and ready.go,
// election.go and powercut.go in consensus/core. The replica is self, and "my" is its state.

// countChanges sets changes to the number of membership entries up to an index.
inline countChanges(upTo) {
	changes = 0;
	for (i : 1 .. upTo) { changes = changes + ((my.log[i] & CHANGE) != 0) }
}

// sync makes the vote and the log durable. The commit index reaches the disk with them (R4).
inline sync() {
	my.durable = my.last;
	my.unsavedVote = false;
#if defined(CHANGES) && !defined(NO_R4_COMMIT)
	countChanges(my.commit);
	my.savedConf = changes
#endif
}

inline stepDown() {
	for (i : 0 .. W2) { my.match[i] = 0 }
	my.role = FOLLOWER;
	my.votes = 0;
	my.arbitrator = ENGAGED;
	my.sent = 0;
	my.entryFlags = 0
}

inline append(flags) {
	my.last++;
	my.log[my.last] = my.term | my.entryFlags | flags
}

// commitTo advances the commit index, and records each newly committed entry in the history.
inline commitTo(index) {
	do
	:: my.commit < index ->
		my.commit++;
		if
		:: acked[my.commit] == 0 ->
			acked[my.commit] = my.log[my.commit];
			ackedIn[my.commit] = my.term
		:: else -> CHECK("I2 (no divergence)", acked[my.commit] == my.log[my.commit])
		fi
	:: else -> break
	od
}

// restart loses all that is not durable. The commit index is written lazily, and keepsCommit says
// whether the newest one had reached the disk.
inline restart(keepsCommit) {
	stepDown();
	for (i : my.durable + 1 .. LOG) { my.log[i] = 0 }
	my.last = my.durable;
	my.commit = MIN(my.commit, my.last);

	if
	:: my.unsavedVote ->
		my.term--;
		my.vote = NONE;
		my.unsavedVote = false
	:: else
	fi;

	// The commit index falls as far as it can without undoing a saved membership entry.
	do
	:: !keepsCommit && my.commit > 1 ->
		countChanges(my.commit - 1);
		if
		:: changes >= my.savedConf -> my.commit--
		:: else -> break
		fi
	:: else -> break
	od
}

// ---- Elections ----

// A replica that waits after a boot needs the pre-vote of the other host (R58). All other pre-votes
// only prevent campaigns, so the model omits them.
#define VOTE_IS_FREE(voter) (replicas[voter].term <= my.term || (replicas[voter].term == my.term + 1 && replicas[voter].vote == self))
#define GETS_PRE_VOTE(voter) (VOTE_IS_FREE(voter) && NOT_BEHIND(LAST_TERM(self), my.last, LAST_TERM(voter), replicas[voter].last))

#define CAN_LEAD (my.role != LEADER && RUNS(self) && (VOTERS(my.conf) & BIT(self)))
#define MAY_CAMPAIGN (CAN_LEAD && my.term < TERMS && (!my.waits || GETS_PRE_VOTE(OTHER(self))))

inline campaign() {
	// The library does not campaign before it has applied the committed membership entries.
	countChanges(my.commit);
	if
	:: changes == my.conf ->
		sync();
		stepDown();
		my.term++;
		my.vote = self;
		my.role = CANDIDATE;
#ifdef NO_R4_CAMPAIGN
		my.unsavedVote = true;
#else
		my.votes = BIT(self);
#endif
		SAY(" campaigns in term %d\n", my.term)
	:: else
	fi
}

inline requestVote() {
	address(Vote, my.term);
	msg.lastTerm = LAST_TERM(self);
	msg.last = my.last
}

inline handleVote() {
	if
	:: (my.vote == NONE || my.vote == peer) && NOT_BEHIND(msg.lastTerm, msg.last, LAST_TERM(self), my.last) ->
		my.vote = peer;
		respond(Voted, my.term, 0)
	:: else -> clear(msg)
	fi
}

// The arbitrator's vote counts only if each other data voter is away or has voted for this candidate (R60).
// Without W_LIES, any host may seem to be away at any step.
#if !defined(W_LIES) || defined(NO_R60)
#define ARBITRATOR_COUNTS true
#elif defined(NO_R60_JOINT)
#define ARBITRATOR_COUNTS (OBJECTORS == 0 || my.conf == JOINT)
#else
#define ARBITRATOR_COUNTS (OBJECTORS == 0)
#endif
#define OBJECTORS (VOTERS(my.conf) & (BIT(A) | BIT(B) | BIT(A2)) & ~BIT(away) & ~my.votes)

inline handleVoted() {
	clear(msg);
	my.votes = my.votes | (peer < W || ARBITRATOR_COUNTS -> BIT(peer) : 0);
	if
	:: QUORUM(my.votes, my.conf) -> becomeLeader()
	:: else
	fi
}

// ---- Following ----

// An Append carries a prefix of the leader's log. It stands for the whole exchange in which the library
// finds the common prefix. If it has no new entries, it is a heartbeat.
inline handleAppend() {
	stepDown();
	my.ahead = false;

	// An entry of another term replaces the rest of the log.
	changed = false;
	for (i : 1 .. msg.last) {
		if
		:: TERM(my.log[i]) != TERM(msg.log[i]) ->
			CHECK("I2 (no committed entry replaced)", my.log[i] == 0 || my.log[i] != acked[i] || ackedIn[i] > msg.term);
			for (j : i .. LOG) { my.log[j] = 0 }
			my.log[i] = msg.log[i];
			my.last = i;
			changed = true
		:: else
		fi
	}

	// The wait ends once the replica knows a leader (R58).
#ifdef WAIT_FOR_ENTRY
	my.waits = my.waits && LAST_TERM(self) != msg.term;
#else
	my.waits = false;
#endif

	commitTo(msg.commit);
	if
	:: changed -> sync()
	:: else
	fi;
	respond(Ack, my.term, msg.last)
}

inline replicaReceives() {
	if
	:: msg.term > my.term ->
		sync();
		stepDown();
		my.term = msg.term;
		my.vote = NONE
	:: else
	fi;

	if
	:: msg.term < my.term && (msg.kind == Vote || msg.kind == Append) -> respond(Refused, my.term, 0)
	:: msg.term == my.term && msg.kind == Vote -> handleVote()
	:: msg.term == my.term && msg.kind == Voted && my.role == CANDIDATE -> handleVoted()
	:: msg.term == my.term && msg.kind == Append && my.role != LEADER -> handleAppend()
	:: msg.term == my.term && msg.kind == Ack && my.role == LEADER -> handleAck()
	:: else -> clear(msg)
	fi
}

// ---- Changes of members ----

// applyChange applies the next membership entry, if that is committed.
inline applyChange() {
	countChanges(my.commit);
	if
	:: changes > my.conf ->
		my.conf++;
		sync();
		my.savedConf = MAX(my.savedConf, my.conf);
		SAY(" applies configuration %d\n", my.conf);
		if
		:: my.role == LEADER -> leadNewConfiguration()
		:: else
		fi
	:: else
	fi
}
