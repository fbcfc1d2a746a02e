/*
 * Synchronous replication of one shard (docs/internals/sync-replication.md), for the Spin model checker.
 * scripts/check-model runs it.
 *
 * The property is linearizability: a reply reveals every write that any earlier reply has revealed.
 *
 * Elections are arbitrary: any node may become a master or a replica at any time. That covers every choice of the cluster, of
 * Sentinel and of an operator, short of a forced takeover. A restart that keeps the data is a demotion followed by a promotion.
 * Any message may be lost or late. Three reductions keep the states few, and remove no behaviour that a client can see:
 *
 * - A master collects its promises in one step. Promises that lead to no quorum only hinder other masters.
 * - A record is committed by the step in which its last voter stores it. A master that hears of that later can do less.
 * - A lease lasts as long as possible: until the replica that granted it serves as a master.
 *
 * NODES is 2 or 3. TERMS, RECORDS, WRITES and LOSSES bound a run. Each WITHOUT_... removes one rule, and must yield a violation.
 */

/* Voters 0, 1 and 2 are replaced by 0, 1 and 3, through both lists. A set of voters is a bit mask. */
#define OLD 0
#define JOINT 1
#define NEW 2
#define TWO_OF(set, a, b, c) (((set) >> a & 1) + ((set) >> b & 1) + ((set) >> c & 1) >= 2)
#define IS_QUORUM(list, set) ((list == NEW || TWO_OF(set, 0, 1, 2)) && (list == OLD || TWO_OF(set, 0, 1, 3)))

/* Every record that has been proposed. Within a term, a higher index is newer. */
byte record_term[RECORDS], record_members[RECORDS], record_voters[RECORDS];
byte records = 1;
#define IS_NEWER(a, b) (record_term[a] > record_term[b] || record_term[a] == record_term[b] && a > b)

/* The voters' registers. */
byte promised[4], stored[4];

/* Each node's register and data. A log is a set of writes. A copy of the data is one bit, which moves up after a loss. */
byte term[NODES], newest[NODES], log[NODES], copy[NODES];

/* A master's state. It waits for the copies in `waited`; those in `has_log` have acknowledged its whole log. */
bool is_master[NODES], is_proposing[NODES], leads[NODES], is_open[NODES];
byte waited[NODES], has_log[NODES], leased_by[NODES];

byte terms, writes, losses;
/* The writes that clients have been told of. */
byte revealed;
hidden byte voter, found;

#define ALL_IN(part, whole) (((part) & ~(whole)) == 0)
#define MEMBERS(n) record_members[newest[n]]
#define VOTERS(n) record_voters[newest[n]]
#define COPIES_OF(r) (1 << r | 1 << (r + NODES))
#define IS_COMMITTED(n) ALL_IN(waited[n] & ~copy[n], has_log[n])
#define MAY_CHANGE(n) (leads[n] && !is_proposing[n] && records < RECORDS)
#define MAY_LOSE(n) (losses < LOSSES && copy[n] == 1 << n)

