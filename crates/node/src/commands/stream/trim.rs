//! The trimming options of XADD and XTRIM, and the propagation of a trim.

use crate::keyspace::Notify;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::state::DataContext;
use crate::state::context::integer;
use crate::storage::stream::trimmed::Trimmed;
use crate::storage::stream::{References, Stream, StreamId, Threshold, Trim};

use super::id;

/// Without LIMIT, approximate trimming removes at most this many full nodes' worth of entries.
const NODES_MAX: u64 = 100;
/// The upper bound of that default limit, in entries.
const LIMIT_MAX: u64 = 1_000_000;

/// MAXLEN or MINID as it was given.
#[derive(Clone, Copy, Debug)]
pub(super) struct Strategy {
    threshold: Threshold,
    is_approximate: bool,
    /// The argument index of the threshold. `has_operator` is whether `=` or `~` precedes it.
    at: usize,
    has_operator: bool,
}

/// The trimming options: those before the ID of XADD, or all options of XTRIM.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TrimOptions {
    strategy: Option<Strategy>,
    limit: Option<u64>,
    references: Option<References>,
    /// The argument index of `references`.
    references_at: usize,
}

impl TrimOptions {
    /// Parses a trimming option at `at`, if there is one. Returns the index of the next argument.
    pub(crate) fn take(&mut self, argv: &[&[u8]], at: usize) -> Result<Option<usize>, CommandError> {
        let word = argv[at].to_ascii_uppercase();
        let has_more = at + 1 < argv.len();
        match word.as_slice() {
            b"MAXLEN" | b"MINID" if has_more => {
                if self.strategy.is_some() {
                    return Err(CommandError::err(
                        "syntax error, MAXLEN and MINID options at the same time are not compatible",
                    ));
                }
                let operator = argv.get(at + 2).and(argv.get(at + 1)).filter(|arg| matches!(**arg, b"~" | b"="));
                let place = at + 1 + usize::from(operator.is_some());
                let threshold = if word == b"MAXLEN" {
                    let len = u64::try_from(integer(argv[place])?);
                    Threshold::MaxLen(len.map_err(|_| CommandError::err("The MAXLEN argument must be >= 0."))?)
                } else {
                    Threshold::MinId(id(argv[place], 0)?)
                };
                let is_approximate = operator.is_some_and(|operator| *operator == b"~");
                self.strategy =
                    Some(Strategy { threshold, is_approximate, at: place, has_operator: operator.is_some() });
                Ok(Some(place + 1))
            }
            b"LIMIT" if has_more => {
                let limit = u64::try_from(integer(argv[at + 1])?);
                self.limit = Some(limit.map_err(|_| CommandError::err("The LIMIT argument must be >= 0."))?);
                Ok(Some(at + 2))
            }
            _ => match references(argv[at]) {
                Some(references) if self.references.is_none() => {
                    self.references = Some(references);
                    self.references_at = at;
                    Ok(Some(at + 1))
                }
                _ => Ok(None),
            },
        }
    }

    /// Rejects incompatible options.
    pub(crate) fn check(&self, is_repeated: bool) -> Result<(), CommandError> {
        let is_approximate = self.strategy.map(|strategy| strategy.is_approximate);
        match (self.limit, is_approximate) {
            (Some(_), None) => {
                Err(CommandError::err("syntax error, LIMIT cannot be used without specifying a trimming strategy"))
            }
            // A propagated trim has the exact resulting length but keeps its LIMIT, so replay must accept both.
            (Some(_), Some(false)) if !is_repeated => {
                Err(CommandError::err("syntax error, LIMIT cannot be used without the special ~ option"))
            }
            _ => Ok(()),
        }
    }

    /// The requested trim, if any.
    pub(crate) fn trim(&self, cx: &mut DataContext<'_>) -> Option<Trim> {
        let strategy = self.strategy?;
        let usual = match u64::try_from(cx.config.stream_node_max_entries) {
            Ok(0) | Err(_) => NODES_MAX * 100,
            Ok(entries) => entries.saturating_mul(NODES_MAX).min(LIMIT_MAX),
        };
        Some(Trim {
            threshold: strategy.threshold,
            approximate: strategy.is_approximate.then(|| self.limit.unwrap_or(usual)),
            references: self.references.unwrap_or(References::Keep),
            stops_early: cx.db.keyspace().uses_legacy_results(),
        })
    }

    /// Whether the trim depends on DELREF or ACKED, for which there is no older form. KEEPREF is the default.
    fn examines_references(&self) -> bool {
        self.strategy.is_some() && matches!(self.references, Some(References::Delete | References::Acknowledged))
    }

