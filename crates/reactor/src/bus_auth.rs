//! Authentication of cluster bus links by a shared secret: a sans-I/O layer between a link's socket and the bus protocol. The
//! cluster state machine and the ping responder thread both see only the plaintext above it. `net/bus_auth.rs` attaches it to sockets.
//!
//! ```text
//! initiator                                                   responder
//!   HELLO   nonce I | tag("hello", I) for each of two secrets  ->
//!                        <-  ACCEPT  "RSau" | nonce R | tag("accept", I, R)
//!   PROOF   "RSau" | tag("proof", I, R)                        ->
//!   records, in both directions:  u16 length | ChaCha20-Poly1305 ciphertext
//! ```
//!
//! A tag is an HMAC-SHA256 under the secret, and so is the key of each direction. Fresh nonces rule out replay, and the labels rule
//! out reflection. Records are sealed and numbered, so a peer that relays a handshake between two nodes can neither read nor inject.
//!
//! HELLO is a valid MODULE packet from an unknown node, which servers without this layer ignore. Unless authentication is required,
//! the initiator follows it with plaintext and keeps a copy. If the first reply is ACCEPT, the responder has skipped that plaintext
//! and the copy is sent again in records. Only local configuration decides whether plaintext is acceptable.

use std::collections::VecDeque;
use std::fmt;

use aws_lc_rs::{aead, hmac};

use crate::cluster::wire::{self, HEADER_BYTES, Kind};
use crate::config::Config;

const NONCE_BYTES: usize = 32;
const TAG_BYTES: usize = 32;
/// The module id and message type of HELLO. The type is the version of this protocol.
const MODULE_ID: &[u8; 8] = b"RussetAu";
const VERSION: u8 = 1;
const HELLO_PAYLOAD_BYTES: usize = NONCE_BYTES + 2 * TAG_BYTES;
/// Starts ACCEPT and PROOF. No bus packet starts with it.
const SIGNATURE: &[u8; 4] = b"RSau";
/// The maximum number of plaintext bytes in one record.
pub(super) const RECORD_BYTES_MAX: usize = 16 * 1024;
/// The maximum number of plaintext bytes that are kept while the handshake is incomplete. At this limit, the session
/// accepts no more until the peer replies.
const HELD_BYTES_MAX: usize = 1 << 20;

/// Random bytes that are used for one link only.
pub(super) type Nonce = [u8; NONCE_BYTES];

/// The directives that govern bus authentication.
#[derive(Clone, Default)]
pub(super) struct Policy {
    /// The shared secrets: at most two, the preferred one first.
    secrets: Vec<Vec<u8>>,
    is_required: bool,
}

impl Policy {
    pub(super) fn of(config: &Config) -> Policy {
        Policy { secrets: Policy::secrets_of(config).cloned().collect(), is_required: config.cluster_bus_require_auth }
    }

    /// Whether this policy still equals the bus authentication directives in `config`.
    pub(super) fn matches(&self, config: &Config) -> bool {
        self.is_required == config.cluster_bus_require_auth && Policy::secrets_of(config).eq(&self.secrets)
    }

    fn secrets_of(config: &Config) -> impl Iterator<Item = &Vec<u8>> {
        [&config.cluster_bus_secret.0, &config.cluster_bus_previous_secret.0]
            .into_iter()
            .filter(|secret| !secret.is_empty())
    }

    /// Do links need a `Session`?
    pub(super) fn is_active(&self) -> bool {
        self.is_required || !self.secrets.is_empty()
    }
}

/// Why a link's authentication failed, which closes the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AuthError {
    NotOffered,
    WrongSecret,
    Corrupt,
}

impl fmt::Display for AuthError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            AuthError::NotOffered => "the peer did not authenticate, and cluster-bus-require-auth is set",
            AuthError::WrongSecret => "the peer has a different cluster-bus-secret",
            AuthError::Corrupt => "a message failed its integrity check",
        })
    }
}

/// The authentication state of one end of a link.
pub(super) struct Session {
    policy: Policy,
    nonce: Nonce,
    state: State,
    /// The start of a handshake message or record whose rest has not arrived.
    partial: Vec<u8>,
    /// Plaintext to send once the handshake is complete.
    held: Vec<u8>,
    /// Bytes that are ready to be written to the socket.
    pub(super) outgoing: VecDeque<u8>,
    /// Received plaintext that the bus protocol has not read yet.
    pub(super) plaintext: VecDeque<u8>,
}

