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

/// The built-in modules other than `timeseries`.
pub const BUILT_IN_MODULES: [BuiltInModule; 5] = [
    BuiltInModule { name: "ReJSON", version: 81_000, files: &["rejson.so", "librejson.so", "libjson.so", "json.so"] },
    BuiltInModule { name: "bf", version: 80_800, files: &["redisbloom.so", "rebloom.so"] },
    BuiltInModule { name: "search", version: 80_000, files: &["redisearch.so", "libsearch.so"] },
    TIME_SERIES,
    BuiltInModule { name: "vectorset", version: 1, files: &["vset.so"] },
];

const TIME_SERIES: BuiltInModule =
    BuiltInModule { name: "timeseries", version: 81_000, files: &["redistimeseries.so"] };

impl BuiltInModule {
    /// The module whose shared library this path names.
    pub fn of_path(path: &[u8]) -> Option<BuiltInModule> {
        let file = path.rsplit(|byte| *byte == b'/').next()?;
        BUILT_IN_MODULES.into_iter().find(|module| module.files.iter().any(|name| name.as_bytes() == file))
    }
}

/// Does this path name RedisTimeSeries?
pub(crate) fn is_time_series(path: &[u8]) -> bool {
    BuiltInModule::of_path(path).is_some_and(|module| module.name == TIME_SERIES.name)
}

/// Do these words of a `loadmodule` line have arguments that set directives? CONFIG REWRITE writes the directives
/// instead, because the arguments would override them at the next start.
pub(super) fn sets_directives(words: &[Vec<u8>]) -> bool {
    let [path, _, ..] = words else { return false };
    BuiltInModule::of_path(path).is_some_and(|module| module.name == "bf" || module.name == TIME_SERIES.name)
}

/// The directive that an argument of RedisTimeSeries sets, such as `RETENTION_POLICY`.
pub(super) fn time_series_directive(argument: &[u8]) -> Vec<u8> {
    let name = String::from_utf8_lossy(argument).to_ascii_lowercase().replace('_', "-");
    format!("ts-{}", name.strip_prefix("ts-").unwrap_or(&name).replace("chunk-type", "encoding")).into_bytes()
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
