//! Repeated failovers: how long clients wait for a master, and whether writes that a replica acknowledged survive.
//! `RUSSET_SENTINEL_ROUNDS` sets the failovers per kind of group and fault, and `RUSSET_SENTINEL_FAILOVERS` how many
//! masters are killed under writes.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

/// How a master fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Blow {
    /// Its process is killed.
    Kill,
    /// Its process is suspended.
    Stop,
}

impl Group {
    /// Shortens the sentinels' periods, so that a round does not take half a minute.
    fn hurry(&self, ping_ms: u64) {
        let periods =
            [("ping-period", ping_ms), ("ask-period", ping_ms), ("publish-period", 200), ("info-period", 1000)];
        for sentinel in &self.sentinels {
            for (name, ms) in periods {
                sentinel.ask::<String>(&format!("SENTINEL DEBUG {name} {ms}")).expect("a period");
            }
        }
    }

    fn server(&self, port: u16) -> usize {
        self.servers.iter().position(|server| server.port == port).expect("one of the servers")
    }

    /// Waits until the group is healthy again, with any master. Returns that master's port.
    fn until_whole(&self) -> u16 {
        let known = format!("status=ok,address=127.0.0.1:{{}},slaves=2,sentinels={}", self.sentinels.len());
        wait_for(TIMEOUT, || {
            let master = self.agreed_master();
            let line = format!("master_port:{master}");
            let is_in_step = |server: &Process| {
                server.port == master
                    || server
                        .ask::<String>("INFO replication")
                        .is_ok_and(|info| info.contains(&line) && info.contains("master_link_status:up"))
            };
            let told = known.replace("{}", &master.to_string());
            if self.sentinels.iter().all(|sentinel| sentinel.has_info("sentinel", &told))
                && self.servers.iter().all(is_in_step)
            {
                return Ok(master);
            }
            Err(format!("the group around {master} is not whole"))
        })
    }

    /// Makes the master fail, and restores it once another accepts writes. Returns how long clients waited.
    fn strike(&mut self, blow: Blow) -> Duration {
        let old = self.until_whole();
        let victim = self.server(old);
        let begun = Instant::now();
        match blow {
            Blow::Kill => self.servers[victim].kill(),
            Blow::Stop => signal("STOP", self.servers[victim].child.id()),
        }
        let takes_writes = |group: &Group| {
            let told = group.sentinels.iter().filter_map(Process::master).find(|port| *port != old);
            told.is_some_and(|port| group.servers[group.server(port)].ask::<String>("SET first after").is_ok())
        };
        wait_until(&format!("a replica replaces {old} after {blow:?}"), || takes_writes(self));
        let waited = begun.elapsed();
        // A replica that still follows the old master would acknowledge what that one takes when it is back.
        let new = self.agreed_master();
        let line = format!("master_port:{new}");
        for replica in self.servers.iter().filter(|server| server.port != new && server.port != old) {
            replica.until("it follows the new master", |replica| replica.has_info("replication", &line));
        }
        match blow {
            Blow::Kill => self.servers[victim].restart(),
            Blow::Stop => signal("CONT", self.servers[victim].child.id()),
        }
        assert_ne!(self.until_whole(), old, "who was ended comes back as a replica");
        waited
    }
}

