//! Readers that fill the cache race with writers that update the origin and then invalidate the key.

use russet_core::base::Rng;

use super::token_of;
use crate::runner::{TestNode, render};

const RACES: usize = 100_000;
/// Races that advance together, each on its own key.
const BATCH: usize = 250;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Leases,
    GetAndSet,
}

/// The next step of a reader or a writer.
enum Actor {
    ReadCache,
    ReadOrigin { token: String },
    Fill { token: String, row: Option<u64> },
    UpdateOrigin,
    Invalidate,
}

struct Race {
    key: usize,
    /// The version of the row at the origin; None while the row is deleted.
    row: Option<u64>,
    actors: Vec<Actor>,
}

impl Race {
    fn new(key: usize, rng: &mut Rng) -> Race {
        let mut actors = vec![Actor::ReadCache, Actor::ReadCache, Actor::UpdateOrigin];
        actors.extend(match rng.below(3) {
            0 => Some(Actor::ReadCache),
            1 => Some(Actor::UpdateOrigin),
            _ => None,
        });
        Race { key, row: (rng.below(4) > 0).then_some(0), actors }
    }

    /// Advances a random actor. Returns its request to the cache, if any.
    fn step(&mut self, protocol: Protocol, rng: &mut Rng) -> Option<String> {
        let (key, has_leases) = (self.key, protocol == Protocol::Leases);
        let index = rng.below(self.actors.len() as u64) as usize;
        match self.actors.swap_remove(index) {
            Actor::ReadCache if has_leases => Some(format!("CACHE.GET {key} LEASE {}", 1 + rng.below(10))),
            Actor::ReadCache => Some(format!("GET {key}")),
            Actor::ReadOrigin { token } => {
                self.actors.push(Actor::Fill { token, row: self.row });
                None
            }
            Actor::Fill { token, row: Some(row) } if has_leases => {
                Some(format!("CACHE.SET {key} {row} TOKEN {token} PX {} STALE 50", 1 + rng.below(50)))
            }
            Actor::Fill { token, row: None } if has_leases => Some(format!("CACHE.ABSENT {key} TOKEN {token}")),
            Actor::Fill { row, .. } => row.map(|row| format!("SET {key} {row} PX {}", 1 + rng.below(50))),
            Actor::UpdateOrigin => {
                self.row = (rng.below(4) > 0).then(|| rng.next_u64() >> 1);
                self.actors.push(Actor::Invalidate);
                None
            }
            Actor::Invalidate if has_leases && rng.below(2) == 0 => Some(format!("CACHE.INVALIDATE {key}")),
            Actor::Invalidate => Some(format!("{} {key}", ["DEL", "UNLINK", "GETDEL"][rng.below(3) as usize])),
        }
    }

    fn handle_reply(&mut self, request: &str, reply: &str) {
        assert!(!reply.starts_with("(error)"), "{request}: {reply}");
        let token = match request.split(' ').next() {
            Some("CACHE.GET") => token_of(reply),
            Some("GET") if reply == "(nil)" => Some(""),
            _ => None,
        };
        self.actors.extend(token.map(|token| Actor::ReadOrigin { token: token.to_owned() }));
    }
}

fn pipeline(node: &mut TestNode, requests: impl Iterator<Item = String>) -> Vec<String> {
    let requests: Vec<String> = requests.map(|request| request + "\r\n").collect();
    node.send("a", requests.concat().as_bytes());
    let mut replies = Vec::new();
    while replies.len() < requests.len() {
        node.turn();
        let bytes = node.read_raw("a");
        let mut rest = bytes.as_slice();
        while let Some((reply, used)) = render(rest) {
            replies.push(reply);
            rest = &rest[used..];
        }
    }
    replies
}

/// Returns how many races end with a current value or absent marker in the cache, and how many with an outdated one.
fn run(protocol: Protocol) -> (usize, usize) {
    let (mut node, mut rng) = (TestNode::new(&[]), Rng::new(31));
    let (mut current, mut outdated) = (0, 0);
    for _ in 0..RACES / BATCH {
        let mut races: Vec<Race> = (0..BATCH).map(|key| Race::new(key, &mut rng)).collect();
        while races.iter().any(|race| !race.actors.is_empty()) {
            let running = races.iter_mut().filter(|race| !race.actors.is_empty());
            let steps: Vec<_> = running.filter_map(|race| Some((race.step(protocol, &mut rng)?, race))).collect();
            let replies = pipeline(&mut node, steps.iter().map(|(request, _)| request.clone()));
            steps.into_iter().zip(replies).for_each(|((request, race), reply)| race.handle_reply(&request, &reply));
            node.advance_ms(1);
        }
        node.node.server.keyspace.leases.check_invariants();
        let replies = pipeline(&mut node, races.iter().map(|race| format!("CACHE.GET {} LEASE 0", race.key)));
        for (race, reply) in races.iter().zip(replies) {
            if reply == race.row.map_or("[absent (nil) (nil)]".to_owned(), |row| format!("[hit {row} (nil)]")) {
                current += 1;
            } else if reply.starts_with("[hit") || reply.starts_with("[absent") {
                outdated += 1;
            }
        }
        node.ask("FLUSHALL");
    }
    (current, outdated)
}

#[test]
fn leases_leave_no_outdated_value_where_get_and_set_do() {
    let (with_leases, without) = (run(Protocol::Leases), run(Protocol::GetAndSet));
    println!("(current, outdated) of {RACES} races: {with_leases:?} with leases, {without:?} with GET and SET");
    assert_eq!(with_leases.1, 0);
    assert!(with_leases.0 > RACES / 10, "fills must succeed too: {with_leases:?}");
    assert!(without.1 > RACES / 100, "{without:?}");
}
