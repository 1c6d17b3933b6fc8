// The state of the model, and the helpers that all other files use.

#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define MAX(a, b) ((a) > (b) -> (a) : (b))

// ---- Members ----

#define A    0
#define B    1
#define A2   2 // replaces A
#define W    3
#define W2   4 // replaces W
#define NONE 7

#define OTHER(host) (A + B - (host))

// A set of members has one bit for each.
#define BIT(member) (1 << (member))
#define AT_LEAST_TWO(set) (((set) & ((set) - 1)) != 0)

#define OLD_VOTERS (BIT(A) | BIT(B) | BIT(W))
#if defined(NEW_ARBITRATOR)
#define REPLICAS 2
#define RECORDS 2
#define NEW_VOTERS (BIT(A) | BIT(B) | BIT(W2))
#elif defined(NEW_REPLICA)
#define REPLICAS 3
#define RECORDS 1
#define NEW_VOTERS (BIT(A2) | BIT(B) | BIT(W))
#else
#define REPLICAS 2
#define RECORDS 1
#define NEW_VOTERS OLD_VOTERS
#endif

// A configuration is the number of membership entries that a replica has applied.
#define OLD   0
#define JOINT 1
#define NEW   2

#define VOTERS(conf) (((conf) != NEW -> OLD_VOTERS : 0) | ((conf) != OLD -> NEW_VOTERS : 0))
#define STAYING(conf) ((conf) == OLD -> OLD_VOTERS : NEW_VOTERS)
#define OLD_MAJORITY(set, conf) ((conf) == NEW || AT_LEAST_TWO((set) & OLD_VOTERS))
#define NEW_MAJORITY(set, conf) ((conf) == OLD || AT_LEAST_TWO((set) & NEW_VOTERS))
#define QUORUM(set, conf) (OLD_MAJORITY(set, conf) && NEW_MAJORITY(set, conf))

// ---- Entries ----

// An entry is its term and these flags. Zero means that there is no entry.
#define TERM(e) ((e) & 7)
#define SECOND_LEADER 8 // a second leader of that term wrote the entry, so it has other content
#define CHANGE 16       // the entry begins or ends the joint change

// NOT_BEHIND is Raft's comparison of two logs by their last entries.
#define NOT_BEHIND(term1, index1, term2, index2) ((term1) > (term2) || ((term1) == (term2) && (index1) >= (index2)))

// ---- Data replicas ----

#define FOLLOWER  0
#define CANDIDATE 1
#define LEADER    2

// The states of the arbitrator. Without time, releasing is the same as engaged while no feed is sent.
#define ENGAGED 0
#define IDLE    1

typedef Replica {
	byte term;
	byte vote;
	byte role;
	byte votes; // the set that has voted for this candidate

	byte log[LOG + 1];
	byte last;
	byte durable; // only a leader has entries above this index
	byte commit;

	byte conf;      // applied, and durable
	byte savedConf; // the configuration at the durable commit index

	bool waits;       // it ignores the arbitrator's pre-votes (R58)
	bool ahead;       // only with SKIP_WAIT_IF_AHEAD
	bool unsavedVote; // only with NO_R4_CAMPAIGN

	// The rest lasts for one leadership.
	byte match[W2 + 1]; // the highest index that each member has acknowledged
	byte arbitrator;    // ENGAGED or IDLE
	byte sent;          // the highest index that an arbitrator may have received
	byte entryFlags     // SECOND_LEADER or zero
}

Replica replicas[REPLICAS];

#define LAST_TERM(r) TERM(replicas[r].log[replicas[r].last])
#define ON_DISK(r, index, e) (replicas[r].durable >= (index) && replicas[r].log[index] == (e))

// ---- Arbitrators ----

typedef Record {
	byte term;
	byte vote;
	byte commit;
	byte last;
	byte terms[LOG + 1] // known for commit and for the newest run; zero if discarded (R27)
}

Record records[RECORDS];

#define RECORD(w) records[(w) - W]

// ---- Messages ----

mtype = { Vote, Voted, Append, Feed, Heartbeat, Ack, Refused };

typedef Message {
	mtype kind; // zero: no message
	byte from;
	byte to;
	byte term;
	byte base;     // of a Feed
	byte last;     // the last index that is sent or acknowledged, or that of a candidate
	byte lastTerm; // of a Vote
	byte commit;
	byte log[LOG + 1]
}