    /// Refuses a trim that a replica could not apply.
    #[inline]
    pub(crate) fn check_replicas(&self, cx: &DataContext<'_>) -> Result<(), CommandError> {
        if self.examines_references() {
            cx.check_replicas(Feature::TrimReferences, "Trimming with DELREF or ACKED")?;
        }
        Ok(())
    }

    /// Records whether replicas receive a reference policy.
    #[inline]
    pub(crate) fn note_feature(&self, cx: &mut DataContext<'_>) {
        if self.references.is_none() {
            return;
        }
        // A replica forwards its master's request unchanged. Only a master knows of older replicas.
        let may_be_forwarded = cx.is_repeated() && !cx.has_replica_without(Feature::TrimReferences);
        if may_be_forwarded || self.examines_references() {
            cx.propagation.note_feature(Feature::TrimReferences);
        }
    }

    /// Whether the propagated form of the options can differ from the request.
    pub(crate) fn is_rewritten(&self) -> bool {
        self.references.is_some() || self.depends_on_nodes()
    }

    /// Propagates `argv`, without a reference policy that has no effect.
    pub(crate) fn propagate(&self, cx: &mut DataContext<'_>, argv: &[Vec<u8>]) {
        let mut argv: Vec<&[u8]> = argv.iter().map(Vec::as_slice).collect();
        if self.references.is_some() && !self.examines_references() {
            argv.remove(self.references_at);
        }
        cx.propagate_as(&argv);
    }

    /// Rewrites the trim in `argv`, so that it has the same result on a stream with other nodes.
    pub(crate) fn rewrite_as_exact(&self, stream: &Stream, trimmed: Trimmed, argv: &mut [Vec<u8>]) {
        let Some(strategy) = self.strategy else { return };
        if !self.depends_on_nodes() {
            return;
        }
        let (keyword, threshold) = match self.exact_threshold(strategy.threshold, stream, trimmed) {
            Threshold::MaxLen(len) => ("MAXLEN", len.to_string()),
            Threshold::MinId(id) => ("MINID", id.to_string()),
        };
        let keyword_at = strategy.at - 1 - usize::from(strategy.has_operator);
        if !argv[keyword_at].eq_ignore_ascii_case(keyword.as_bytes()) {
            argv[keyword_at] = keyword.into();
        }
        if strategy.has_operator {
            argv[strategy.at - 1] = b"=".to_vec();
        }
        argv[strategy.at] = threshold.into_bytes();
    }

    /// The threshold with which an exact trim removes the same entries.
    fn exact_threshold(&self, requested: Threshold, stream: &Stream, trimmed: Trimmed) -> Threshold {
        match (self.references.unwrap_or(References::Keep), requested) {
            (References::Keep | References::Delete, Threshold::MaxLen(_)) => Threshold::MaxLen(stream.len()),
            (References::Keep, Threshold::MinId(_)) => {
                // Use the first stored entry, even if it is marked deleted: everything before it was trimmed.
                let first = stream.nodes().next().map_or(StreamId::MAX, |(id, _)| id);
                Threshold::MinId(first)
            }
            _ => match trimmed.last {
                Some(last) => last.next().map_or(Threshold::MaxLen(0), Threshold::MinId),
                None => Threshold::MinId(StreamId::MIN),
            },
        }
    }

    /// Does the result depend on how the entries are divided into nodes? That of MAXLEN with ACKED does on a
    /// replica (`Trim::stops_early`).
    fn depends_on_nodes(&self) -> bool {
        let Some(strategy) = self.strategy else { return false };
        let is_by_length = matches!(strategy.threshold, Threshold::MaxLen(_));
        strategy.is_approximate || (is_by_length && self.references == Some(References::Acknowledged))
    }
}

/// Parses the option KEEPREF, DELREF or ACKED.
pub(super) fn references(word: &[u8]) -> Option<References> {
    match word.to_ascii_uppercase().as_slice() {
        b"KEEPREF" => Some(References::Keep),
        b"DELREF" => Some(References::Delete),
        b"ACKED" => Some(References::Acknowledged),
        _ => None,
    }
}

/// Emits the keyspace event for trimmed entries.
pub(super) fn notify_trimmed(cx: &mut DataContext<'_>, key: &[u8], trimmed: u64) {
    if trimmed > 0 {
        cx.db.notify(Notify::STREAM, "xtrim", key);
        cx.db.modified_times(key, trimmed);
    }
}

/// Copies a request so that it can be rewritten for propagation.
pub(super) fn owned(argv: &[&[u8]]) -> Vec<Vec<u8>> {
    argv.iter().map(|arg| arg.to_vec()).collect()
}
