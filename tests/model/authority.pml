/*
 * A master's authority (docs/internals/authority-model.md), for the Spin model checker. scripts/check-model runs it.
 *
 * One shard has the rivals M, its first master, and R, its replica. The masters of two other shards are the voters.
 * The property: a node that lacks a write that its rival has accepted neither displaces that rival nor accepts a write.
 *
 * Any message may be lost or late, and any timeout may expire at any time. These reductions keep the states few:
 *
 * - A grant is recorded at once, and its requester acts on a quorum at any later time, or never. The confirmation
 *   of a returning master takes effect at once: a master that hears it later can do less.
 * - Votes for abandoned requests or for other shards are omitted. They only make a voter refuse more.
 * - A node picks any epoch above those that it has used. That covers every currentEpoch that gossip could bring.
 * - A node takes, saves and announces a claim in one step, because it is silent until the claim is saved.
 * - An open vote closes as early as possible, and evidence against a master lasts as long as possible.
 *   A vote in a graceful election expires at once.
 * - A master that may serve accepts a write after every step.
 * - A crash and the restart are one step. A node that is down is one that takes no step.
 *
 * EPOCHS (2 to 4) and FAULTS bound a run. Each of these options must yield a violation:
 *
 * - WITHOUT_... removes a rule of the protocol.
 * - ALLOW_... removes an assumption, which the server does not enforce.
 * - REACH=... replaces the property by the assertion that no write is accepted by that path.
 */

#define M 0
#define R 1
#define RIVAL(n) (1 - n)

/* A set of voters is a bit mask. Bits 0 and 1 are the other masters. */
#define BOTH 3
#define VOTE_OF_M 4
#define IS_MAJORITY(set) ((set & (set - 1)) != 0)

/* A rival's phase. A master in PAUSED or a later phase has an open dispute. */
#define IDLE 0
#define GRACEFUL_ELECTION 1
#define AUTOMATIC_ELECTION 2
#define PAUSED 3
#define PENDING 4
#define ELECTING 5
#define CONFIRMING 6

/* Why a master needs confirmation. */
#define RESTARTED 1
#define REJOINING 2

/* The paths to serving. Each value is 2 * path + rival. */
#define BY_CONFIRMATION(cause) (cause)
#define BY_ARBITRATION 3
#define BY_WITHDRAWAL 4
#define BY_FIRST_CLAIM 5
#define BY_ELECTION(cause) (5 + cause)
#define MASTER_RESTARTED 2
#define WINNER_RESTARTED 3
#define MASTER_REJOINED 4
#define WINNER_REJOINED 5
#define MASTER_REELECTED 6
#define WINNER_REELECTED 7
#define MASTER_AFTER_GAVE_UP 8
#define WINNER_AFTER_CONCESSION 9
#define WINNER_CONFIRMED 11
#define WINNER_AFTER_EXIT 13
#define WINNER_AFTER_TIMEOUT 15

/* The rivals. `ballot` is the last epoch used. `claims` is the set of announced epochs, which stay in flight. */
bool is_master[2], saved_is_master[2], saved_dispute[2], lacks_write[2];
byte epoch[2], ballot[2], claims[2], phase[2], granted_by[2], doubt[2];

/* The graceful failover: M's vote and epoch, and the claim that M has followed. */
bool has_paused, has_final_offset, has_given_up;
byte own_vote, paused_epoch, conceded;

/* R's candidacy: the epoch of M in its request, and the voters that still have evidence of M's exit or failure. */
bool has_complete_stream;
byte replaced_epoch, witnesses;

/* The voters. `last_vote` is in nodes.conf. `reelected` is the set of rivals to which that vote may be repeated. */
byte last_vote[2], owner[2], owner_epoch[2], saved_owner[2], saved_owner_epoch[2], open_vote[2], reelected[2];
bool has_unsaved_result[2];

byte faults;