Message msg; // the message of the current step
#ifdef DELAY
Message held; // the delayed message
#endif

// ---- History, which the checks compare with the state ----

byte leaderOf[TERMS + 1];
byte acked[LOG + 1];   // the entry that was committed at each index
byte ackedIn[LOG + 1]; // the term in which that happened

// ---- Faults ----

// A disk that forgets goes through these states once.
#define FLUSHING  0
#define CACHING   1 // it reports writes as durable, but will lose them
#define FORGOTTEN 2
byte disk;

// With W_LIES, this host does not respond to the other one.
byte away = NONE;

// With A_STOPS or W_STOPS, the old member runs until the new one exists. With A_STALE, neither runs in between.
bool replaced;
#if defined(A_STALE)
#define RUNS(member) (((member) != A || disk != FORGOTTEN) && ((member) != A2 || replaced))
#elif defined(A_STOPS)
#define RUNS(member) ((member) != (replaced -> A : A2))
#elif defined(W_STOPS)
#define RUNS(member) ((member) != (replaced -> W : W2))
#elif defined(W_LIES) && !defined(LINK_CUT)
#define RUNS(member) ((member) != away)
#else
#define RUNS(member) true
#endif

// ---- Scratch variables ----

// An inline has neither results nor variables of its own, so these serve as both. They are zero between steps.
byte self; // the member that acts
byte peer; // the member that it sends to, or has received from
byte i, j; // for loops that call no other inline
byte entry, holders, winners, changes, limit, feedBase, response, commitTerm, oldestTerm, newestTerm;
bool changed;

#define my replicas[self]
#define myRecord RECORD(self)

inline clearScratch() {
	self = 0; peer = 0; i = 0; j = 0;
	entry = 0; holders = 0; winners = 0; changes = 0; limit = 0; feedBase = 0; response = 0;
	commitTerm = 0; oldestTerm = 0; newestTerm = 0; changed = false
}

// ---- Helpers ----

// Promela substitutes parameters as text, even in the names of fields. Some therefore end in an underscore.

inline clear(m) {
	for (i : 0 .. LOG) { m.log[i] = 0 }
	m.kind = 0; m.from = 0; m.to = 0; m.term = 0; m.base = 0; m.last = 0; m.lastTerm = 0; m.commit = 0
}

inline copyMessage(dst, src) {
	for (i : 0 .. LOG) { dst.log[i] = src.log[i] }
	dst.kind = src.kind; dst.from = src.from; dst.to = src.to; dst.term = src.term;
	dst.base = src.base; dst.last = src.last; dst.lastTerm = src.lastTerm; dst.commit = src.commit
}

// address begins a message from self to peer.
inline address(kind_, term_) {
	msg.kind = kind_;
	msg.from = self;
	msg.to = peer;
	msg.term = term_
}

// respond replaces msg with its response.
inline respond(kind_, term_, last_) {
	response = last_; // it may be a field of msg
	clear(msg);
	address(kind_, term_);
	msg.last = response
}

inline pickReplica() {
	if
	:: self = A
	:: self = B
#ifdef NEW_REPLICA
	:: self = A2
#endif
	fi
}

inline pickOtherReplica() {
	if
	:: peer = (self + 1) % REPLICAS
	:: REPLICAS > 2 -> peer = (self + 2) % REPLICAS
	fi
}

inline pickArbitrator() {
	if
	:: VOTERS(my.conf) & BIT(W) -> peer = W
	:: VOTERS(my.conf) & BIT(W2) -> peer = W2
	fi
}

// ---- Output, which appears only when a counterexample is replayed ----

inline printName(member) {
	if
	:: member == A -> printf("A")
	:: member == B -> printf("B")
	:: member == A2 -> printf("A2")
	:: member == W -> printf("W")
	:: member == W2 -> printf("W2")
	fi
}

inline printMessage() {
	printf("    ");
	printName(msg.from);
	printf(" to ");
	printName(msg.to);
	printf(": %e term=%d last=%d\n", msg.kind, msg.term, msg.last)
}

// SAY prints a line about self.
#define SAY(...) printName(self); printf(__VA_ARGS__)

// CHECK ends the search unless ok holds. search.go reads the name from the line that it prints.
#define CHECK(name, ok) if :: (ok) :: else -> printf("violated: "); printf(name); printf("\n"); assert(false) fi
