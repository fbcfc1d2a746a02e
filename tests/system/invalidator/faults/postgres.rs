//! PostgreSQL with a synchronous standby, and its own faults.

use russet_invalidator::postgres::parse_position;

use super::{Access, Fault, Pair, Scene, Workload, run};
use crate::invalidator::postgres::Postgres;
use crate::invalidator::session::Session;
use crate::invalidator::{Database, ITEM_RULE, ITEMS};
use crate::server::signal;
use crate::wait::wait_until;

const FAULTS: [(&str, Fault<Postgres>); 5] = [
    ("stall the synchronous standby", stall_synchronous_standby),
    ("stall the read replica", stall_read_replica),
    ("crash the database", crash_database),
    ("drop the slot", drop_slot),
    ("fail the database over", fail_over_database),
];

#[test]
fn no_hit_is_stale_behind_the_checkpoints() {
    let Some(primary) = Postgres::start() else { return };
    primary.ask(ITEMS);
    primary.append("postgresql.conf", "synchronous_standby_names = 'standby'\nwal_retrieve_retry_interval = 200\n");
    let standby = primary.standby();
    primary.ask("SELECT pg_reload_conf()");
    let url = format!("postgres://postgres@127.0.0.1:{},127.0.0.1:{}/postgres", primary.port, standby.port);
    let open_primary = primary.opener(format!("{url}?target_session_attrs=primary"));
    let open_standby = primary.opener(format!("{url}?target_session_attrs=standby"));
    let access = Access {
        replicas: [primary.url("postgres"), standby.url("postgres")],
        url,
        rule: ITEM_RULE,
        open_primary: &open_primary,
        open_standby: &open_standby,
        read: "SELECT version FROM items WHERE id = ?",
        write: &write,
    };
    run(Pair { primary, standby }, &access, &FAULTS);
}

fn write(session: &mut Session, row: usize) -> Option<(u64, u64)> {
    let update = format!("UPDATE items SET version = version + 1 WHERE id = {row} RETURNING version");
    let reply = session.try_ask(&format!("{update}; SELECT pg_current_wal_flush_lsn()"))?;
    let (version, position) = reply.split_once('\n').expect("two lines");
    Some((version.parse().expect("a version"), parse_position(position).expect("a position").0))
}

fn stall_synchronous_standby(scene: &mut Scene<Postgres>, _: &Workload) {
    let receiver = scene.standby.ask("SELECT pid FROM pg_stat_wal_receiver");
    signal("STOP", &receiver);
    scene.await_lag(2.0);
    signal("CONT", &receiver);
}

/// The lag exceeds the time after which the invalidator deletes without the replica.
fn stall_read_replica(scene: &mut Scene<Postgres>, _: &Workload) {
    scene.standby.ask("SELECT pg_wal_replay_pause()");
    scene.await_lag(7.0);
    scene.standby.ask("SELECT pg_wal_replay_resume()");
}

fn drop_slot(scene: &mut Scene<Postgres>, workload: &Workload) {
    scene.without_invalidators(|scene| {
        let drop_slot = "SELECT pg_drop_replication_slot('russet')";
        wait_until("the slot is dropped", || scene.primary.session().try_ask(drop_slot).is_some());
        workload.await_commits(30);
    });
}

fn crash_database(scene: &mut Scene<Postgres>, _: &Workload) {
    scene.primary.stop("QUIT");
    scene.primary.restart();
}

fn fail_over_database(scene: &mut Scene<Postgres>, workload: &Workload) {
    scene.retire_source(workload);
    scene.primary.stop("QUIT");
    scene.standby.ask("SELECT pg_promote()");
    std::mem::swap(&mut scene.primary, &mut scene.standby);
    scene.standby.follow(&scene.primary);
}
