//! Sentinels that log in to their servers as a user with minimal permissions.

use super::*;

/// The rules that the manuals of Redis and Valkey recommend for the sentinels' user, and those that `russet check` asks
/// for.
const RULES: [&str; 3] = [
    "allchannels +multi +slaveof +ping +exec +subscribe +config|rewrite +role +publish +info +client|setname \
     +client|kill +script|kill",
    "&__sentinel__:hello +subscribe +publish +failover +script|kill +ping +info +multi +slaveof +config +client +exec",
    "&* +ping +info +subscribe +publish +multi +slaveof +config|rewrite +client|kill +exec",
];

/// Sentinels learn of each other only through the hello channel of their servers.
fn discover_each_other(program: &str) {
    let start_group = |rules: &str| {
        let master = Process::start(OURS, false, &["save \"\"".to_owned(), format!("user watcher on >secret {rules}")]);
        // A sentinel whose login fails continues as the default user, which must not be able to publish.
        master.ask::<String>("ACL SETUSER default -publish").expect("a rule");
        let lines = [
            format!("sentinel monitor mymaster 127.0.0.1 {} 2", master.port),
            "sentinel auth-user mymaster watcher".to_owned(),
            "sentinel auth-pass mymaster secret".to_owned(),
        ];
        let sentinels = vec![Process::start(program, true, &lines), Process::start(program, true, &lines)];
        Group { servers: vec![master], sentinels }
    };
    for group in RULES.map(start_group) {
        for sentinel in &group.sentinels {
            sentinel.until("it knows the other sentinel", |sentinel| sentinel.has_info("sentinel", "sentinels=2"));
        }
        assert!(group.servers[0].has_info("stats", "acl_access_denied_channel:0"));
    }
}

#[test]
fn sentinels_with_a_recommended_user_discover_each_other() {
    discover_each_other(OURS);
}

#[test]
fn sentinels_of_redis_with_a_recommended_user_discover_each_other() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    discover_each_other(&redis);
}

#[test]
fn sentinels_of_valkey_with_a_recommended_user_discover_each_other() {
    let Some(valkey) = environment::reference_server("RUSSET_TEST_VALKEY") else { return };
    discover_each_other(&valkey);
}
