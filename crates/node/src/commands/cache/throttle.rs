//! CL.THROTTLE: rate limiting by the generic cell rate algorithm (GCRA), with the interface of redis-cell.
//!
//! The key holds the theoretical arrival time: the moment at which the limiter is back at full capacity, in nanoseconds
//! since the epoch. The key expires at that moment.

use crate::base::number::parse_i64;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext};
use crate::storage::{EntryRef, NewValue, Type, Value};
use crate::types;

use super::store;

const SECOND_NS: u64 = 1_000_000_000;
const MILLISECOND_NS: u64 = 1_000_000;

pub(super) const THROTTLE: Command = Command {
    info: CommandInfo {
        name: "cl.throttle",
        arity: Arity::AtLeast(5),
        since: "0.2.0",
        group: Group::Cache,
        complexity: "O(1)",
        summary: "Applies a rate limit to a key.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        categories: Categories::STRING,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            integer("max-burst"),
            integer("count"),
            integer("period"),
            integer("quantity").optional(),
        ],
        ..INFO
    },
    handler: Handler::Server(throttle),
};

/// A rate limit. The current time plus `capacity_ns` fits an `i64`.
struct Quota {
    /// The most tokens that can be taken at once.
    limit: u64,
    /// The time in which one token is replenished; positive.
    interval_ns: u64,
    /// The time in which all tokens are replenished.
    capacity_ns: u64,
}

struct Decision {
    is_limited: bool,
    /// The time until a retry can succeed. None if the request is allowed, or can never be allowed.
    retry_after_ns: Option<u64>,
    reset_after_ns: u64,
}

impl Quota {
    fn new(max_burst: u64, count: u64, period_seconds: u64, now_ns: u64) -> Option<Quota> {
        let interval_ns = (u128::from(period_seconds) * u128::from(SECOND_NS)).checked_div(u128::from(count))?;
        let interval_ns = u64::try_from(interval_ns).ok().filter(|&ns| ns > 0)?;
        let limit = max_burst.checked_add(1)?;
        let capacity_ns = interval_ns.checked_mul(limit)?;
        i64::try_from(now_ns.checked_add(capacity_ns)?).ok()?;
        Some(Quota { limit, interval_ns, capacity_ns })
    }

    /// `used_ns` is the time until the limiter is at full capacity. It exceeds `capacity_ns` after a limit was lowered.
    /// A negative quantity returns tokens.
    fn decide(&self, used_ns: u64, quantity: i64) -> Decision {
        let Ok(quantity) = u64::try_from(quantity) else {
            let reset_after_ns = used_ns.saturating_sub(quantity.unsigned_abs().saturating_mul(self.interval_ns));
            return Decision { is_limited: false, retry_after_ns: None, reset_after_ns };
        };
        if quantity > self.limit {
            return Decision { is_limited: true, retry_after_ns: None, reset_after_ns: used_ns };
        }
        // Both terms are below 2^63.
        let wanted_ns = used_ns + quantity * self.interval_ns;
        if wanted_ns > self.capacity_ns {
            let retry_after_ns = Some(wanted_ns - self.capacity_ns);
            return Decision { is_limited: true, retry_after_ns, reset_after_ns: used_ns };
        }
        Decision { is_limited: false, retry_after_ns: None, reset_after_ns: wanted_ns }
    }
}

fn throttle(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.argv.len() > 6 {
        return Err(CommandError::Arity("cl.throttle".into()));
    }
    let number = |arg: &[u8]| u64::try_from(context::integer(arg)?).map_err(|_| CommandError::NotPositive);
    let max_burst = number(cx.argv[2])?;
    let count = number(cx.argv[3])?;
    let period_seconds = number(cx.argv[4])?;
    let quantity = cx.argv.get(5).map_or(Ok(1), |arg| context::integer(arg))?;
    if count == 0 || period_seconds == 0 {
        return Err(CommandError::err("count and period must be greater than zero"));
    }
    let now_ns = (cx.now.unix_us.max(0) as u64).saturating_mul(1000);
    let Some(quota) = Quota::new(max_burst, count, period_seconds, now_ns) else {
        return Err(CommandError::err(
            "rate limit is out of range: a token must take at least 1 ns, and a full burst must end before the year 2262",
        ));
    };
    let key = cx.argv[1];
    let index = cx.db_index();
    let arrival_ns = cx.server.keyspace.db(index).lookup_before_write(key).map_or(Ok(0), arrival_time_ns)?;
    let used_ns = arrival_ns.saturating_sub(now_ns);
    let decision = quota.decide(used_ns, quantity);
    if decision.is_limited {
        cx.server.stats.throttled_requests += 1;
    } else if decision.reset_after_ns != used_ns {
        let arrival_ns = now_ns + decision.reset_after_ns;
        let value = arrival_ns as i64;
        let expire_at = arrival_ns.div_ceil(MILLISECOND_NS) as i64;
        let mut digits = itoa::Buffer::new();
        let text = if cx.server.propagation.enabled { digits.format(value) } else { "" };
        store(
            &mut cx.server.keyspace,
            &mut cx.server.propagation,
            index,
            key,
            NewValue::Int(value),
            text.as_bytes(),
            Some(expire_at),
        );
    }
    // Seconds are rounded up, so that a client that waits for them is not limited again.
    let seconds = |ns: u64| ns.div_ceil(SECOND_NS) as i64;
    cx.reply.array(5);
    cx.reply.int(i64::from(decision.is_limited));
    cx.reply.int(quota.limit as i64);
    cx.reply.int((quota.capacity_ns.saturating_sub(decision.reset_after_ns) / quota.interval_ns) as i64);
    cx.reply.int(decision.retry_after_ns.map_or(-1, seconds));
    cx.reply.int(seconds(decision.reset_after_ns));
    Ok(Outcome::Done)
}

/// The stored theoretical arrival time. A time before the epoch counts as the epoch.
fn arrival_time_ns(entry: EntryRef<'_>) -> Result<u64, CommandError> {
    let number = match entry.value() {
        _ if entry.value_type() != Type::String => return Err(CommandError::WrongType),
        Value::Int(number) => number,
        _ => parse_i64(&types::string::bytes(entry)).ok_or(CommandError::NotInteger)?,
    };
    Ok(number.max(0) as u64)
}
