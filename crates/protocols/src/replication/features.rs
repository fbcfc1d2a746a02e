//! The data features that some replicas lack. Such a replica skips a write that uses the feature, but acknowledges it,
//! so it looks healthy and can be promoted.
//!
//! A write that has an equivalent older form of about the same size is propagated in that form instead.
//!
//! When you add a feature:
//! - State in `Feature::since` or `Replica::assess_features` which replicas lack it.
//! - Recognize its writes in `Feature::of_write`. If their arguments do not reveal the feature, their handler calls
//!   `Propagation::note_feature` instead.
//! - Call `DataContext::check_replicas` in the commands that introduce it into the data.
//! - If a snapshot can contain it, add it to `older_replicas::stored_features`.

use std::collections::BTreeMap;
use std::fmt;

use crate::base::ReplOffset;

/// A major and a minor version.
pub(crate) type Release = (u32, u32);

const REDIS_8_0: Release = (8, 0);
pub(super) const REDIS_8_12: Release = (8, 12);
/// The values of `replica-assumed-rdb-version`, newest first, each with the release that it stands for if the replica
/// has shown that it is Redis 8. Redis 8.0 writes version 12 too, but needs no setting.
const ASSUMED_RELEASES: [(i32, Release); 5] =
    [(17, REDIS_8_12), (15, (8, 10)), (14, (8, 8)), (13, (8, 6)), (12, (8, 2))];

/// The value of `replica-assumed-rdb-version` that describes replicas of this Redis release. None if no value allows
/// more commands than the default without allowing too many.
pub fn rdb_version_to_assume(release: Release) -> Option<i32> {
    if release == (7, 4) {
        return Some(12);
    }
    ASSUMED_RELEASES.into_iter().find(|(_, first)| release >= *first).map(|(version, _)| version)
}

/// The oldest release that a Redis replica can have. Only Redis 8 offers an RDB channel.
pub(super) fn oldest_redis_release(assumed_rdb_version: i32, offers_rdb_channel: bool) -> Release {
    if assumed_rdb_version == 12 && !offers_rdb_channel {
        return (7, 4);
    }
    match ASSUMED_RELEASES.into_iter().find(|(version, _)| assumed_rdb_version >= *version) {
        Some((_, release)) => release,
        None if offers_rdb_channel => REDIS_8_0,
        None => (7, 0),
    }
}

/// The first release of each server that has a feature; None if no release has it.
struct Since {
    redis: Option<Release>,
    valkey: Option<Release>,
}

/// A feature whose writes an older replica would skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// The expiry of set members.
    MemberExpiry,
    /// Keys that are exempt from eviction.
    BlessedKeys,
    /// The `CELL_SIZE` option of count-min sketches.
    CountMinCellSize,
    /// Negative increments in count-min sketches.
    CountMinDecrement,
    /// `SVS-VAMANA` and `COMPRESSION` in the vector fields of a search index.
    VectorOptions,
    /// Time series and suggestion dictionaries. A replica supports both or neither.
    TimeSeriesOrSuggestions,
    /// Additions to the search catalog, such as synonyms, dictionaries and `LANGUAGE_FIELD`.
    SearchExtensions,
    /// The expiry of hash fields.
    FieldExpiry,
    /// HSETEX, which came later than `FieldExpiry`.
    Hsetex,
    /// Vector sets.
    VectorSets,
    /// `DIFF`, `DIFF1`, `ANDOR` and `ONE` in BITOP.
    BitOperations,
    /// `KEEPREF`, `DELREF` and `ACKED` in XADD and XTRIM.
    TrimReferences,
    /// XDELEX and XACKDEL. Russet only forwards them; its own are propagated as XDEL and XACK.
    Xdelex,
    /// MSETEX. Russet only forwards it; its own is propagated as MSET or SET.
    Msetex,
    /// XCFGSET, and `IDMP` and `IDMPAUTO` in XADD.
    StreamIdempotency,
    /// XIDMPRECORD, which came later than `StreamIdempotency`.
    Xidmprecord,
    /// XNACK.
    Xnack,
    /// Arrays.
    Arrays,
    /// `AGGREGATE COUNT` in ZUNIONSTORE and ZINTERSTORE.
    AggregateCount,
    /// LMOVEM and BLMOVEM.
    Lmovem,
    /// Native bitmaps.
    Bitmaps,
    /// Path hashes.
    PathHashes,
    /// The form of XCLAIM with which Valkey restores a pending entry whose message is deleted. Russet only forwards it.
    DeletedPending,
    /// A payload of RESTORE with the RDB version 11.
    Payload11,
    /// A payload with the version 12.
    Payload12,
    /// A payload with a version from 13 to 15.
    Payload15,
    /// A payload with a later version of Redis.
    Payload17,
    /// A payload in the format of Valkey 9.
    ValkeyPayload,
}