enum State {
    AwaitingHello,
    AwaitingAccept,
    /// Waiting for PROOF. `skip_bytes` bytes of a plaintext packet that precedes it must still be skipped.
    AwaitingProof {
        transcript: Transcript,
        skip_bytes: usize,
    },
    Authenticated(Box<Keys>),
    Unauthenticated,
    Failed(AuthError),
}

impl Session {
    /// Creates the session for the side that opened the connection.
    pub(super) fn initiator(policy: Policy, nonce: Nonce) -> Session {
        let mut session = Session { state: State::AwaitingAccept, ..Session::responder(policy, nonce) };
        session.outgoing.extend(hello_prefix());
        session.outgoing.extend(nonce);
        for secret in session.policy.secrets.iter().cycle().take(2) {
            session.outgoing.extend(Transcript::new(secret, &nonce, &[]).tag("hello").as_ref());
        }
        session
    }

    /// Creates the session for the side that accepted the connection.
    pub(super) fn responder(policy: Policy, nonce: Nonce) -> Session {
        let (partial, held, outgoing, plaintext) = Default::default();
        Session { policy, nonce, state: State::AwaitingHello, partial, held, outgoing, plaintext }
    }

    /// Has the peer proven that it knows one of the secrets of `policy`?
    pub(super) fn is_authenticated_under(&self, policy: &Policy) -> bool {
        matches!(&self.state, State::Authenticated(keys) if policy.secrets.contains(&keys.secret))
    }

    /// Whether the handshake is still in progress: it has not yet succeeded, failed or turned out to be unsupported.
    pub(super) fn is_handshaking(&self) -> bool {
        matches!(self.state, State::AwaitingHello | State::AwaitingAccept | State::AwaitingProof { .. })
    }

    /// Why the session has failed. A failure is final.
    pub(super) fn error(&self) -> Option<AuthError> {
        if let State::Failed(error) = self.state { Some(error) } else { None }
    }

    /// Queues plaintext for the peer. Returns false, and queues nothing, if the caller must wait for the handshake to
    /// complete.
    pub(super) fn send(&mut self, bytes: &[u8]) -> bool {
        match &mut self.state {
            State::Authenticated(keys) => keys.sending.seal(bytes, &mut self.outgoing),
            State::Unauthenticated => self.outgoing.extend(bytes),
            _ if self.held.len() >= HELD_BYTES_MAX => return false,
            State::AwaitingAccept if !self.policy.is_required => {
                self.held.extend(bytes);
                self.outgoing.extend(bytes);
            }
            _ => self.held.extend(bytes),
        }
        true
    }

    /// Handles bytes from the socket, which may be split at any point.
    pub(super) fn handle_received(&mut self, bytes: &[u8]) {
        let mut input = std::mem::take(&mut self.partial);
        input.extend(bytes);
        let mut done = 0;
        while done < input.len() {
            match self.step(&mut input[done..]) {
                Ok(Some(count)) => done += count,
                Ok(None) => break,
                Err(error) => return self.state = State::Failed(error),
            }
        }
        self.partial = input.split_off(done);
    }

    /// Handles the next message and returns its length; `None` if it is incomplete.
    fn step(&mut self, input: &mut [u8]) -> Result<Option<usize>, AuthError> {
        match &mut self.state {
            State::AwaitingHello => self.handle_hello(input),
            State::AwaitingAccept => self.handle_accept(input),
            State::AwaitingProof { skip_bytes: skip_bytes @ 1.., .. } => {
                let count = input.len().min(*skip_bytes);
                *skip_bytes -= count;
                Ok(Some(count))
            }
            State::AwaitingProof { skip_bytes, .. } if !may_start_with(input, SIGNATURE) => {
                let length = wire::frame(input).map_err(|_| AuthError::Corrupt)?;
                *skip_bytes = length.unwrap_or(0);
                Ok(length.map(|_| 0))
            }
            State::AwaitingProof { transcript, .. } => {
                let length = SIGNATURE.len() + TAG_BYTES;
                let Some(tag) = input.get(SIGNATURE.len()..length) else { return Ok(None) };
                if !transcript.verifies("proof", tag) {
                    return Err(AuthError::WrongSecret);
                }
                let keys = transcript.keys("responder", "initiator");
                self.finish(State::Authenticated(keys));
                Ok(Some(length))
            }
            State::Authenticated(keys) => keys.receiving.open(input, &mut self.plaintext),
            State::Unauthenticated => {
                self.plaintext.extend(&*input);
                Ok(Some(input.len()))
            }
            State::Failed(error) => Err(*error),
        }
    }