#define HAS_DISPUTE(n) (phase[n] >= PAUSED)
#define IS_CANDIDATE (phase[R] == GRACEFUL_ELECTION || phase[R] == AUTOMATIC_ELECTION)
#define MAY_SERVE(n) (is_master[n] && !doubt[n] && !HAS_DISPUTE(n))
#define MAY_ARBITRATE(n) (phase[n] >= PENDING && doubt[n] != RESTARTED)
#define IS_NEW_EPOCH(n, e) (e <= EPOCHS && e > ballot[n] && e > epoch[n] && (n == R || e > own_vote))
#define HAS(set, member) (set >> member & 1)

/* The rules. */
#ifdef WITHOUT_SAVED_VOTE
#define SAVED_VOTE(v) 0
#else
#define SAVED_VOTE(v) last_vote[v]
#endif
#ifdef WITHOUT_REFUSE_LATE_CLAIM
#define IS_LATE(v, n) false
#else
#define IS_LATE(v, n) (last_vote[v] > epoch[n])
#endif
#ifdef WITHOUT_REFUSE_STALE_VOTE
#define IS_STALE(v, n) false
#else
#define IS_STALE(v, n) (owner_epoch[v] > epoch[n])
#endif
#ifdef WITHOUT_SAVED_CLAIM
#define SAVE_CLAIM(v) skip
#else
#define SAVE_CLAIM(v) save_voter(v)
#endif
#ifdef WITHOUT_SAVED_DISPUTE
#define SAVED_DISPUTE(n) false
#else
#define SAVED_DISPUTE(n) saved_dispute[n]
#endif
#ifdef WITHOUT_SAVED_CONCESSION
#define IS_CONCESSION_SENT (!is_master[M])
#else
#define IS_CONCESSION_SENT (!saved_is_master[M])
#endif
#ifdef WITHOUT_WINNERS_QUORUM
#define HAS_QUORUM(n) (granted_by[n] != 0)
#else
#define HAS_QUORUM(n) (n == M && granted_by[n] != 0 || granted_by[n] == BOTH)
#endif
#ifdef WITHOUT_OPEN_VOTE
#define MAY_BE_REPLACED(v, n) false
#else
#define MAY_BE_REPLACED(v, n) (n == M && open_vote[v])
#endif
#ifdef WITHOUT_IRREVOCABLE_VOTE
#define PROTECTS_WINNER(v) false
#else
#define PROTECTS_WINNER(v) (open_vote[v] != 0)
#endif
#ifdef WITHOUT_EPOCHS_AHEAD
#define IS_AHEAD(e) true
#else
#define IS_AHEAD(e) (e > epoch[M])
#endif
#if defined(WITHOUT_KEEP_EPOCH_RESTARTED)
#define MAY_RAISE_EPOCH(n) (is_master[n] && doubt[n] != REJOINING && !HAS_DISPUTE(n))
#elif defined(WITHOUT_KEEP_EPOCH_REJOINING)
#define MAY_RAISE_EPOCH(n) (is_master[n] && doubt[n] != RESTARTED && !HAS_DISPUTE(n))
#elif defined(WITHOUT_KEEP_EPOCH_PAUSED)
#define MAY_RAISE_EPOCH(n) (is_master[n] && !doubt[n] && phase[n] <= PAUSED)
#else
#define MAY_RAISE_EPOCH(n) MAY_SERVE(n)
#endif

/* The assumptions. */

/* A master does not crash between sending its final offset and saving `failoverTo`. */
#ifdef ALLOW_UNSAVED_DISPUTE
#define MAY_CRASH(n) true
#else
#define MAY_CRASH(n) \
  (n == R || !has_paused || saved_dispute[M] || phase[M] == IDLE && is_master[M] == saved_is_master[M])
#endif
/* A voter does not crash between its vote in an automatic election and saving the result. */
#ifdef ALLOW_FORGOTTEN_OPEN_VOTE
#define MAY_CRASH_VOTER(v) true
#else
#define MAY_CRASH_VOTER(v) (!has_unsaved_result[v])
#endif
/* A voter hears the result of an automatic election within two node timeouts. */
#ifdef ALLOW_EXPIRED_OPEN_VOTE
#define MAY_EXPIRE true
#else
#define MAY_EXPIRE false
#endif
/* A rejoining master is confirmed, or hears of its successor, before its wait expires. */
#ifdef ALLOW_EXPIRED_REJOIN
#define MAY_STOP_WAITING(n) (doubt[n] == REJOINING)
#else
#define MAY_STOP_WAITING(n) false
#endif

