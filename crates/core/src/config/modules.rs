//! The Redis modules whose commands are built in, and the `loadmodule` lines that name them.

/// A Redis module whose commands are built into Russet.
#[derive(Clone, Copy, Debug)]
pub struct BuiltInModule {
    /// The name in MODULE LIST and INFO.
    pub name: &'static str,
    /// The version whose commands are implemented: major * 10000 + minor * 100 + patch.
    pub version: i64,
    /// The file names under which the module's shared library is distributed.
    files: &'static [&'static str],
}

/// All built-in modules.
pub const BUILT_IN_MODULES: [BuiltInModule; 4] = [
    BuiltInModule { name: "ReJSON", version: 81_000, files: &["rejson.so", "librejson.so", "libjson.so"] },
    BuiltInModule { name: "bf", version: 80_800, files: &["redisbloom.so", "rebloom.so"] },
    BuiltInModule { name: "search", version: 80_000, files: &["redisearch.so", "libsearch.so"] },
    BuiltInModule { name: "vectorset", version: 1, files: &["vset.so"] },
];

impl BuiltInModule {
    /// The module whose shared library this path names.
    pub fn of_path(path: &[u8]) -> Option<BuiltInModule> {
        let file = path.rsplit(|byte| *byte == b'/').next()?;
        BUILT_IN_MODULES.into_iter().find(|module| module.files.iter().any(|name| name.as_bytes() == file))
    }
}

/// Does this path name RedisTimeSeries? It is not built in, but the stock configuration of Redis 8 loads it.
pub fn is_time_series(path: &[u8]) -> bool {
    path.rsplit(|byte| *byte == b'/').next() == Some(b"redistimeseries.so")
}

/// The directive that a module argument sets. RedisBloom also accepts three older names.
pub(super) fn directive_of(argument: &[u8]) -> Option<Vec<u8>> {
    match argument.to_ascii_lowercase().as_slice() {
        b"error_rate" => Some(b"bf-error-rate".to_vec()),
        b"initial_size" => Some(b"bf-initial-size".to_vec()),
        b"cf_max_expansions" => Some(b"cf-max-expansions".to_vec()),
        name => (name.starts_with(b"bf-") || name.starts_with(b"cf-")).then(|| name.to_vec()),
    }
}
