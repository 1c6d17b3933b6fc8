// The invariants that are checked after every step. I1, I2, I3 and I5 are checked where they could
// break; search for CHECK. In this file, peer is an arbitrator.

// WINS_VOTE holds if the durable log of self is not behind the arbitrator's last position.
#define WINS_VOTE NOT_BEHIND(TERM(my.log[my.durable]), my.durable, RECORD(peer).terms[RECORD(peer).last], RECORD(peer).last)

// findWinners sets winners to the data replicas that could win the arbitrator's vote.
inline findWinners() {
	winners = 0;
	for (self : 0 .. REPLICAS - 1) { winners = winners | (WINS_VOTE -> BIT(self) : 0) }
}

// checkSomeWinnerStays checks I6. Once any replica has applied the joint change, only the new voters count.
inline checkSomeWinnerStays() {
	holders = winners;
	for (self : 0 .. REPLICAS - 1) { holders = (my.conf != OLD -> holders & NEW_VOTERS : holders) }
	CHECK("I6 (a data voter that stays can win the arbitrator's vote)", holders != 0)
}

// checkIdle checks I7 for the newest leader. A deposed one may still believe that the arbitrator is idle.
inline checkIdle() {
	newestTerm = TERMS;
	do
	:: newestTerm > 0 && leaderOf[newestTerm] == NONE -> newestTerm--
	:: else -> break
	od;

	for (self : 0 .. REPLICAS - 1) {
		if
		:: my.arbitrator == IDLE && my.term == newestTerm && (VOTERS(my.conf) & BIT(peer)) ->
			CHECK("I7 (either host can win while idle)", QUORUM(winners, my.conf))
		:: else
		fi
	}
}

inline checkArbitrators() {
#ifndef DATA_CHECKS_ONLY
	for (peer : W .. W + RECORDS - 1) {
		entry = RECORD(peer).commit;
		CHECK("R27 (the arbitrator's commit is a committed entry)", RECORD(peer).terms[entry] == TERM(acked[entry]));

		findWinners();
		checkSomeWinnerStays();
		checkIdle()
	}
#endif
	skip
}