#ifdef REACH
byte path[2], outage;
#define TRACE(statement) statement
#define CHECK(condition) skip
#else
#define TRACE(statement) skip
#define CHECK(condition) assert(condition)
#endif

inline save(n) {
  saved_is_master[n] = is_master[n];
  saved_dispute[n] = HAS_DISPUTE(n)
}

inline save_voter(v) {
  saved_owner[v] = owner[v];
  saved_owner_epoch[v] = owner_epoch[v];
  has_unsaved_result[v] = has_unsaved_result[v] && open_vote[v]
}

inline enter(n, next) {
  phase[n] = next;
  granted_by[n] = 0
}

inline claim(n, e) {
  printf("rival %d claims epoch %d\n", n, e);
  epoch[n] = e;
  ballot[n] = e;
  claims[n] = claims[n] | 1 << e;
  save(n)
}

inline serve(n) {
  if
  :: MAY_SERVE(n) ->
    printf("rival %d accepts a write\n", n);
    CHECK(!lacks_write[n]);
    TRACE(assert(2 * path[n] + n != REACH));
    lacks_write[RIVAL(n)] = true
  :: else
  fi
}

/* Elections. */

inline pause() {
  printf("M sends its final offset\n");
  enter(M, PAUSED);
  has_paused = true;
  paused_epoch = epoch[M];
  has_final_offset = true;
  lacks_write[R] = false
}

inline request_votes(kind, e, master_epoch) {
  printf("R requests votes in phase %d for epoch %d\n", kind, e);
  enter(R, kind);
  ballot[R] = e;
  replaced_epoch = master_epoch;
  save(R)
}

inline vote_for_replica(v) {
  printf("voter %d votes for R\n", v);
  last_vote[v] = ballot[R];
  reelected[v] = 0;
  open_vote[v] = (phase[R] == AUTOMATIC_ELECTION -> ballot[R] : 0);
  has_unsaved_result[v] = (phase[R] == AUTOMATIC_ELECTION);
  save_voter(v);
  granted_by[R] = granted_by[R] | 1 << v
}

inline vote_for_own_replica() {
  printf("M votes for R\n");
  own_vote = ballot[R];
  save(M);
  granted_by[R] = granted_by[R] | VOTE_OF_M
}

inline close_vote(v) {
  open_vote[v] = 0;
  has_unsaved_result[v] = false
}

inline abort_election() {
  enter(R, IDLE);
  replaced_epoch = 0;
  close_vote(0);
  close_vote(1)
}

inline clear_candidacy() {
  has_final_offset = false;
  has_complete_stream = false;
  paused_epoch = 0;
  replaced_epoch = 0;
  witnesses = 0
}

inline win() {
  TRACE(path[R] = (phase[R] == GRACEFUL_ELECTION -> BY_FIRST_CLAIM : BY_ELECTION(outage)));
  is_master[R] = true;
  if
  :: phase[R] == GRACEFUL_ELECTION -> enter(R, CONFIRMING)
  :: else -> enter(R, IDLE)
  fi;
  clear_candidacy();
  claim(R, ballot[R])
}

/* Claims, which arrive in a heartbeat or an UPDATE. */

inline hear_claim(v, n, e) {
  printf("voter %d hears the claim of rival %d in epoch %d\n", v, n, e);
  owner[v] = n;
  owner_epoch[v] = e;
  open_vote[v] = (e > open_vote[v] || n == R && e == open_vote[v] -> 0 : open_vote[v])
}

inline demote(n, e) {
  printf("rival %d is displaced by epoch %d\n", n, e);
  CHECK(!lacks_write[RIVAL(n)]);
  is_master[n] = false;
  enter(n, IDLE);
  doubt[n] = 0;
  if
  :: n == M -> conceded = e
  :: else -> ballot[n] = (e > ballot[n] -> e : ballot[n])
  fi
}

/* Confirmation after a restart or a partition. One voter and the master are a majority. Neither saves anything. */

inline confirm_return(v, n) {
  printf("voter %d confirms the return of rival %d\n", v, n);
  TRACE(path[n] = BY_CONFIRMATION(doubt[n]));
  doubt[n] = 0;
  witnesses = (n == M -> witnesses & ~(1 << v) : witnesses)
}

