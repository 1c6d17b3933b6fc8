// The faults that the options select. Restarts and lost messages need no option, and are in quorum.pml.

// flushedA and flushedW are the states to which a disk will return. emptyA and emptyW never change.
#if defined(A_FORGETS) || defined(A_STOPS) || defined(A_STALE) || defined(NO_R31)
Replica flushedA, emptyA;
#endif
#if defined(W_FORGETS) || defined(W_STOPS) || defined(NO_R29)
Record flushedW, emptyW;
#endif

// copyDisk copies the durable state of a replica.
inline copyDisk(dst, src) {
	for (i : 0 .. LOG) { dst.log[i] = (i <= src.durable -> src.log[i] : 0) }
	dst.term = src.term; dst.vote = src.vote; dst.durable = src.durable; dst.ahead = src.ahead
}

inline copyRecord(dst, src) {
	for (i : 0 .. LOG) { dst.terms[i] = src.terms[i] }
	dst.term = src.term; dst.vote = src.vote; dst.commit = src.commit; dst.last = src.last
}

inline wipeA() {
	self = A;
	copyDisk(my, emptyA);
	restart(true)
}

// ---- Power cuts (R58) ----

// IS_NEWEST_LEADER holds if A or B leads, and no other machine has seen a later term.
#define HAS_NEWEST_TERM(host) (replicas[host].term >= replicas[OTHER(host)].term && replicas[host].term >= RECORD(W).term)
#define IS_NEWEST_LEADER(host) (replicas[host].role == LEADER && HAS_NEWEST_TERM(host))

#define LEADS_IN_SYNC(host) (IS_NEWEST_LEADER(host) && replicas[host].arbitrator == IDLE)
#define SURVIVES(index) (acked[index] == 0 || flushedA.log[index] == acked[index] || ON_DISK(B, index, acked[index]))

// MAY_CUT selects the moments at which the power may fail.
#if defined(CUT_IN_SYNC)
#define MAY_CUT (LEADS_IN_SYNC(A) || LEADS_IN_SYNC(B))
#elif defined(A_FORGETS) && !defined(CUT_ANY_TIME)
#define MAY_CUT (SURVIVES(2) && SURVIVES(LOG - 1) && SURVIVES(LOG))
#else
#define MAY_CUT true
#endif

// WAITS_AFTER_BOOT says whether the replica self waits for the other host.
#if defined(NO_R58)
#define WAITS_AFTER_BOOT false
#elif defined(SKIP_WAIT_IF_AHEAD)
#define WAITS_AFTER_BOOT (!my.ahead)
#elif defined(SKIP_WAIT_AFTER_STOP)
#define WAITS_AFTER_BOOT (self != B)
#else
#define WAITS_AFTER_BOOT true
#endif

inline stopFlushing() {
	disk = CACHING;
#ifdef A_FORGETS
	copyDisk(flushedA, replicas[A]);
	printf("the disk of A stops flushing\n")
#else
	copyRecord(flushedW, RECORD(W));
	printf("the disk of W stops flushing\n")
#endif
}

// forget returns the disk to its flushed state, and clears the copy.
inline forget() {
	disk = FORGOTTEN;
#ifdef A_FORGETS
	copyDisk(replicas[A], flushedA);
	copyDisk(flushedA, emptyA);

	// A write that is on no disk now is a documented loss. All others must survive.
	for (i : 1 .. LOG) {
		if
		:: !ON_DISK(A, i, acked[i]) && !ON_DISK(B, i, acked[i]) ->
			acked[i] = 0;
			ackedIn[i] = 0
		:: else
		fi
	}
#else
	copyRecord(RECORD(W), flushedW);
	copyRecord(flushedW, emptyW)
#endif
}

inline cutPower() {
	printf("the site loses power\n");
#ifdef DELAY
	clear(held);
#endif
	forget();

	for (self : A .. B) {
		restart(false);
		my.waits = WAITS_AFTER_BOOT;
		SAY(" boots with %d entries, waits=%d\n", my.last, my.waits)
	}
	skip // Spin lets no loop end a d_step
}

