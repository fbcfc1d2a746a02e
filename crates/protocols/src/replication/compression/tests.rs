use std::io::IoSlice;

use super::decoder::{BadFrame, Decoder};
use super::encoder::Encoder;
use super::sender::send_frames;
use super::*;
use crate::base::{MonoTime, ReplOffset, Rng};
use crate::replication::Replication;
use crate::replication::master_link::{Greeting, Master, Phase, Step};

const NOW: MonoTime = MonoTime(0);
const ID: &str = "0123456789012345678901234567890123456789";
const PING: &[u8] = b"*1\r\n$4\r\nping\r\n";

fn noise(rng: &mut Rng, len: usize) -> Vec<u8> {
    std::iter::repeat_with(|| rng.next_u64().to_le_bytes()).flatten().take(len).collect()
}

fn frame(encoder: &mut Encoder, content: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    let stored = encoder.encode(content, &mut frame).to_vec();
    [frame, stored].concat()
}

fn decode_all(decoder: &mut Decoder, bytes: &[u8]) -> Result<Vec<u8>, BadFrame> {
    decoder.push(bytes);
    let mut all = Vec::new();
    while let Some(content) = decoder.decode(&mut Traffic::default())? {
        all.extend_from_slice(content);
    }
    Ok(all)
}

/// A link that has offered compression, and awaits the reply to PSYNC.
fn link() -> Master {
    let mut master = Master::new("master".to_owned(), 1, NOW);
    master.offer_compression();
    master.phase = Phase::Psync;
    master.proves_sync = true;
    master
}

fn receive(master: &mut Master, bytes: &[u8]) -> Vec<Step> {
    let greeting = Greeting { offset: Some(ReplOffset::ZERO), ..Greeting::default() };
    let mut steps = Vec::new();
    master.handle_received(NOW, bytes, &greeting, &mut steps);
    while master.has_frame() && master.decode_frame(&mut Traffic::default(), &mut steps).is_ok() {}
    steps
}

#[test]
fn the_cursor_equals_what_the_replica_can_decode_after_any_partial_write() {
    let mut rng = Rng::new(1);
    let mut replication = Replication::new(ID.to_owned());
    replication.replicas.of(1, NOW).enable_compression();
    let mut decoder = Decoder::default();
    let mut logged = Vec::new();
    let mut decoded = Vec::new();
    for round in 0..120 {
        let len = rng.below(if round % 5 == 0 { 400_000 } else { 3000 }) as usize;
        let bytes = if round / 20 % 2 == 0 { PING.repeat(len / PING.len()) } else { noise(&mut rng, len) };
        replication.log.append(&bytes);
        logged.extend(bytes);
        loop {
            let write = |slices: &mut [IoSlice<'_>]| {
                let offered = slices.iter().map(|slice| &**slice).collect::<Vec<_>>().concat();
                let choices = [0, 3, offered.len() / 2, offered.len() - 1, offered.len()];
                let taken = choices[rng.below(5) as usize].min(offered.len());
                decoded.extend(decode_all(&mut decoder, &offered[..taken]).unwrap());
                Ok(taken)
            };
            if send_frames(&mut replication, 1, ReplOffset::MAX, write).is_none() {
                break;
            }
            assert_eq!(replication.replicas.of(1, NOW).cursor, ReplOffset(decoded.len() as u64));
        }
    }
    assert!(decoded == logged);
    assert_eq!(replication.compression_stats().output.plain_bytes, logged.len() as u64);
}

#[test]
fn a_long_command_is_offered_in_one_write() {
    let mut replication = Replication::new(ID.to_owned());
    replication.replicas.of(1, NOW).enable_compression();
    replication.log.append(&PING.repeat(30_000));
    send_frames(&mut replication, 1, ReplOffset::MAX, |slices| Ok(slices.iter().map(|slice| slice.len()).sum()));
    assert_eq!(replication.replicas.of(1, NOW).cursor, replication.log.end());
}