/* The rules. */
#ifdef WITHOUT_HOLD_WRITES
#define AFTER_WRITE(n) reveal(n)
#else
#define AFTER_WRITE(n) skip
#endif
#ifdef WITHOUT_HOLD_READS
#define MAY_REPLY(n) true
#else
#define MAY_REPLY(n) IS_COMMITTED(n)
#endif
#ifdef WITHOUT_STORE_BEFORE_DROP
#define WAITED_WHILE_DROPPING(n, r) (waited[n] & ~COPIES_OF(r))
#else
#define WAITED_WHILE_DROPPING(n, r) waited[n]
#endif
#ifdef WITHOUT_WAIT_BEFORE_ADD
#define MAY_ADD(n, r) true
#else
#define MAY_ADD(n, r) (waited[n] & has_log[n] & copy[r])
#endif
#ifdef WITHOUT_ONLY_MEMBERS
#define MAY_TAKE(n, record) true
#else
#define MAY_TAKE(n, record) (record_members[record] & copy[n])
#endif
#ifdef WITHOUT_SPONSORS_DATA
#define HAS_DATA_OF(n, r) true
#else
#define HAS_DATA_OF(n, r) ALL_IN(log[r], log[n])
#endif
#ifdef WITHOUT_SPONSORS_PROMISE
#define SPONSORS_TERM(r) term[r]
#else
#define SPONSORS_TERM(r) terms
#endif
#ifdef WITHOUT_PROMISES
#define ACCEPTS(v, n) true
#else
#define ACCEPTS(v, n) (promised[v] <= term[n])
#endif
#ifdef WITHOUT_FENCE
#define FOLLOWS(r, n) true
#else
#define FOLLOWS(r, n) (!is_master[r] && term[r] <= term[n])
#endif
#ifdef WITHOUT_NEW_COPY
#define COPY_AFTER_LOSS(n) copy[n]
#else
#define COPY_AFTER_LOSS(n) (copy[n] << NODES)
#endif
#ifdef WITHOUT_JOINT_VOTERS
#define NEXT_VOTERS(n) NEW
#else
#define NEXT_VOTERS(n) (VOTERS(n) + 1)
#endif
#ifdef WITHOUT_COMMIT_LOG_FIRST
#define INHERITED_ACKS(n) MEMBERS(n)
#else
#define INHERITED_ACKS(n) 0
#endif
#ifdef WITHOUT_LEASE
#define SERVES(n) is_open[n]
#else
#define SERVES(n) (is_open[n] && ALL_IN(waited[n] & ~copy[n], leased_by[n]))
#endif
#ifdef WITHOUT_WAIT_OUT_LEASE
#define WAIT_OUT_LEASES(n) skip
#else
#define WAIT_OUT_LEASES(n) for (voter : 0 .. NODES - 1) { leased_by[voter] = leased_by[voter] & ~COPIES_OF(n) }
#endif
#ifdef WITHOUT_CLOSE_UNKNOWN
#define REVEALED_AT_DEMOTION(n) (leads[n] -> revealed | log[n] : revealed)
#else
#define REVEALED_AT_DEMOTION(n) revealed
#endif

inline step_down(n) {
  is_master[n] = false; is_proposing[n] = false; leads[n] = false; is_open[n] = false;
  waited[n] = 0; has_log[n] = 0; leased_by[n] = 0
}

inline reveal(n) {
  assert(ALL_IN(revealed, log[n]));
  revealed = log[n]
}

inline propose(n, members, voters) {
  record_term[records] = term[n]; record_members[records] = members; record_voters[records] = voters;
  newest[n] = records; records++; is_proposing[n] = true
}

/*
 * Node n takes the record if this set of voters is a quorum of the newest record among them, and node r is a member.
 * That is n itself or its sponsor, which promises the term and whose leases n waits out.
 */
inline take_record(n, r, set) {
  found = newest[n];
  for (voter : 0 .. 3) {
    if :: set >> voter & 1 && IS_NEWER(stored[voter], found) -> found = stored[voter] :: else fi
  }
  if
  :: IS_QUORUM(record_voters[found], set) && MAY_TAKE(r, found) && (r == n || !(record_members[found] & copy[n])) ->
    terms++; term[r] = SPONSORS_TERM(r); term[n] = terms; newest[n] = found;
    if :: r != n -> WAIT_OUT_LEASES(r) :: else fi;
    for (voter : 0 .. 3) {
      if :: set >> voter & 1 -> promised[voter] = terms :: else fi
    }
    is_master[n] = true; waited[n] = MEMBERS(n); has_log[n] = INHERITED_ACKS(n);
    found = MEMBERS(n) | (r == n -> 0 : copy[n]);
    propose(n, found, VOTERS(n))
  :: else
  fi
}

/* Voter v stores the proposal of master n. A voter that has promised a later term does so too, but does not count. */
inline store(n, v) {
  if :: IS_NEWER(newest[n], stored[v]) -> stored[v] = newest[n] :: else fi;
  if :: ACCEPTS(v, n) -> promised[v] = term[n] :: else fi;
  found = 0;
  for (voter : 0 .. 3) {
    if :: promised[voter] == term[n] && !IS_NEWER(newest[n], stored[voter]) -> found = found | 1 << voter :: else fi
  }
  if
  :: IS_QUORUM(VOTERS(n), found) -> is_proposing[n] = false; leads[n] = true; waited[n] = MEMBERS(n)
  :: else
  fi
}

