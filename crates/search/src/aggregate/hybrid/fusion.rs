//! The score of a document in FT.HYBRID, and its explanation.

use super::slot;
use crate::aggregate::value::Value;
use crate::results::load::format_number;
use crate::schema::Metric;

/// A document's rank, from 1, and its score in the text search; then its rank and distance in the vector search.
pub(crate) type Ranks = [Option<(usize, f64)>; 2];

pub(crate) struct Fusion {
    pub(crate) method: Method,
    pub(crate) metric: Metric,
    /// The names of the two searches in explanations.
    pub(crate) labels: [String; 2],
    pub(crate) explains: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Method {
    /// Reciprocal rank fusion, with its constant.
    Rrf(f64),
    /// A weighted sum of the scores, with ALPHA and BETA.
    Linear([f64; 2]),
}

impl Fusion {
    /// Fills the slots of the scores and of the explanation.
    pub(crate) fn score(&self, mut ranks: Ranks, row: &mut [Value]) {
        if let Some((_, distance)) = &mut ranks[1] {
            *distance = match self.metric {
                Metric::L2 => 1.0 / (1.0 + *distance),
                // Both distances are one minus a similarity.
                Metric::Cosine | Metric::InnerProduct => (2.0 - *distance) / 2.0,
            };
        }
        let share = |side: usize| match (ranks[side], self.method) {
            (Some((rank, _)), Method::Rrf(constant)) => 1.0 / (constant + rank as f64),
            // The infinite distance of an undefined vector adds nothing.
            (Some((_, score)), Method::Linear(weights)) if score.is_finite() => weights[side] * score,
            _ => 0.0,
        };
        let fused = share(0) + share(1);
        for (slot, rank) in slot::SCORES.into_iter().zip(ranks) {
            row[slot] = rank.map_or(Value::Missing, |(_, score)| Value::Number(score));
        }
        row[slot::FUSED] = Value::Number(fused);
        if !self.explains {
            return;
        }
        let text = |text: String| Value::text(text.as_bytes());
        let part = |side: usize| match (ranks[side], &self.labels[side], ["text", "vector"][side]) {
            (Some((rank, score)), label, name) => {
                let [score, share] = [score, share(side)].map(format_number);
                text(format!("{name} rank {rank}, score {score} ({label}): adds {share}"))
            }
            (None, label, name) => text(format!("{name}: no match ({label})")),
        };
        let method = match self.method {
            Method::Rrf(constant) => format!("RRF with constant {constant}"),
            Method::Linear([alpha, beta]) => format!("LINEAR with alpha {alpha} and beta {beta}"),
        };
        let tree =
            [text(format!("final score {}: {method}", format_number(fused))), Value::List([part(0), part(1)].into())];
        row[slot::EXPLANATION] = Value::List([Value::Number(fused), Value::List(tree.into())].into());
    }
}