    fn handle_hello(&mut self, input: &[u8]) -> Result<Option<usize>, AuthError> {
        let prefix = hello_prefix();
        if !may_start_with(input, &prefix) {
            return self.continue_unauthenticated(AuthError::NotOffered).map(|()| Some(0));
        }
        let length = prefix.len() + HELLO_PAYLOAD_BYTES;
        let Some(payload) = input.get(prefix.len()..length) else { return Ok(None) };
        let (nonce, tags) = payload.split_at(NONCE_BYTES);
        let is_offered = |secret: &&Vec<u8>| {
            tags.chunks(TAG_BYTES).any(|tag| Transcript::new(secret, nonce, &[]).verifies("hello", tag))
        };
        let Some(secret) = self.policy.secrets.iter().find(is_offered) else {
            return self.continue_unauthenticated(AuthError::WrongSecret).map(|()| Some(length));
        };
        let transcript = Transcript::new(secret, nonce, &self.nonce);
        self.outgoing.extend([SIGNATURE, &self.nonce[..], transcript.tag("accept").as_ref()].concat());
        self.state = State::AwaitingProof { transcript, skip_bytes: 0 };
        Ok(Some(length))
    }

    fn handle_accept(&mut self, input: &[u8]) -> Result<Option<usize>, AuthError> {
        if !may_start_with(input, SIGNATURE) {
            // The peer did not reply with ACCEPT, so it has processed the plaintext that followed HELLO. The held copy
            // must not be sent again.
            self.held.clear();
            return self.continue_unauthenticated(AuthError::NotOffered).map(|()| Some(0));
        }
        let length = SIGNATURE.len() + NONCE_BYTES + TAG_BYTES;
        let Some(payload) = input.get(SIGNATURE.len()..length) else { return Ok(None) };
        let (nonce, tag) = payload.split_at(NONCE_BYTES);
        let mut candidates = self.policy.secrets.iter().map(|secret| Transcript::new(secret, &self.nonce, nonce));
        let transcript =
            candidates.find(|candidate| candidate.verifies("accept", tag)).ok_or(AuthError::WrongSecret)?;
        self.outgoing.extend([SIGNATURE, transcript.tag("proof").as_ref()].concat());
        self.finish(State::Authenticated(transcript.keys("initiator", "responder")));
        Ok(Some(length))
    }

    fn continue_unauthenticated(&mut self, reason: AuthError) -> Result<(), AuthError> {
        if self.policy.is_required {
            return Err(reason);
        }
        self.finish(State::Unauthenticated);
        Ok(())
    }

    fn finish(&mut self, state: State) {
        self.state = state;
        let held = std::mem::take(&mut self.held);
        self.send(&held);
    }
}

/// The secret and the nonces from which a link's tags and keys are derived.
struct Transcript {
    secret: Vec<u8>,
    nonces: Vec<u8>,
}

impl Transcript {
    fn new(secret: &[u8], initiator_nonce: &[u8], responder_nonce: &[u8]) -> Transcript {
        Transcript { secret: secret.to_vec(), nonces: [initiator_nonce, responder_nonce].concat() }
    }

    fn tag(&self, label: &str) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.secret), &self.message(label))
    }

    /// Verifies a tag, comparing in constant time.
    fn verifies(&self, label: &str, tag: &[u8]) -> bool {
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &self.secret), &self.message(label), tag).is_ok()
    }

    fn message(&self, label: &str) -> Vec<u8> {
        [MODULE_ID, &[VERSION][..], label.as_bytes(), &[0], &self.nonces].concat()
    }

    fn keys(&self, own_role: &str, peer_role: &str) -> Box<Keys> {
        let direction = |role| {
            let key = aead::UnboundKey::new(&aead::CHACHA20_POLY1305, self.tag(role).as_ref());
            Direction { key: aead::LessSafeKey::new(key.expect("a tag has the length of a key")), sequence: 0 }
        };
        Box::new(Keys { secret: self.secret.clone(), sending: direction(own_role), receiving: direction(peer_role) })
    }
}

struct Keys {
    secret: Vec<u8>,
    sending: Direction,
    receiving: Direction,
}

/// The records of one direction. A record's sequence number is its AEAD nonce.
struct Direction {
    key: aead::LessSafeKey,
    sequence: u64,
}

