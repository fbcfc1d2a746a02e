use super::*;
use crate::base::{Rng, Slot};

const RECORDINGS: &[(&str, &[u8])] = &[
    ("auth-ack-redis-7.0", include_bytes!("../../../tests/data/bus/auth-ack-redis-7.0.bin")),
    (
        "auth-request-primary-fail-valkey-9.1",
        include_bytes!("../../../tests/data/bus/auth-request-primary-fail-valkey-9.1.bin"),
    ),
    ("fail-redis-7.0", include_bytes!("../../../tests/data/bus/fail-redis-7.0.bin")),
    ("meet-redis-7.0", include_bytes!("../../../tests/data/bus/meet-redis-7.0.bin")),
    ("mfstart-redis-8.10", include_bytes!("../../../tests/data/bus/mfstart-redis-8.10.bin")),
    ("module-light-valkey-9.1", include_bytes!("../../../tests/data/bus/module-light-valkey-9.1.bin")),
    ("ping-redis-7.0", include_bytes!("../../../tests/data/bus/ping-redis-7.0.bin")),
    ("ping-redis-8.10", include_bytes!("../../../tests/data/bus/ping-redis-8.10.bin")),
    ("ping-valkey-9.1", include_bytes!("../../../tests/data/bus/ping-valkey-9.1.bin")),
    ("pong-client-ipv4-valkey-9.1", include_bytes!("../../../tests/data/bus/pong-client-ipv4-valkey-9.1.bin")),
    ("pong-forgotten-node-redis-8.10", include_bytes!("../../../tests/data/bus/pong-forgotten-node-redis-8.10.bin")),
    ("publish-light-valkey-9.1", include_bytes!("../../../tests/data/bus/publish-light-valkey-9.1.bin")),
    ("publish-redis-8.10", include_bytes!("../../../tests/data/bus/publish-redis-8.10.bin")),
    ("publishshard-redis-8.10", include_bytes!("../../../tests/data/bus/publishshard-redis-8.10.bin")),
    ("update-redis-7.0", include_bytes!("../../../tests/data/bus/update-redis-7.0.bin")),
];

fn recording(name: &str) -> Packet {
    let (_, bytes) = RECORDINGS.iter().find(|(known, _)| *known == name).expect("a recording of this name");
    Packet::parse(bytes).expect("a good packet")
}

#[test]
fn recorded_packets_round_trip_byte_for_byte() {
    for (name, bytes) in RECORDINGS {
        assert_eq!(frame(bytes), Ok(Some(bytes.len())), "{name}");
        let packet = Packet::parse(bytes).unwrap_or_else(|error| panic!("{name}: {error:?}"));
        assert!(packet.emit() == *bytes, "{name} is written otherwise: {packet:?}");
    }
}

#[test]
fn recorded_packets_have_the_expected_fields() {
    let ping = recording("ping-redis-8.10");
    let header = ping.header.expect("a header");
    let slots: Vec<Slot> = header.slots.iter().collect();
    assert_eq!((slots[0].index(), slots.len()), (5461, 5461));
    assert_eq!((header.current_epoch, header.config_epoch, header.master), (4, 2, None));
    let Body::Heartbeat { gossip, extensions, .. } = ping.body else { panic!("no ping") };
    assert_eq!(gossip.len(), 3);
    assert!(matches!(&extensions[..], [
        Extension::Hostname(_), Extension::HumanName(_), Extension::ShardId(_), Extension::Ambiguous(secret)
    ] if secret.len() == 40));

    let Body::Publish { is_sharded, channel, message } = recording("publish-light-valkey-9.1").body else {
        panic!("no publish")
    };
    assert_eq!((is_sharded, &channel[..], &message[..]), (false, &b"chan"[..], &b"hello"[..]));

    let request = recording("auth-request-primary-fail-valkey-9.1").header.expect("a header");
    assert!(request.message_flags.has(MessageFlags::FORCE_ACK) && request.master.is_some());
    assert_eq!((request.current_epoch, request.config_epoch, request.repl_offset), (8, 2, 28));
}

#[test]
fn another_protocol_is_detected_by_its_first_bytes() {
    assert_eq!(frame(b""), Ok(None));
    assert_eq!(frame(b"RCm"), Ok(None));
    assert_eq!(frame(b"RX"), Err(Malformed::Stream));
    assert_eq!(frame(b"GET / HTTP/1.1\r\n"), Err(Malformed::Stream));
    let (_, ping) = RECORDINGS[6];
    let mut short = ping.to_vec();
    short[4..8].copy_from_slice(&2255u32.to_be_bytes());
    assert_eq!(frame(&short), Err(Malformed::Stream));
    short[4..8].copy_from_slice(&u32::MAX.to_be_bytes());
    assert_eq!(frame(&short), Err(Malformed::Stream));
}

#[test]
fn a_packet_must_match_its_declared_lengths() {
    for (name, bytes) in RECORDINGS {
        let mut longer = bytes.to_vec();
        longer.extend_from_slice(&[0; 8]);
        assert_eq!(Packet::parse(&longer), Err(Malformed::Packet), "{name} with eight bytes more");
        for end in [0, 5, 13, 14, 16, 100, 2255, bytes.len() - 1] {
            assert!(Packet::parse(&bytes[..end.min(bytes.len() - 1)]).is_err(), "{name} cut at {end}");
        }
    }
}

#[test]
fn no_bytes_make_the_parser_panic() {
    let mut rng = Rng::new(5);
    for round in 0..20_000 {
        let (_, bytes) = RECORDINGS[round % RECORDINGS.len()];
        let mut broken = bytes.to_vec();
        for _ in 0..=rng.below(4) {
            // Corrupt only the header fields and the body, which hold lengths and counts. Any slot bitmap is valid.
            let places = [0..80, 2128..broken.len().max(2129)];
            let place = &places[rng.below(2) as usize];
            let at = place.start + rng.below((place.end - place.start) as u64) as usize;
            if let Some(byte) = broken.get_mut(at) {
                *byte = rng.next_u64() as u8;
            }
        }
        if let Ok(packet) = Packet::parse(&broken) {
            assert_eq!(Packet::parse(&packet.emit()).as_ref(), Ok(&packet));
        }
    }
}
