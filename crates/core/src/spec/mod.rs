//! Command metadata: arity, flags, categories, key positions and arguments. COMMAND, ACL and the cluster's redirects
//! read it. Deliberately absent: what a command does (`commands`) and the table of names (`state`). The terms are
//! those of COMMAND DOCS and COMMAND INFO: <https://redis.io/docs/latest/commands/command-docs/>.

mod argument;
mod key;
mod properties;

pub use argument::{ArgKind, Argument, block, double, integer, key, oneof, pattern, string, token, unix_time};
pub use key::{Begin, Find, KeyFlags, KeySpec};
pub use properties::{Growth, GrowthOfRequest, Properties};

use crate::base::bits::bits;

bits! {
    /// Properties of a command, as COMMAND INFO shows them.
    Flags: u32 {
        WRITE = 0, "write";
        READONLY = 1, "readonly";
        DENYOOM = 2, "denyoom";
        ADMIN = 3, "admin";
        PUBSUB = 4, "pubsub";
        NOSCRIPT = 5, "noscript";
        BLOCKING = 6, "blocking";
        LOADING = 7, "loading";
        STALE = 8, "stale";
        SKIP_MONITOR = 9, "skip_monitor";
        SKIP_SLOWLOG = 10, "skip_slowlog";
        ASKING = 11, "asking";
        FAST = 12, "fast";
        NO_AUTH = 13, "no_auth";
        NO_MANDATORY_KEYS = 15, "no_mandatory_keys";
        NO_ASYNC_LOADING = 16, "no_async_loading";
        NO_MULTI = 17, "no_multi";
        ALLOW_BUSY = 18, "allow_busy";
        MOVABLEKEYS = 19, "movablekeys";
        SCRIPT_RUNNER = 20, "script_runner";
        SENTINEL = 21, "sentinel";
        ONLY_SENTINEL = 22, "only_sentinel";
        MODULE = 23, "module";
    }
}

bits! {
    /// ACL categories.
    Categories: u32 {
        KEYSPACE = 0, "keyspace";
        READ = 1, "read";
        WRITE = 2, "write";
        SET = 3, "set";
        SORTEDSET = 4, "sortedset";
        LIST = 5, "list";
        HASH = 6, "hash";
        STRING = 7, "string";
        BITMAP = 8, "bitmap";
        HYPERLOGLOG = 9, "hyperloglog";
        GEO = 10, "geo";
        STREAM = 11, "stream";
        PUBSUB = 12, "pubsub";
        ADMIN = 13, "admin";
        FAST = 14, "fast";
        SLOW = 15, "slow";
        BLOCKING = 16, "blocking";
        DANGEROUS = 17, "dangerous";
        CONNECTION = 18, "connection";
        TRANSACTION = 19, "transaction";
        SCRIPTING = 20, "scripting";
        ARRAY = 21, "array";
        BLOOM = 22, "bloom";
        CUCKOO = 23, "cuckoo";
        CMS = 24, "cms";
        TOPK = 25, "topk";
        TDIGEST = 26, "tdigest";
        JSON = 27, "json";
        SEARCH = 28, "search";
        TIMESERIES = 29, "timeseries";
        PATHHASH = 30, "pathhash";
    }
}

/// The chapter of the documentation that a command belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    Generic,
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Pubsub,
    Transactions,
    Connection,
    Server,
    Scripting,
    Hyperloglog,
    Cluster,
    Sentinel,
    Geo,
    Stream,
    Bitmap,
    Array,
    PathHash,
    /// Leases and rate limits, which Redis does not have.
    Cache,
    /// Commands that Redis provides through a module.
    Module,
}

impl Group {
    /// The name in COMMAND DOCS.
    pub const fn name(self) -> &'static str {
        match self {
            Group::Generic => "generic",
            Group::String => "string",
            Group::List => "list",
            Group::Set => "set",
            Group::SortedSet => "sorted-set",
            Group::Hash => "hash",
            Group::Pubsub => "pubsub",
            Group::Transactions => "transactions",
            Group::Connection => "connection",
            Group::Server => "server",
            Group::Scripting => "scripting",
            Group::Hyperloglog => "hyperloglog",
            Group::Cluster => "cluster",
            Group::Sentinel => "sentinel",
            Group::Geo => "geo",
            Group::Stream => "stream",
            Group::Bitmap => "bitmap",
            Group::Array => "array",
            Group::PathHash => "pathhash",
            Group::Cache => "cache",
            Group::Module => "module",
        }
    }
}

/// The number of arguments that a command takes, including its name. For a subcommand, both names are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    /// Exactly this many arguments.
    Exactly(u16),
    /// At least this many arguments.
    AtLeast(u16),
}

impl Arity {
    /// Whether a request with `count` arguments satisfies this arity.
    #[inline]
    pub const fn allows(self, count: usize) -> bool {
        match self {
            Arity::Exactly(n) => count == n as usize,
            Arity::AtLeast(n) => count >= n as usize,
        }
    }

    /// The arity as COMMAND INFO reports it. A minimum is reported as a negative number.
    pub const fn number(self) -> i64 {
        match self {
            Arity::Exactly(n) => n as i64,
            Arity::AtLeast(n) => -(n as i64),
        }
    }
}