impl Direction {
    fn seal(&mut self, plaintext: &[u8], out: &mut VecDeque<u8>) {
        for chunk in plaintext.chunks(RECORD_BYTES_MAX) {
            let mut record = chunk.to_vec();
            let nonce = self.next_nonce();
            let sealed = self.key.seal_in_place_append_tag(nonce, aead::Aad::empty(), &mut record);
            sealed.expect("a record is far below the cipher's length limit");
            out.extend((record.len() as u16).to_be_bytes());
            out.extend(record);
        }
    }

    fn open(&mut self, input: &mut [u8], out: &mut VecDeque<u8>) -> Result<Option<usize>, AuthError> {
        let Some((prefix, rest)) = input.split_first_chunk_mut() else { return Ok(None) };
        let length = usize::from(u16::from_be_bytes(*prefix));
        let Some(record) = rest.get_mut(..length) else { return Ok(None) };
        let nonce = self.next_nonce();
        out.extend(&*self.key.open_in_place(nonce, aead::Aad::empty(), record).map_err(|_| AuthError::Corrupt)?);
        Ok(Some(prefix.len() + length))
    }

    fn next_nonce(&mut self) -> aead::Nonce {
        let mut nonce = [0; aead::NONCE_LEN];
        nonce[4..].copy_from_slice(&self.sequence.to_be_bytes());
        self.sequence += 1;
        aead::Nonce::assume_unique_for_key(nonce)
    }
}

/// HELLO up to its payload: a bus header that is zero apart from the framing, then the fields of a module message.
fn hello_prefix() -> Vec<u8> {
    let module = [MODULE_ID, &(HELLO_PAYLOAD_BYTES as u32).to_be_bytes()[..], &[VERSION]].concat();
    let length = (HEADER_BYTES + module.len() + HELLO_PAYLOAD_BYTES) as u32;
    let mut prefix = [b"RCmb", &length.to_be_bytes()[..], &[0, 1, 0, 0], &(Kind::Module as u16).to_be_bytes()].concat();
    prefix.resize(HEADER_BYTES, 0);
    prefix.extend(module);
    prefix
}