#define TAKE(n, r, set) \
  :: d_step { !is_master[n] && !is_master[r] && HAS_DATA_OF(n, r) && terms < TERMS && records < RECORDS -> take_record(n, r, set); skip }
#define TAKES(n, r) TAKE(n, r, 3) TAKE(n, r, 5) TAKE(n, r, 6) TAKE(n, r, 9) TAKE(n, r, 10) TAKE(n, r, 13) TAKE(n, r, 14)
#define STORE(n, v) :: d_step { is_proposing[n] && (v < 3 || VOTERS(n) != OLD) && (stored[v] != newest[n] || promised[v] != term[n]) -> store(n, v); skip }

#define NODE(n) \
  TAKES(n, n) \
  STORE(n, 0) STORE(n, 1) STORE(n, 2) STORE(n, 3) \
  /* A demotion, which closes the connections that have held replies. */ \
  :: d_step { is_master[n] -> revealed = REVEALED_AT_DEMOTION(n); step_down(n) } \
  /* A restart without the data, or the beginning of a full sync. */ \
  :: d_step { MAY_LOSE(n) -> losses++; copy[n] = COPY_AFTER_LOSS(n); log[n] = 0; step_down(n) } \
  :: d_step { MAY_CHANGE(n) && VOTERS(n) != NEW -> propose(n, MEMBERS(n), NEXT_VOTERS(n)) } \
  :: d_step { leads[n] && !is_open[n] -> WAIT_OUT_LEASES(n); is_open[n] = true } \
  :: d_step { SERVES(n) && writes < WRITES -> log[n] = log[n] | 1 << writes; writes++; has_log[n] = 0; AFTER_WRITE(n); skip } \
  /* A read, or the held reply of a write. */ \
  :: d_step { SERVES(n) && MAY_REPLY(n) && revealed != log[n] -> reveal(n) }

#define REPLICA_OF(n, r) \
  TAKES(n, r) \
  /* After a loss, node n copies the data of r. */ \
  :: d_step { !is_master[n] && !is_master[r] && copy[n] != 1 << n && log[n] == 0 && log[r] != 0 -> log[n] = log[r] } \
  /* Replica r catches up, acknowledges and grants a lease. From then on the master waits for it. */ \
  :: d_step { leads[n] && FOLLOWS(r, n) && ALL_IN(log[r], log[n]) && !(has_log[n] & leased_by[n] & waited[n] & copy[r]) -> \
       log[r] = log[n]; has_log[n] = has_log[n] | copy[r]; leased_by[n] = leased_by[n] | copy[r]; waited[n] = waited[n] | copy[r] } \
  /* It grants a lease while it is behind. */ \
  :: d_step { leads[n] && FOLLOWS(r, n) && waited[n] & ~leased_by[n] & copy[r] -> leased_by[n] = leased_by[n] | copy[r] } \
  :: d_step { MAY_CHANGE(n) && !(MEMBERS(n) & copy[r]) && MAY_ADD(n, r) -> \
       waited[n] = waited[n] | copy[r]; propose(n, MEMBERS(n) | copy[r], VOTERS(n)) } \
  :: d_step { MAY_CHANGE(n) && MEMBERS(n) & COPIES_OF(r) -> \
       waited[n] = WAITED_WHILE_DROPPING(n, r); propose(n, MEMBERS(n) & ~COPIES_OF(r), VOTERS(n)) }

active proctype shard() {
  /* Node 0 is the master, and all replicas are in sync. */
  d_step {
    copy[0] = 1; copy[1] = 2; copy[NODES - 1] = 1 << (NODES - 1);
    record_members[0] = (1 << NODES) - 1; waited[0] = record_members[0]; leased_by[0] = waited[0] & ~1;
    is_master[0] = true; leads[0] = true; is_open[0] = true
  }
end:
  do
  NODE(0) NODE(1) REPLICA_OF(0, 1) REPLICA_OF(1, 0)
#if NODES == 3
  NODE(2) REPLICA_OF(0, 2) REPLICA_OF(1, 2) REPLICA_OF(2, 0) REPLICA_OF(2, 1)
#endif
#ifdef WITHOUT_DURABLE_VOTES
  /* Voter 1 forgets its register and keeps its identity. */
  :: d_step { true -> promised[1] = 0; stored[1] = 0 }
#endif
  od
}
