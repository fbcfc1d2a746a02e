//! Decides which requests a server with exhausted memory refuses. Called by the gates, and for a script's commands.

use super::memory;
use crate::spec::{CommandInfo, Growth};
use crate::state::Server;
use crate::state::pressure::Level;

/// Must a server whose memory is exhausted refuse this request, although its command lacks the flag `DENYOOM`? Redis
/// never does, and Russet does so only if such requests would otherwise get its process killed.
pub(super) fn endangers_process(server: &Server, info: &CommandInfo, argv: &[&[u8]]) -> bool {
    if server.memory.pressure.level != Level::Critical {
        return false;
    }
    let Some(growth_of) = info.growth else { return false };
    match growth_of(argv, server.now.unix()) {
        Growth::None => false,
        // Under a volatile policy, a key's TTL makes it evictable, which frees more than the TTL adds.
        Growth::KeyTtl => !memory::eviction_policy(server).is_some_and(|policy| policy.volatile_only),
        Growth::Value => true,
    }
}
