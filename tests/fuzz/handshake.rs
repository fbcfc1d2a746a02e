//! The replica's side of the replication handshake, and the stream after it, on arbitrary bytes from a master.

use russet_core::base::ReplOffset;

use russet_core::base::MonoTime;
use russet_protocols::replication::master_link::{Greeting, Master, Phase, Step};

const NOW: MonoTime = MonoTime(1_000_000);

/// What a replica makes of its master's bytes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Transcript {
    steps: Vec<Step>,
    snapshot: Vec<u8>,
    pub commands: Vec<Vec<Vec<u8>>>,
}

/// The first byte selects the replica's settings, the second the size of reads, which must not affect the result. In the
/// rest, each `|` switches between the two connections of a dual-channel sync.
pub fn run(data: &[u8]) -> Transcript {
    let [settings, read_size, bytes @ ..] = data else { return Transcript::default() };
    let greeting = Greeting {
        password: if settings & 1 == 0 { Vec::new() } else { b"secret".to_vec() },
        offset: (settings & 2 != 0).then_some(ReplOffset(100)),
        is_failover: settings & 4 != 0,
        accepts_forkless: true,
        cluster: (settings & 8 != 0).then(Default::default),
        ..Greeting::default()
    };
    // Near the limit of a line's length, the size of reads decides whether the line is rejected.
    let is_comparable = bytes.len() <= 1024;
    let (whole, parts) = (replay(&greeting, bytes, usize::MAX), replay(&greeting, bytes, usize::from(*read_size) + 1));
    assert!(!is_comparable || whole == parts, "{whole:?} differs from {parts:?}");
    whole.unwrap_or_default()
}

/// None if the replica closes the link.
fn replay(greeting: &Greeting, bytes: &[u8], read_size: usize) -> Option<Transcript> {
    let (mut master, mut transcript) = (Master::new(String::new(), 1, NOW), Transcript::default());
    master.begin_connecting(NOW, 0);
    master.handle_opened(NOW, greeting);
    let mut has_second = false;
    for (index, part) in bytes.split(|byte| *byte == b'|').enumerate() {
        let is_second = has_second && index % 2 == 1;
        for read in part.chunks(read_size) {
            let mut steps = Vec::new();
            match (is_second, master.early.link.is_some()) {
                (true, false) => break,
                (false, true) => master.handle_stream(NOW, read, &mut steps),
                _ => master.handle_received(NOW, read, greeting, &mut steps),
            }
            for step in steps {
                match &step {
                    Step::GiveUp | Step::Rejected | Step::TakenOver | Step::EmptyMaster { .. } => return None,
                    Step::Snapshot(bytes) => transcript.snapshot.extend_from_slice(bytes),
                    Step::ConnectAgain => {
                        assert!(!std::mem::replace(&mut has_second, true), "a third connection");
                        master.begin_second(1);
                        master.handle_opened(NOW, greeting);
                    }
                    Step::SnapshotEnd => drop(master.end_second()),
                    Step::Continue(_) => assert!(greeting.offset.is_some() && !has_second, "an unrequested resync"),
                    Step::FullSync { offset, .. } => assert!(offset.is_none_or(|offset| offset.0 < i64::MAX as u64)),
                    _ => {}
                }
                // A master that replies before it is asked may preempt a request for the stream.
                if !matches!(step, Step::Snapshot(_) | Step::SendForStream(_)) {
                    transcript.steps.push(step);
                }
            }
            if matches!(master.phase, Phase::Loading | Phase::Connected) {
                master.phase = Phase::Connected;
                take_commands(&mut master, &mut transcript)?;
            }
        }
    }
    Some(transcript)
}

fn take_commands(master: &mut Master, transcript: &mut Transcript) -> Option<()> {
    master.early.refill(&mut master.stream);
    master.stream.parse().ok()?;
    let mut done = master.stream.position();
    while let Some((argv, end)) = master.stream.next_command() {
        transcript.commands.push(argv.iter().map(|arg| arg.to_vec()).collect());
        done = end;
    }
    master.stream.forget(done, |_| {});
    Some(())
}