impl Feature {
    /// The features that Russet's replicas announce with `REPLCONF capa` and their name.
    pub const NAMED_CAPABILITIES: [Feature; 3] = [Feature::Bitmaps, Feature::PathHashes, Feature::DeletedPending];

    const ALL: [Feature; 28] = [
        Feature::MemberExpiry,
        Feature::BlessedKeys,
        Feature::CountMinCellSize,
        Feature::CountMinDecrement,
        Feature::VectorOptions,
        Feature::TimeSeriesOrSuggestions,
        Feature::SearchExtensions,
        Feature::FieldExpiry,
        Feature::Hsetex,
        Feature::VectorSets,
        Feature::BitOperations,
        Feature::TrimReferences,
        Feature::Xdelex,
        Feature::Msetex,
        Feature::StreamIdempotency,
        Feature::Xidmprecord,
        Feature::Xnack,
        Feature::Arrays,
        Feature::AggregateCount,
        Feature::Lmovem,
        Feature::Bitmaps,
        Feature::PathHashes,
        Feature::DeletedPending,
        Feature::Payload11,
        Feature::Payload12,
        Feature::Payload15,
        Feature::Payload17,
        Feature::ValkeyPayload,
    ];

    /// The name in INFO and in the log.
    pub fn name(self) -> &'static str {
        match self {
            Feature::MemberExpiry => "member-expiry",
            Feature::BlessedKeys => "blessed-keys",
            Feature::CountMinCellSize => "count-min-cell-size",
            Feature::CountMinDecrement => "count-min-decrement",
            Feature::VectorOptions => "vector-options",
            Feature::TimeSeriesOrSuggestions => "time-series-or-suggestions",
            Feature::SearchExtensions => "search-extensions",
            Feature::FieldExpiry => "field-expiry",
            Feature::Hsetex => "hsetex",
            Feature::VectorSets => "vector-sets",
            Feature::BitOperations => "bit-operations",
            Feature::TrimReferences => "trim-references",
            Feature::Xdelex => "xdelex",
            Feature::Msetex => "msetex",
            Feature::StreamIdempotency => "stream-idempotency",
            Feature::Xidmprecord => "xidmprecord",
            Feature::Xnack => "xnack",
            Feature::Arrays => "arrays",
            Feature::AggregateCount => "aggregate-count",
            Feature::Lmovem => "lmovem",
            Feature::Bitmaps => "bitmaps",
            Feature::PathHashes => "path-hashes",
            Feature::DeletedPending => "deleted-pending",
            Feature::Payload11 => "payload-11",
            Feature::Payload12 => "payload-12",
            Feature::Payload15 => "payload-15",
            Feature::Payload17 => "payload-17",
            Feature::ValkeyPayload => "valkey-payload",
        }
    }

    /// The first releases of Redis and Valkey that have the feature. None for the features of
    /// `CAPA_REDIS_8_12` and `CAPA_TIMESERIES`. Every Russet has the others, except for `NAMED_CAPABILITIES`.
    fn since(self) -> Option<Since> {
        let (redis, valkey) = match self {
            Feature::MemberExpiry
            | Feature::BlessedKeys
            | Feature::CountMinCellSize
            | Feature::CountMinDecrement
            | Feature::VectorOptions
            | Feature::TimeSeriesOrSuggestions
            | Feature::SearchExtensions => return None,
            Feature::Payload11 => (Some((7, 2)), Some((7, 2))),
            Feature::FieldExpiry => (Some((7, 4)), Some((9, 0))),
            Feature::Payload12 => (Some((7, 4)), None),
            Feature::Hsetex => (Some((8, 0)), Some((9, 0))),
            Feature::VectorSets => (Some((8, 0)), None),
            Feature::BitOperations | Feature::TrimReferences => (Some((8, 2)), None),
            Feature::Xdelex => (Some((8, 2)), Some((9, 2))),
            Feature::Msetex => (Some((8, 4)), Some((9, 1))),
            Feature::StreamIdempotency => (Some((8, 6)), None),
            Feature::Xidmprecord | Feature::Xnack | Feature::Arrays | Feature::AggregateCount => (Some((8, 8)), None),
            Feature::Lmovem | Feature::Payload15 => (Some((8, 10)), None),
            Feature::Bitmaps | Feature::Payload17 => (Some(REDIS_8_12), None),
            Feature::PathHashes | Feature::DeletedPending => (None, Some((9, 2))),
            Feature::ValkeyPayload => (None, Some((9, 0))),
        };
        Some(Since { redis, valkey })
    }

    /// Advice on the setting that enables the feature for a Redis replica whose handshake does not show its release.
    pub fn advice_for_redis(self) -> Option<String> {
        let release = match self.since() {
            Some(since) => since.redis?,
            None if self == Feature::TimeSeriesOrSuggestions => return None,
            None => REDIS_8_12,
        };
        if release == REDIS_8_0 {
            return Some("if it runs Redis 8, set repl-rdb-channel yes on it".to_owned());
        }
        if release == (7, 4) {
            return Some(
                "if it runs Redis 8, set repl-rdb-channel yes on it; if 7.4, set replica-assumed-rdb-version 12"
                    .to_owned(),
            );
        }
        let (major, minor) = release;
        let version = rdb_version_to_assume(release)?;
        Some(format!("if it runs Redis {major}.{minor} or later, set replica-assumed-rdb-version {version}"))
    }

    /// The feature that a command of the replication stream needs, as far as its arguments reveal it.
    #[inline]
    pub fn of_write(argv: &[&[u8]]) -> Option<Feature> {
        const MEMBER_EXPIRY: [&str; 6] = ["saddex", "sexpire", "sexpireat", "spexpire", "spexpireat", "spersist"];
        const FIELD_EXPIRY: [&str; 5] = ["hexpire", "hexpireat", "hpexpire", "hpexpireat", "hpersist"];
        let name = *argv.first()?;
        let is = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
        let has_prefix = |prefix: &[u8]| name.get(..prefix.len()).is_some_and(|head| head.eq_ignore_ascii_case(prefix));
        // This runs for every write. The length or the first letter of the name rules out most commands.
        if name.len() < "bless".len() {
            return None;
        }
        match name[0].to_ascii_lowercase() {
            b'a' if has_prefix(b"ar") => Some(Feature::Arrays),
            b'b' if is("bless") => Some(Feature::BlessedKeys),
            b'b' if is("bitconvert") || is("bitroarop") => Some(Feature::Bitmaps),
            b'c' if is("cms.initbydim") || is("cms.initbyprob") => {
                // The only option after the key and the two dimensions is CELL_SIZE.
                let has_cell_size = argv.len() > 4;
                has_cell_size.then_some(Feature::CountMinCellSize)
            }
            b'c' if is("cms.incrby") => {
                // The syntax is `CMS.INCRBY key item increment [item increment ...]`.
                let mut increments = argv.iter().skip(3).step_by(2);
                let has_decrement = increments.any(|increment| increment.starts_with(b"-"));
                has_decrement.then_some(Feature::CountMinDecrement)
            }
            b'f' if has_prefix(b"ft.sug") => Some(Feature::TimeSeriesOrSuggestions),
            b'h' if is("hsetex") => Some(Feature::Hsetex),
            b'h' if FIELD_EXPIRY.into_iter().any(is) => Some(Feature::FieldExpiry),
            b'l' if is("lmovem") => Some(Feature::Lmovem),
            b'm' if is("msetex") => Some(Feature::Msetex),
            b'p' if has_prefix(b"ph") => Some(Feature::PathHashes),
            b's' if MEMBER_EXPIRY.into_iter().any(is) => Some(Feature::MemberExpiry),
            b't' if has_prefix(b"ts.") => Some(Feature::TimeSeriesOrSuggestions),
            b'x' if is("xdelex") || is("xackdel") => Some(Feature::Xdelex),
            b'x' if is("xcfgset") => Some(Feature::StreamIdempotency),
            b'x' if is("xidmprecord") => Some(Feature::Xidmprecord),
            b'x' if is("xnack") => Some(Feature::Xnack),
            _ => None,
        }
    }
}