/* Arbitration. */

inline vote_for_master(v, n) {
  printf("voter %d votes for rival %d to keep its slots in epoch %d\n", v, n, ballot[n]);
  last_vote[v] = ballot[n];
  reelected[v] = 1 << n;
  save_voter(v);
  granted_by[n] = granted_by[n] | 1 << v
}

inline confirm_claim(v, n) {
  printf("voter %d confirms the claim of rival %d\n", v, n);
  SAVE_CLAIM(v);
  granted_by[n] = granted_by[n] | 1 << v
}

/* Faults. */

inline crash(n) {
  printf("rival %d restarts\n", n);
  faults++;
  if
  :: n == M -> conceded = (saved_is_master[M] -> 0 : conceded)
  :: n == R && IS_CANDIDATE -> abort_election(); clear_candidacy()
  :: n == R && !IS_CANDIDATE -> clear_candidacy()
  fi;
  is_master[n] = saved_is_master[n];
  ballot[n] = (is_master[n] -> epoch[n] : ballot[n]);
  if
  :: SAVED_DISPUTE(n) && n == M -> enter(n, PENDING)
  :: SAVED_DISPUTE(n) && n == R -> enter(n, CONFIRMING)
  :: else -> enter(n, IDLE)
  fi;
  doubt[n] = (is_master[n] -> RESTARTED : 0)
}

inline partition(n) {
  printf("rival %d loses its majority\n", n);
  faults++;
  doubt[n] = REJOINING
}

/* R has all writes of M at its outage. A clean EOF proves that after an exit; after a partition it is an assumption. */
inline permit_election() {
  TRACE(outage = doubt[M]);
  lacks_write[R] = false;
  has_complete_stream = true;
  witnesses = BOTH
}

inline crash_voter(v) {
  printf("voter %d restarts\n", v);
  faults++;
  last_vote[v] = SAVED_VOTE(v);
  owner[v] = saved_owner[v];
  owner_epoch[v] = saved_owner_epoch[v];
  reelected[v] = 0;
  close_vote(v)
}

/* Merges states that differ only in values that no later step reads, such as the files after the last fault. */
inline normalize() {
  has_given_up = has_given_up && phase[M] == PAUSED;
  if
  :: faults == FAULTS -> save(M); save(R); save_voter(0); save_voter(1)
  :: else
  fi;
  if
  :: !saved_is_master[M] -> ballot[M] = 0; own_vote = 0
  :: else -> own_vote = (own_vote > epoch[M] -> own_vote : 0)
  fi
}

#define STEP(guard, action) :: d_step { (guard) -> action }
#define MAY_PARTITION(n) (faults < FAULTS && is_master[n] && !doubt[n])
#define MAY_BE_IN_SYNC (is_master[M] && !is_master[R] && phase[R] != AUTOMATIC_ELECTION)

#define RIVAL_STEPS(n) \
  STEP(saved_is_master[n] != is_master[n] || saved_dispute[n] != HAS_DISPUTE(n), save(n)) \
  STEP(MAY_STOP_WAITING(n), doubt[n] = 0) \
  STEP(phase[n] == ELECTING && HAS_QUORUM(n), \
       TRACE(path[n] = BY_ARBITRATION); enter(n, CONFIRMING); claim(n, ballot[n])) \
  STEP(phase[n] == CONFIRMING && HAS_QUORUM(n), enter(n, IDLE)) \
  STEP(faults < FAULTS && MAY_CRASH(n), crash(n)) \
  STEP(MAY_PARTITION(n), partition(n))

#define ANSWER_STEPS(v, n) \
  STEP(doubt[n] && owner_epoch[v] <= epoch[n] && !MAY_BE_REPLACED(v, n), confirm_return(v, n)) \
  STEP(phase[n] == ELECTING && !HAS(granted_by[n], v) && !IS_STALE(v, n) && \
       (last_vote[v] < ballot[n] && !PROTECTS_WINNER(v) || last_vote[v] == ballot[n] && HAS(reelected[v], n)), \
       vote_for_master(v, n)) \
  STEP(phase[n] == CONFIRMING && MAY_ARBITRATE(n) && owner[v] == n && owner_epoch[v] == epoch[n] && !IS_LATE(v, n), \
       confirm_claim(v, n))