/// A command's metadata.
#[derive(Clone, Copy, Debug)]
pub struct CommandInfo {
    /// The command's name in lower case. For a subcommand, it excludes the name of the container command.
    pub name: &'static str,
    /// Number of arguments.
    pub arity: Arity,
    /// The version that introduced the command: that of Redis, otherwise of Valkey, otherwise of Russet.
    pub since: &'static str,
    /// The command's group in COMMAND DOCS.
    pub group: Group,
    /// The time complexity.
    pub complexity: &'static str,
    /// A description in one sentence.
    pub summary: &'static str,
    /// The command's flags, as COMMAND INFO reports them.
    pub flags: Flags,
    /// The special treatment that the command needs.
    pub properties: Properties,
    /// Needed by a write that can add memory although it lacks the flag `DENYOOM`.
    pub growth: Option<GrowthOfRequest>,
    /// The ACL categories that are not implied by `flags`. `all_categories` returns the complete set.
    pub categories: Categories,
    /// The command's key specifications.
    pub keys: &'static [KeySpec],
    /// The command's arguments, for COMMAND DOCS.
    pub arguments: &'static [Argument],
    /// Hints for clients and proxies.
    pub tips: &'static [&'static str],
    /// The version that deprecated the command, and its replacement.
    pub deprecated: Option<(&'static str, &'static str)>,
    /// Is this a system command, meant for servers and tests instead of applications?
    pub is_internal: bool,
}

/// Default values for declarations, used as `..INFO`.
pub const INFO: CommandInfo = CommandInfo {
    name: "",
    arity: Arity::AtLeast(1),
    since: "1.0.0",
    group: Group::Generic,
    complexity: "O(1)",
    summary: "",
    flags: Flags::NONE,
    properties: Properties::NONE,
    growth: None,
    categories: Categories::NONE,
    keys: &[],
    arguments: &[],
    tips: &[],
    deprecated: None,
    is_internal: false,
};

impl CommandInfo {
    /// Whether the command has any of these properties.
    #[inline]
    pub const fn has(&self, properties: Properties) -> bool {
        self.properties.has(properties)
    }

    /// All ACL categories: the declared ones and those that follow from the flags.
    pub const fn all_categories(&self) -> Categories {
        if self.flags.has(Flags::MODULE) {
            // The commands of modules have only the categories that they declare.
            return self.categories;
        }
        let mut all = self.categories;
        let implied = [
            (Flags::WRITE, Categories::WRITE),
            (Flags::READONLY, Categories::READ),
            (Flags::ADMIN, Categories::ADMIN.or(Categories::DANGEROUS)),
            (Flags::PUBSUB, Categories::PUBSUB),
            (Flags::FAST, Categories::FAST),
            (Flags::BLOCKING, Categories::BLOCKING),
        ];
        let mut index = 0;
        while index < implied.len() {
            let (flag, category) = implied[index];
            // Commands that run scripts access data only indirectly, so they are in neither `@read` nor `@write`.
            let by_proxy = self.flags.has(Flags::SCRIPT_RUNNER) && (index < 2);
            if self.flags.has(flag) && !by_proxy {
                all = all.or(category);
            }
            index += 1;
        }
        if self.flags.has(Flags::FAST) { all } else { all.or(Categories::SLOW) }
    }

    /// The positions in `argv` of all keys, with their access flags. None if the key arguments are malformed.
    pub fn find_keys(&self, argv: &[&[u8]]) -> Option<Vec<(usize, KeyFlags)>> {
        const OVERWRITE: KeyFlags = KeyFlags::OW.or(KeyFlags::UPDATE);
        const READ: KeyFlags = KeyFlags::RO.or(KeyFlags::ACCESS);
        const READ_MODIFY: KeyFlags = KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE);
        let mut found: Vec<(usize, KeyFlags)> = Vec::new();
        for spec in self.keys {
            // Keys with an unknown or incomplete specification are found by the command-specific code below.
            if spec.begin == Begin::Unknown || spec.flags.has(KeyFlags::INCOMPLETE) {
                continue;
            }
            let positions = spec.positions(argv)?;
            found.extend(positions.into_iter().map(|at| (at, spec.flags)));
        }
        match self.name {
            "sort" => found.extend(key::store_of_sort(argv).map(|at| (at, OVERWRITE))),
            // If STORE or STOREDIST is repeated, the last occurrence names the destination key.
            "georadius" | "georadiusbymember" => {
                found.extend(key::store_of_georadius(argv).map(|at| (at, OVERWRITE)));
            }
            // STREAMS may also be the name of a group or consumer, so the options must be parsed.
            "xread" | "xreadgroup" => found.extend(key::streams_of_read(argv)?.map(|at| (at, READ))),
            // If the key argument is empty, the keys follow the KEYS keyword.
            "migrate" if argv.get(3).is_some_and(|key| key.is_empty()) => {
                found = key::keys_of_migrate(argv).map(|at| (at, self.keys[0].flags)).collect();
            }
            "set" if !key::set_reads(argv) => {
                let write = if key::compares_value(argv, 3) { KeyFlags::RW.or(KeyFlags::UPDATE) } else { OVERWRITE };
                for (_, flags) in &mut found {
                    *flags = write;
                }
            }
            "delex" if !key::compares_value(argv, 2) => {
                for (_, flags) in &mut found {
                    *flags = KeyFlags::RM.or(KeyFlags::DELETE);
                }
            }
            "set" => {
                for (_, flags) in &mut found {
                    *flags = READ_MODIFY;
                }
            }
            "bitfield" if !key::bitfield_writes(argv) => {
                for (_, flags) in &mut found {
                    *flags = READ;
                }
            }
            "bitfield" => {
                for (_, flags) in &mut found {
                    *flags = READ_MODIFY;
                }
            }
            _ => {}
        }
        Some(found)
    }

    /// The first key, last key (negative: from the end) and step, as COMMAND INFO reports them for old clients. They
    /// are derived from the key specifications that are plain index ranges.
    pub fn legacy_range(&self) -> (i64, i64, i64) {
        key::legacy_range(self.keys)
    }
}
