//! The encoding of a shard's result for another node.
//!
//! Nodes exchange a `Partial`, whose variants are fixed by the protocol. A result that `Partial` cannot express is
//! serialized as an `Envelope`, whose bytes take the place of the rows in a `Partial::Aggregate`. The receiver knows
//! from its own request which of the two forms to expect.

use serde::{Deserialize, Serialize};

use super::{Outcome, Plan, Profile, Request, ShardResult, unexpected_result};
use crate::aggregate;
use crate::index::spelling;
use crate::plan::Partial;
use crate::resp::CommandError;
use crate::schema::Summary;

/// The postcard format identifies fields by their position, so no field may be added.
#[derive(Serialize, Deserialize)]
struct Envelope {
    body: Body,
    profile: Option<Profile>,
}

/// The postcard format identifies variants by their position, so new ones must be appended.
#[derive(Serialize, Deserialize)]
enum Body {
    Partial(Partial),
    Info { summary: Summary, all_cursors: u64 },
    Hybrid([aggregate::Partial; 2]),
    Spelling(spelling::Partial),
}

impl ShardResult {
    /// Converts the result to the form that travels between nodes.
    pub fn encode(self) -> Partial {
        match Body::from(self.outcome) {
            Body::Partial(partial) if self.profile.is_none() => partial,
            body => {
                let envelope = Envelope { body, profile: self.profile };
                let bytes = postcard::to_vec(&envelope).expect("an envelope has only sequences of known length");
                Partial::Aggregate(aggregate::Partial::carrying(bytes))
            }
        }
    }

    /// The inverse of `encode`, for a shard's response to `plan`.
    pub fn decode(plan: &Plan, partial: Partial) -> Result<ShardResult, CommandError> {
        let envelope = match partial {
            _ if !needs_envelope(plan) => Envelope { body: Body::Partial(partial), profile: None },
            Partial::Aggregate(carrier) => postcard::from_bytes(carrier.carried()).map_err(|_| unexpected_result())?,
            Partial::Search(_) | Partial::Reserved | Partial::TagValues(_) => return Err(unexpected_result()),
        };
        Ok(ShardResult { outcome: envelope.body.try_into()?, profile: envelope.profile })
    }
}

fn needs_envelope(plan: &Plan) -> bool {
    match plan.request {
        Request::Search(_) | Request::Aggregate(_) | Request::TagValues(_) => plan.is_profiled,
        Request::Hybrid(_) | Request::Spelling(_) | Request::Info => true,
    }
}

impl From<Outcome> for Body {
    fn from(outcome: Outcome) -> Body {
        match outcome {
            Outcome::Search(partial) => Body::Partial(Partial::Search(partial)),
            Outcome::Aggregate(partial) => Body::Partial(Partial::Aggregate(partial)),
            Outcome::TagValues(partial) => Body::Partial(Partial::TagValues(partial)),
            Outcome::Info { summary, all_cursors } => Body::Info { summary, all_cursors },
            Outcome::Hybrid(partials) => Body::Hybrid(partials),
            Outcome::Spelling(partial) => Body::Spelling(partial),
        }
    }
}

impl TryFrom<Body> for Outcome {
    type Error = CommandError;

    fn try_from(body: Body) -> Result<Outcome, CommandError> {
        Ok(match body {
            Body::Partial(Partial::Search(partial)) => Outcome::Search(partial),
            Body::Partial(Partial::Aggregate(partial)) => Outcome::Aggregate(partial),
            Body::Partial(Partial::TagValues(partial)) => Outcome::TagValues(partial),
            Body::Partial(Partial::Reserved) => return Err(unexpected_result()),
            Body::Info { summary, all_cursors } => Outcome::Info { summary, all_cursors },
            Body::Hybrid(partials) => Outcome::Hybrid(partials),
            Body::Spelling(partial) => Outcome::Spelling(partial),
        })
    }
}