#define VOTER_STEPS(v) \
  ANSWER_STEPS(v, M) \
  ANSWER_STEPS(v, R) \
  STEP(IS_CANDIDATE && last_vote[v] < ballot[R] && owner_epoch[v] <= replaced_epoch && \
       (phase[R] == GRACEFUL_ELECTION || HAS(witnesses, v)), vote_for_replica(v)) \
  STEP(open_vote[v] && MAY_EXPIRE, close_vote(v)) \
  STEP(has_unsaved_result[v] && !open_vote[v], save_voter(v)) \
  STEP(faults < FAULTS && MAY_CRASH_VOTER(v), crash_voter(v))

#define CLAIM_STEPS(n, e) \
  STEP(IS_NEW_EPOCH(n, e) && MAY_ARBITRATE(n), enter(n, ELECTING); ballot[n] = e) \
  STEP(IS_NEW_EPOCH(n, e) && MAY_RAISE_EPOCH(n), printf("epoch collision\n"); claim(n, e)) \
  STEP(HAS(claims[n], e) && e > owner_epoch[0], hear_claim(0, n, e)) \
  STEP(HAS(claims[n], e) && e > owner_epoch[1], hear_claim(1, n, e)) \
  STEP(HAS(claims[RIVAL(n)], e) && is_master[n] && e > epoch[n], demote(n, e))

#define EPOCH_STEPS(e) \
  CLAIM_STEPS(M, e) \
  CLAIM_STEPS(R, e) \
  STEP(IS_NEW_EPOCH(R, e) && phase[R] == IDLE && has_final_offset && e > paused_epoch, \
       request_votes(GRACEFUL_ELECTION, e, paused_epoch)) \
  STEP(IS_NEW_EPOCH(R, e) && phase[R] == IDLE && has_complete_stream && IS_AHEAD(e), \
       request_votes(AUTOMATIC_ELECTION, e, epoch[M])) \
  STEP(HAS(claims[R], e) && !is_master[M] && e > conceded, conceded = e)

active proctype cluster() {
  d_step { is_master[M] = true; save(M); serve(M) };
end:
  do
  :: atomic {
    if
    STEP(!has_paused && is_master[M] && phase[M] == IDLE && !is_master[R] && phase[R] == IDLE, pause())
    STEP(phase[R] == GRACEFUL_ELECTION && is_master[M] && phase[M] <= PAUSED && IS_NEW_EPOCH(M, ballot[R]) &&
         epoch[M] <= replaced_epoch, vote_for_own_replica())
    STEP(IS_CANDIDATE && IS_MAJORITY(granted_by[R]), win())
    STEP(IS_CANDIDATE, abort_election())
    STEP(has_final_offset && phase[R] == IDLE, has_final_offset = false; paused_epoch = 0; has_given_up = true)
    STEP(phase[M] == PAUSED && has_given_up, TRACE(path[M] = BY_WITHDRAWAL); enter(M, IDLE))
    STEP(phase[M] == PAUSED, enter(M, PENDING))
    STEP(HAS_DISPUTE(R) && IS_CONCESSION_SENT && conceded == epoch[R],
         printf("R hears the concession\n"); TRACE(path[R] = BY_WITHDRAWAL); enter(R, IDLE))
    STEP(faults < FAULTS && MAY_CRASH(M) && MAY_BE_IN_SYNC, crash(M); permit_election())
    STEP(MAY_PARTITION(M) && MAY_BE_IN_SYNC, partition(M); permit_election())
    RIVAL_STEPS(M)
    RIVAL_STEPS(R)
    VOTER_STEPS(0)
    VOTER_STEPS(1)
    EPOCH_STEPS(1)
    EPOCH_STEPS(2)
#if EPOCHS > 2
    EPOCH_STEPS(3)
#endif
#if EPOCHS > 3
    EPOCH_STEPS(4)
#endif
    fi;
    d_step { serve(M); serve(R); normalize() };
    skip
  }
  od
}