/// A set of features. It is displayed as their names, joined by `+`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeatureSet(u32);

const _: () = assert!(Feature::ALL.len() <= u32::BITS as usize);

impl FeatureSet {
    pub const EMPTY: FeatureSet = FeatureSet(0);
    /// The features that a replica announces with `REPLCONF capa redis-8.12`.
    pub(crate) const CAPA_REDIS_8_12: FeatureSet = FeatureSet::EMPTY
        .with(Feature::MemberExpiry)
        .with(Feature::BlessedKeys)
        .with(Feature::CountMinCellSize)
        .with(Feature::CountMinDecrement)
        .with(Feature::VectorOptions);
    /// The features that a replica announces with `REPLCONF capa timeseries`.
    pub(crate) const CAPA_TIMESERIES: FeatureSet =
        FeatureSet::EMPTY.with(Feature::TimeSeriesOrSuggestions).with(Feature::SearchExtensions);

    /// The features that this release of Redis lacks, of those that no capability announces.
    pub(super) fn missing_in_redis(release: Release) -> FeatureSet {
        FeatureSet::missing_in(release, |since| since.redis)
    }

    /// Likewise for Valkey.
    pub(super) fn missing_in_valkey(release: Release) -> FeatureSet {
        FeatureSet::missing_in(release, |since| since.valkey)
    }

