// The bounds and options of the model. configurations.go combines them. An option that is not defined is off.

// ---- Bounds ----

#ifndef TERMS
#define TERMS 3 // the highest term
#endif

#ifndef LOG
#define LOG 3 // the highest index
#endif

#ifndef FEED_MAX
#define FEED_MAX LOG // the most entries in one feed (R11b)
#endif

#if TERMS > 7 || LOG > 4
#error "TERM and MAY_CUT must be extended for these bounds"
#endif

// ---- Faults and changes of members ----
//
// DELAY           One message at a time may be held back. It then arrives at any time, and any number of times.
// NEW_ARBITRATOR  W is replaced by W2, which has an empty record (R41, R55, R57). W may still respond.
// W_STOPS         With NEW_ARBITRATOR: W has lost its directory before W2 is enrolled.
// NEW_REPLICA     A is replaced by A2, which has an empty log (R23). A may still respond.
// A_STOPS         With NEW_REPLICA: A is damaged while B leads, and only then is A2 created.
// A_STALE         With NEW_REPLICA: A turns out to be stale at any moment, and never runs again. A2 is created, and the
//                 files of A are given up, once B is confirmed as the leader (R62).
// A_LEADS         A is the first leader instead of B.
// A_FORGETS       The site loses power once, and the disk of A returns to an earlier state (R58).
//                 The power fails only while every acknowledged write will survive on some host.
// CUT_ANY_TIME    With A_FORGETS: the power may also fail while a write is only in the cache of that disk.
// CUT_IN_SYNC     The power fails only while the arbitrator is idle.
// W_FORGETS       The site loses power once, the arbitrator's disk returns to an earlier state, and no host notices (R30).
// W_LIES          The arbitrator grants every vote, acknowledges every feed, and names any term at any time. Again and
//                 again, one host pauses or is down for a while. That begins only while the pair is in sync (R60).
//                 With a change of members, no host is away.
// AWAY_ANY_TIME   With W_LIES: it may also begin while the pair is not in sync.
// LINK_CUT        With W_LIES: the absent host keeps running, and reaches the arbitrator.

// ---- Rules that are removed or changed ----
//
// NO_R8 and similar     The model omits that rule, or one part of it. The #ifdef shows which.
// SKIP_WAIT_IF_AHEAD    A leader records that the other replica lags, and then does not wait after a boot.
// SKIP_WAIT_AFTER_STOP  B is shut down in order before the power fails, and then does not wait after its boot.
// WAIT_FOR_ENTRY        The wait of R58 ends with an entry of the leader's term. In the product, a heartbeat ends it too.
//                       This option excludes that known limit, so that the search can go on to find other losses.

// ---- Checks ----
//
// DATA_CHECKS_ONLY  Skips I1, I6 and I7, so that a counterexample shows harm to the data itself.
//                   Those three cannot hold on a disk that forgets.

#if defined(NEW_ARBITRATOR) || defined(NEW_REPLICA)
#define CHANGES
#endif

#if defined(A_FORGETS) || defined(W_FORGETS)
#define FORGETS
#endif

#ifdef A_LEADS
#define FIRST_LEADER A
#else
#define FIRST_LEADER B
#endif