#[test]
fn killed_or_suspended_masters_are_replaced_repeatedly() {
    let rounds = environment::count("RUSSET_SENTINEL_ROUNDS", 1);
    let redis = if rounds > 1 { environment::reference_server("RUSSET_TEST_REDIS_7") } else { None };
    let mut kinds = vec![("Russet's sentinels, Russet", OURS, [OURS; 3])];
    if let Some(redis) = redis.as_deref() {
        kinds.extend([
            ("Russet's sentinels, Redis", redis, [OURS; 3]),
            ("Redis's sentinels, Russet", OURS, [redis; 3]),
            ("two of Russet and one of Redis, Redis", redis, [OURS, OURS, redis]),
            ("one of Russet and two of Redis, Russet", OURS, [OURS, redis, redis]),
            ("Redis's sentinels, Redis", redis, [redis; 3]),
        ]);
    }
    let mut groups: Vec<Group> =
        kinds.iter().map(|(_, server, sentinels)| Group::start(server, sentinels, 2)).collect();
    for group in groups.iter() {
        group.hurry(1000);
    }
    for blow in [Blow::Kill, Blow::Stop] {
        let mut waits = vec![Vec::new(); groups.len()];
        // The groups alternate, so that other load on the machine affects all equally.
        for _ in 0..rounds {
            for (group, waits) in groups.iter_mut().zip(&mut waits) {
                waits.push(group.strike(blow));
            }
        }
        for ((name, ..), waits) in kinds.iter().zip(&mut waits) {
            waits.sort();
            println!("{blow:?}, {name}: median {:?}, longest {:?}", waits[rounds / 2], waits[rounds - 1]);
        }
    }
}

#[test]
fn replicated_writes_survive_failovers() {
    let mut group = Group::start(OURS, &[OURS; 3], 2);
    for sentinel in &group.sentinels {
        let set = "SENTINEL SET mymaster down-after-milliseconds 300 failover-timeout 2000";
        sentinel.ask::<String>(set).expect("low timers");
    }
    group.hurry(100);
    let is_over = AtomicBool::new(false);
    let sentinels: Vec<u16> = group.sentinels.iter().map(|sentinel| sentinel.port).collect();
    let acknowledged = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write(&sentinels, &is_over));
        for _ in 0..environment::count("RUSSET_SENTINEL_FAILOVERS", 3) {
            group.strike(Blow::Kill);
            let written = group.ask_master("DBSIZE");
            group.sentinels[0].until("writes go on", |_| group.ask_master("DBSIZE") > written);
        }
        is_over.store(true, Ordering::Relaxed);
        writer.join().expect("the writer")
    });
    println!("{} writes were acknowledged by a replica", acknowledged.len());
    assert!(!acknowledged.is_empty());
    for keys in acknowledged.chunks(100) {
        let found = group.ask_master(&format!("EXISTS {}", keys.join(" ")));
        assert_eq!(found, keys.len() as i64, "some of these are lost: {keys:?}");
    }
}

impl Group {
    fn ask_master(&self, request: &str) -> i64 {
        self.servers[self.server(self.agreed_master())].ask(request).expect("an answer")
    }
}

/// Writes key after key to the master that a sentinel names, as clients do. The keys that a replica has acknowledged.
fn write(sentinels: &[u16], is_over: &AtomicBool) -> Vec<String> {
    let connect = |port: u16| redis::Client::open(format!("redis://127.0.0.1:{port}/"))?.get_connection();
    let find_master = |sentinel: u16| -> RedisResult<redis::Connection> {
        let mut sentinel = connect(sentinel)?;
        let (_, port): (String, u16) =
            redis::cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg("mymaster").query(&mut sentinel)?;
        connect(port)
    };
    let (mut acknowledged, mut number, mut last) = (Vec::new(), 0, Instant::now());
    while !is_over.load(Ordering::Relaxed) && last.elapsed() < TIMEOUT {
        let Some(mut master) = sentinels.iter().find_map(|sentinel| find_master(*sentinel).ok()) else { continue };
        while !is_over.load(Ordering::Relaxed) {
            number += 1;
            let key = format!("key:{number}");
            let mut requests = redis::pipe();
            requests.cmd("SET").arg(&key).arg(number).cmd("WAIT").arg(1).arg(100);
            match requests.query::<(String, i64)>(&mut master) {
                Ok((_, 1..)) => {
                    acknowledged.push(key);
                    last = Instant::now();
                }
                Ok(_) => {}
                Err(_) => break,
            }
        }
    }
    acknowledged
}
