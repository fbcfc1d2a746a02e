//! Every command declares whether it is audited.

use std::collections::BTreeSet;

use russet_core::spec::Categories;
use russet_node::commands::{FAMILIES, of_sentinel};
use russet_server::state::audit::commands::is_audited;
use russet_server::state::{CommandTable, Handler};

/// The commands that are not audited, although they have no keys or are dangerous. AUTH and HELLO record a login.
const NOT_AUDITED: &str = "
    _ft._aliasaddifnx _ft._aliasdelifx _ft._alterifnx _ft._createifnx _ft._restoreifnx _ft.aliasupdate _ft.dictadd
    _ft.dictdel _ft.read _ft.synupdate _ft.version _proxy|begin _proxy|end _proxy|for _proxy|hello _proxy|keyspace
    _proxy|load _proxy|resume _proxy|scan _ts.select acl|cat acl|dryrun acl|genpass acl|getrole acl|getuser acl|list
    acl|digest config|info
    acl|roles acl|users acl|whoami asking auth backup|list backup|status bless|clear bless|scan bless|set cache.stats
    client|async-replication client|caching client|capa client|getname client|getredir client|id client|import-source
    client|info client|list client|no-evict client|no-touch client|reply client|setinfo client|setname client|tracking
    client|trackinginfo client|unblock cluster|count-failure-reports cluster|countkeysinslot cluster|getkeysinslot
    cluster|getslotmigrations cluster|info cluster|keyslot cluster|links cluster|myid cluster|myshardid cluster|nodes
    cluster|replicas cluster|saveconfig cluster|shards cluster|slaves cluster|slot-stats cluster|slots command
    commandlog|get commandlog|len commandlog|reset command|count command|docs command|getkeys command|getkeysandflags
    command|info command|list config|get dbsize discard echo exec ft._aliasaddifnx ft._aliasdelifx ft._alterifnx
    ft._createifnx ft._list ft._restoreifnx ft.aggregate ft.aliasadd ft.aliasdel ft.aliaslist ft.aliasupdate ft.alter
    ft.create ft.cursor ft.dictadd ft.dictdel ft.dictdump ft.explain ft.explaincli ft.hybrid ft.info ft.profile
    ft.search ft.spellcheck ft.syndump ft.synupdate ft.tagvals function|dump function|kill function|list
    function|stats hello himport|discard himport|discardall himport|prepare hotkeys|get hotkeys|reset hotkeys|start
    hotkeys|stop info keys lastsave latency|doctor latency|graph latency|histogram latency|history latency|latest
    latency|reset lolwut memory|doctor memory|malloc-stats memory|purge memory|stats module|list multi pfdebug
    pfselftest ping psubscribe publish pubsub|channels pubsub|numpat pubsub|numsub pubsub|shardchannels
    pubsub|shardnumsub punsubscribe quit randomkey readonly readwrite replconf reset restore restore-asking role scan
    script|debug script|exists script|kill script|load script|show select sentinel|ckquorum
    sentinel|get-master-addr-by-name sentinel|get-primary-addr-by-name sentinel|info-cache
    sentinel|is-master-down-by-addr sentinel|is-primary-down-by-addr sentinel|master sentinel|masters sentinel|myid
    sentinel|pending-scripts sentinel|primaries sentinel|primary sentinel|replicas sentinel|sentinels sentinel|slaves
    slowlog|get slowlog|len slowlog|reset sort sort_ro subscribe time ts.mget ts.mrange ts.mrevrange ts.queryindex
    ts.querylabels unsubscribe unwatch wait waitaof
";

#[test]
fn every_command_is_audited_or_declared_not_to_be() {
    let mut unaudited = BTreeSet::new();
    for table in [CommandTable::new(FAMILIES), CommandTable::of(of_sentinel())] {
        for (_, entry) in table.iter() {
            let info = entry.info();
            let only_accesses_keys = !info.keys.is_empty() && !info.all_categories().has(Categories::DANGEROUS);
            let has_no_effect = matches!(entry.command.handler, Handler::Container(_)) || info.name == "help";
            if !only_accesses_keys && !has_no_effect && !is_audited(&entry.full_name) {
                unaudited.insert(entry.full_name.clone());
            }
        }
    }
    let declared = NOT_AUDITED.split_whitespace().map(String::from).collect();
    let wrong = Vec::from_iter(unaudited.symmetric_difference(&declared).cloned());
    assert!(wrong.is_empty(), "list each either here or in server/audit/commands.rs: {}", wrong.join(" "));
}