    /// The `Feature::NAMED_CAPABILITIES` that a Russet replica has not announced.
    pub(super) fn missing_in_russet(announced: FeatureSet) -> FeatureSet {
        let missing = Feature::NAMED_CAPABILITIES.into_iter().filter(|feature| !announced.contains(*feature));
        missing.fold(FeatureSet::EMPTY, FeatureSet::with)
    }

    fn missing_in(release: Release, first_release: fn(Since) -> Option<Release>) -> FeatureSet {
        let mut missing = FeatureSet::EMPTY;
        for feature in Feature::ALL {
            let Some(since) = feature.since() else { continue };
            if first_release(since).is_none_or(|first| release < first) {
                missing.insert(feature);
            }
        }
        missing
    }

    #[must_use]
    pub(crate) const fn with(self, feature: Feature) -> FeatureSet {
        FeatureSet(self.0 | (1 << feature as u32))
    }

    pub fn insert(&mut self, feature: Feature) {
        *self = self.with(feature);
    }

    #[must_use]
    pub(crate) fn union(self, other: FeatureSet) -> FeatureSet {
        FeatureSet(self.0 | other.0)
    }

    #[must_use]
    pub fn intersection(self, other: FeatureSet) -> FeatureSet {
        FeatureSet(self.0 & other.0)
    }

    pub fn contains(self, feature: Feature) -> bool {
        self.with(feature) == self
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self == FeatureSet::EMPTY
    }

    pub fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.into_iter().filter(move |feature| self.contains(*feature))
    }
}

impl fmt::Display for FeatureSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.iter().map(Feature::name).collect();
        f.write_str(&names.join("+"))
    }
}

/// For each feature, the offset in a replication log after which no write uses it.
#[derive(Default)]
pub(super) struct LastUses(BTreeMap<Feature, ReplOffset>);

impl LastUses {
    pub(super) fn record(&mut self, features: FeatureSet, end: ReplOffset) {
        for feature in features.iter() {
            self.0.insert(feature, end);
        }
    }

    /// The features that are used after `offset`.
    pub(super) fn after(&self, offset: ReplOffset) -> FeatureSet {
        let mut features = FeatureSet::EMPTY;
        for (&feature, &end) in &self.0 {
            if end > offset {
                features.insert(feature);
            }
        }
        features
    }
}