#[test]
fn random_bytes_are_soon_stored_and_text_is_compressed_again() {
    let mut rng = Rng::new(2);
    let mut encoder = Encoder::default();
    let mut is_stored = |content: &[u8]| frame(&mut encoder, content)[0] == Kind::Stored as u8;
    let text = PING.repeat(1000);
    assert!(!(0..100).any(|_| is_stored(&text)));
    let stored_count = (0..1000).filter(|_| is_stored(&noise(&mut rng, 10_000))).count();
    assert!(stored_count > 920, "{stored_count}");
    assert!((0..600).any(|_| !is_stored(&text)));
    assert!(!(0..100).any(|_| is_stored(&text)));
}

#[test]
fn an_eof_proves_the_sync_only_after_whole_and_valid_frames() {
    let proves_sync = |frames: &[u8]| {
        let mut master = link();
        receive(&mut master, &[format!("+CONTINUE {ID} {CAPABILITY}\r\n").as_bytes(), frames].concat());
        // The replica applies every decoded command.
        master.stream.clear();
        master.has_eof = true;
        master.handle_closed(NOW);
        master.has_complete_stream
    };
    let compressed = frame(&mut Encoder::default(), &PING.repeat(9));
    let stored = [&header(Kind::Stored, PING), PING].concat();
    for frame in [compressed, stored] {
        assert!(proves_sync(&frame));
        for len in 1..frame.len() {
            assert!(!proves_sync(&frame[..len]), "truncated to {len} bytes");
        }
        for bit in 0..8 * frame.len() {
            let mut corrupt = frame.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert!(!proves_sync(&corrupt), "bit {bit}");
        }
    }
}

#[test]
fn frames_begin_after_the_header_of_a_snapshot_however_the_input_is_split() {
    let lines = format!("\n+FULLRESYNC {ID} 7 {CAPABILITY}\r\n\n\n$5\r\n").into_bytes();
    let input = [lines, frame(&mut Encoder::default(), b"REDIS"), frame(&mut Encoder::default(), PING)].concat();
    for len in 1..=input.len() {
        let mut master = link();
        let steps: Vec<Step> = input.chunks(len).flat_map(|part| receive(&mut master, part)).collect();
        assert_eq!(steps[1..], [Step::Snapshot(b"REDIS".to_vec()), Step::SnapshotEnd]);
        assert_eq!(master.stream.len(), PING.len());
    }
}

#[test]
fn a_frame_cannot_expand_beyond_the_limit() {
    for len in [FRAME_BYTES_MAX, FRAME_BYTES_MAX + 1, 20 << 20] {
        let mut payload = Vec::with_capacity(10_000);
        zstd_safe::compress(&mut payload, &vec![0; len], 1).unwrap();
        let frame = [&header(Kind::First, &payload), &payload[..]].concat();
        let mut decoder = Decoder::default();
        assert_eq!(decode_all(&mut decoder, &frame).is_ok(), len == FRAME_BYTES_MAX, "{len}");
        assert!(decoder.memory_bytes() < 2 * FRAME_BYTES_MAX);
    }
}

#[test]
fn damaged_payloads_with_valid_checksums_are_refused_or_bounded() {
    let mut rng = Rng::new(3);
    let valid = frame(&mut Encoder::default(), rng.hex_digits(300).repeat(3).as_bytes());
    let mut refused_count = 0;
    for _ in 0..2000 {
        let mut payload = valid[HEADER_BYTES..].to_vec();
        let index = rng.below(payload.len() as u64) as usize;
        payload[index] = rng.next_u64() as u8;
        let frame = [&header(Kind::First, &payload), &payload[..]].concat();
        match decode_all(&mut Decoder::default(), &frame) {
            Ok(content) => assert!(content.len() <= FRAME_BYTES_MAX),
            Err(_) => refused_count += 1,
        }
    }
    assert!(refused_count > 0);
}