/// Does `input` match `prefix` as far as it has arrived?
fn may_start_with(input: &[u8], prefix: &[u8]) -> bool {
    input.starts_with(prefix) || prefix.starts_with(input)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;
    use crate::cluster::wire::{Body, Packet};

    fn optional(secrets: &[&str]) -> Policy {
        Policy { secrets: secrets.iter().map(|secret| secret.as_bytes().to_vec()).collect(), is_required: false }
    }

    fn required(secrets: &[&str]) -> Policy {
        Policy { is_required: true, ..optional(secrets) }
    }

    fn packet(message: &[u8]) -> Vec<u8> {
        let body = Body::Publish { is_sharded: false, channel: Vec::new(), message: message.to_vec() };
        Packet { header: None, body }.emit()
    }

    /// Connects two sessions that each send `message` at once. Returns them with the bytes that each put on the wire.
    fn exchange(initiator: Policy, responder: Policy, message: &[u8]) -> ([Session; 2], [Vec<u8>; 2]) {
        let mut ends = [Session::initiator(initiator, [1; _]), Session::responder(responder, [2; _])];
        let mut wire = [Vec::new(), Vec::new()];
        for end in ends.iter_mut() {
            assert!(end.send(message));
        }
        for from in [0, 1, 0, 1] {
            let bytes = Vec::from(std::mem::take(&mut ends[from].outgoing));
            bytes.chunks(3).for_each(|chunk| ends[1 - from].handle_received(chunk));
            wire[from].extend(bytes);
        }
        (ends, wire)
    }

    #[test]
    fn any_common_secret_authenticates_and_each_message_arrives_once() {
        let message = packet(&[7; 2 * RECORD_BYTES_MAX]);
        let policies = [optional(&["old"]), required(&["old"]), required(&["new", "old"]), optional(&["old", "x"])];
        for initiator in &policies {
            for responder in &policies {
                for end in exchange(initiator.clone(), responder.clone(), &message).0 {
                    assert!(end.is_authenticated_under(&end.policy) && end.plaintext == message);
                    assert!(!end.is_authenticated_under(&required(&["other"])));
                }
            }
        }
    }

    #[test]
    fn different_secrets_connect_only_if_neither_end_requires_authentication() {
        let message = packet(b"news");
        for end in exchange(optional(&["a"]), optional(&["b"]), &message).0 {
            assert!(!end.is_authenticated_under(&end.policy) && end.plaintext == message);
        }
        let (ends, wire) = exchange(optional(&["a"]), required(&["b"]), &message);
        assert_eq!((ends[1].error(), ends[1].plaintext.len(), wire[1].len()), (Some(AuthError::WrongSecret), 0, 0));
        let (ends, _) = exchange(required(&["a"]), optional(&["b"]), &message);
        assert_eq!(ends[0].error(), Some(AuthError::NotOffered));
        assert!(ends.iter().all(|end| end.plaintext.is_empty()));
    }

    #[test]
    fn hello_is_a_valid_bus_packet() {
        let hello = Vec::from(Session::initiator(optional(&["a"]), [1; _]).outgoing);
        assert_eq!(wire::frame(&hello), Ok(Some(hello.len())));
        assert_eq!(Packet::parse(&hello).map(|packet| packet.body.kind()), Ok(Kind::Module));
    }

    #[test]
    fn recorded_traffic_reveals_nothing_and_cannot_be_replayed_or_reflected() {
        let (policy, message) = (required(&["the secret"]), packet(b"the secret"));
        let (mut ends, wire) = exchange(policy.clone(), policy.clone(), &message);
        for recorded in &wire {
            assert_eq!(memchr::memmem::find(recorded, b"the secret"), None);
            for mut fresh in [Session::initiator(policy.clone(), [3; _]), Session::responder(policy.clone(), [3; _])] {
                fresh.handle_received(recorded);
                assert!(fresh.error().is_some() && fresh.plaintext.is_empty());
            }
        }
        // A record from the initiator must be rejected both when it is reflected to the initiator, and when it is
        // delivered to the responder a second time.
        let record = &wire[0][wire[0].len() - (2 + message.len() + aead::MAX_TAG_LEN)..];
        for end in &mut ends {
            end.handle_received(record);
            assert_eq!((end.error(), end.plaintext.len()), (Some(AuthError::Corrupt), message.len()));
        }
        // The responder must reject the tag of its own ACCEPT when that tag is returned as PROOF.
        let mut responder = Session::responder(policy, [2; _]);
        responder.handle_received(&wire[0][..hello_prefix().len() + HELLO_PAYLOAD_BYTES]);
        responder.handle_received(&[SIGNATURE, &wire[1][SIGNATURE.len() + NONCE_BYTES..][..TAG_BYTES]].concat());
        assert_eq!(responder.error(), Some(AuthError::WrongSecret));
    }

    #[test]
    fn fuzzed_traffic_yields_only_authentic_plaintext_and_bounded_buffers() {
        let (policy, message) = (required(&["a"]), packet(b"news"));
        let wires = [policy.clone(), optional(&["a"])].map(|initiator| exchange(initiator, policy.clone(), &message).1);
        let mut authenticated_count = 0;
        for seed in 0..2000 {
            let mut rng = Rng::new(seed);
            let mut below = |bound: usize| rng.below(bound as u64) as usize;
            let (wire, from) = (&wires[below(2)], below(2));
            let mut input = wire[from].clone();
            for _ in 0..=below(3) {
                // Most of HELLO is padding, so mutations favour the end of the input.
                let reach = [input.len(), input.len().min(200)][below(2)];
                let start = input.len() - below(reach + 1);
                let other = &wire[below(2)];
                let inserted = match below(3) {
                    0 => (0..below(9)).map(|_| below(256) as u8).collect(),
                    1 => other[below(other.len())..].to_vec(),
                    _ => vec![[0, 0xff][below(2)]; 1 << below(18)],
                };
                input.splice(start..input.len().min(start + below(9)), inserted);
            }
            let mut session = match from {
                0 => Session::responder(policy.clone(), [2; _]),
                _ => Session::initiator(policy.clone(), [1; _]),
            };
            for chunk in input.chunks(1 + below(input.len() + 1)) {
                session.handle_received(chunk);
                assert!(session.partial.len() < 2 + usize::from(u16::MAX), "seed {seed}");
            }
            assert!(session.plaintext.is_empty() || session.plaintext == message, "seed {seed}");
            authenticated_count += usize::from(session.is_authenticated_under(&policy));
        }
        assert!(authenticated_count > 0);
    }

    #[test]
    fn a_changed_byte_never_changes_the_plaintext() {
        let (policy, message) = (required(&["a"]), packet(b"news"));
        let (_, wire) = exchange(policy.clone(), policy.clone(), &message);
        for index in 0..wire[0].len() {
            let mut changed = wire[0].clone();
            changed[index] ^= 0x10;
            let mut responder = Session::responder(policy.clone(), [2; _]);
            responder.handle_received(&changed);
            assert!(responder.plaintext.is_empty() || responder.plaintext == message, "byte {index}");
        }
    }
}
