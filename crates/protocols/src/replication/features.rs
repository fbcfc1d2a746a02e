//! The data features that some replicas lack. Such a replica skips a write that uses the feature, but acknowledges it,
//! so it looks healthy and can be promoted.
//!
//! When you add a feature:
//! - State in `Replica::assess_features` which replicas lack it.
//! - Recognize its writes in `Feature::of_write`. If their arguments do not reveal the feature, their handler calls
//!   `Propagation::note_feature` instead.
//! - Call `DataContext::check_replicas` in the commands that introduce it into the data.
//! - If a snapshot can contain it, add it to `older_replicas::stored_features`.

use std::collections::BTreeMap;
use std::fmt;

use crate::base::commit::ReplOffset;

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
    /// What the search catalog of Russet 0.3.0 lacks, such as synonyms, dictionaries and `LANGUAGE_FIELD`.
    SearchExtensions,
}

impl Feature {
    const ALL: [Feature; 7] = [
        Feature::MemberExpiry,
        Feature::BlessedKeys,
        Feature::CountMinCellSize,
        Feature::CountMinDecrement,
        Feature::VectorOptions,
        Feature::TimeSeriesOrSuggestions,
        Feature::SearchExtensions,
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
        }
    }

    /// The feature that a command of the replication stream needs, as far as its arguments reveal it.
    #[inline]
    pub fn of_write(argv: &[&[u8]]) -> Option<Feature> {
        const MEMBER_EXPIRY: [&str; 6] = ["saddex", "sexpire", "sexpireat", "spexpire", "spexpireat", "spersist"];
        let name = *argv.first()?;
        let is = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
        let has_prefix = |prefix: &[u8]| name.get(..prefix.len()).is_some_and(|head| head.eq_ignore_ascii_case(prefix));
        // This runs for every write. The length or the first letter of the name rules out most commands.
        if name.len() < "bless".len() {
            return None;
        }
        match name[0].to_ascii_lowercase() {
            b'b' if is("bless") => Some(Feature::BlessedKeys),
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
            b's' if MEMBER_EXPIRY.into_iter().any(is) => Some(Feature::MemberExpiry),
            b't' if has_prefix(b"ts.") => Some(Feature::TimeSeriesOrSuggestions),
            _ => None,
        }
    }
}

/// A set of features. It is displayed as their names, joined by `+`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeatureSet(u32);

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

    #[must_use]
    pub const fn with(self, feature: Feature) -> FeatureSet {
        FeatureSet(self.0 | (1 << feature as u32))
    }

    pub fn insert(&mut self, feature: Feature) {
        *self = self.with(feature);
    }

    #[must_use]
    pub fn union(self, other: FeatureSet) -> FeatureSet {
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