// ---- A stale directory (R62) ----

// A majority confirms B as the leader, after it has committed an entry of its term.
#ifdef NO_R62
#define MAY_SUCCEED true
#else
#define MAY_SUCCEED (IS_NEWEST_LEADER(B) && TERM(replicas[B].log[replicas[B].commit]) == replicas[B].term)
#endif

// goStale stops A. Whatever it has forgotten is never read again, so its log can stay for the other checks.
inline goStale() {
	disk = FORGOTTEN;
	self = A;
	restart(true);
	printf("A is stale\n")
}

inline succeed() {
	printf("A gets a successor\n");
	for (entry : 1 .. LOG) { CHECK("R62 (B has every acknowledged write)", acked[entry] == 0 || ON_DISK(B, entry, acked[entry])) }
	replaced = true;
	wipeA();
	replicas[B].arbitrator = ENGAGED;
	replicas[B].match[A] = 0
}

// ---- An arbitrator that lies (R60) ----

#if defined(CHANGES)
#define MAY_LEAVE false
#elif defined(AWAY_ANY_TIME)
#define MAY_LEAVE true
#else
#define MAY_LEAVE (LEADS_IN_SYNC(A) || LEADS_IN_SYNC(B))
#endif

// comeBack ends an absence. A leader does not count its own pause as the silence of its follower, so it
// learns that one's term before it relies on the arbitrator.
inline comeBack() {
	self = away;
	away = NONE;
	SAY(" is back\n");
#ifndef NO_R60_PAUSE
	if
	:: replicas[OTHER(self)].term > my.term ->
		sync();
		stepDown();
		my.term = replicas[OTHER(self)].term;
		my.vote = NONE
	:: else
	fi
#endif
}

// nameLaterTerm assumes that the gate (R59) drops nothing.
inline nameLaterTerm() {
	pickReplica();
	peer = self;
	self = W;
	select (entry : 2 .. TERMS);
	address(Refused, entry)
}

// faultStep injects one fault. It is not executable if no fault is possible.
inline faultStep() {
	if
	:: false // an if needs at least one choice
#ifdef DELAY
	:: held.kind != 0 -> d_step { copyMessage(msg, held); printf("    (the held message arrives)\n") }
#endif
#ifdef W_LIES
	:: nameLaterTerm()
	:: away == NONE && MAY_LEAVE -> pickReplica(); away = self; SAY(" is away\n")
	:: away != NONE -> d_step { comeBack() }
#endif
#ifdef FORGETS
	:: disk == FLUSHING -> d_step { stopFlushing() }
	:: disk == CACHING && MAY_CUT -> d_step { cutPower() }
#endif
#ifdef A_STOPS
	:: !replaced && IS_NEWEST_LEADER(B) ->
		d_step {
			replaced = true;
			wipeA();
			replicas[B].arbitrator = ENGAGED;
			replicas[B].match[A] = 0;
			printf("A is damaged\n")
		}
#endif
#ifdef A_STALE
	:: disk != FORGOTTEN -> d_step { goStale() }
	:: disk == FORGOTTEN && !replaced && MAY_SUCCEED -> d_step { succeed() }
#endif
#ifdef W_STOPS
	:: !replaced -> d_step { replaced = true; copyRecord(RECORD(W), emptyW); printf("W loses its directory\n") }
#endif
#ifdef NO_R29
	:: disk != FORGOTTEN -> d_step { disk = FORGOTTEN; copyRecord(RECORD(W), emptyW); printf("W is emptied and keeps its replica id\n") }
#endif
#ifdef NO_R31
	:: disk != FORGOTTEN -> d_step { disk = FORGOTTEN; wipeA(); printf("A is emptied and keeps its replica id\n") }
#endif
	fi
}
