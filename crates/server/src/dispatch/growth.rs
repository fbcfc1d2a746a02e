//! Recognizes the writes that add memory although they lack the flag `DENYOOM`. Redis never refuses them, and Russet
//! does so only if they would otherwise get its process killed. Called by the gates, and for a script's commands.

use super::memory;
use crate::base::number::parse_i64;
use crate::base::time::UnixMillis;
use crate::state::Server;

/// Must a server whose memory is exhausted refuse this command, although it lacks the flag `DENYOOM`?
pub(super) fn endangers_process(server: &Server, name: &str, argv: &[&[u8]]) -> bool {
    if !server.memory.pressure.is_critical {
        return false;
    }
    // Under such a policy, a key's TTL makes it evictable, which frees more than the TTL adds.
    let evicts_expiring_keys = memory::eviction_policy(server).is_some_and(|policy| policy.volatile_only);
    match growth_of(name, argv, server.now.unix()) {
        Growth::None => false,
        Growth::KeyTtl => !evicts_expiring_keys,
        Growth::Value => true,
    }
}

/// The kind of memory that a command may add.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Growth {
    None,
    KeyTtl,
    /// The TTLs of elements, pending entries, or an attribute.
    Value,
}

fn growth_of(name: &str, argv: &[&[u8]], now: UnixMillis) -> Growth {
    let has_word = |word: &str| argv.iter().skip(2).any(|arg| arg.eq_ignore_ascii_case(word.as_bytes()));
    let has_ttl_option = || ["EX", "PX", "EXAT", "PXAT"].into_iter().any(has_word);
    let deletes_at_once =
        || argv.get(2).and_then(|time| parse_i64(time)).is_some_and(|time| time <= present(name, now));
    match name {
        "expire" | "pexpire" | "expireat" | "pexpireat" if !deletes_at_once() => Growth::KeyTtl,
        "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" if !deletes_at_once() => Growth::Value,
        "sexpire" | "spexpire" | "sexpireat" | "spexpireat" if !deletes_at_once() => Growth::Value,
        "getex" if has_ttl_option() => Growth::KeyTtl,
        "hgetex" if has_ttl_option() => Growth::Value,
        "xreadgroup" if has_word(">") && !has_word("NOACK") => Growth::Value,
        "xclaim" if has_word("FORCE") => Growth::Value,
        "vsetattr" if argv.last().is_some_and(|attribute| !attribute.is_empty()) => Growth::Value,
        _ => Growth::None,
    }
}

/// The time argument with which a command such as `EXPIRE` names the present.
fn present(name: &str, now: UnixMillis) -> i64 {
    match name {
        "expireat" | "hexpireat" | "sexpireat" => now.0 / 1000,
        "pexpireat" | "hpexpireat" | "spexpireat" => now.0,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_forms_that_add_memory_are_recognized() {
        let table = [
            ("expire key 10", Growth::KeyTtl),
            ("expire key 0", Growth::None),
            ("expireat key 5", Growth::None),
            ("expireat key 6", Growth::KeyTtl),
            ("hpexpireat key 5000 FIELDS 1 field", Growth::None),
            ("getex key px 10", Growth::KeyTtl),
            ("getex ex", Growth::None),
            ("hexpire key 10 FIELDS 1 field", Growth::Value),
            ("hexpire key 0 FIELDS 1 field", Growth::None),
            ("hgetex key FIELDS 1 field EX 10", Growth::Value),
            ("hgetex key FIELDS 1 field", Growth::None),
            ("spexpireat key 5001 MEMBERS 1 member", Growth::Value),
            ("xreadgroup GROUP group consumer STREAMS key >", Growth::Value),
            ("xreadgroup GROUP group consumer STREAMS key 0", Growth::None),
            ("xreadgroup GROUP group consumer NOACK STREAMS key >", Growth::None),
            ("xclaim key group consumer 0 1-1 FORCE", Growth::Value),
            ("xclaim key group consumer 0 1-1", Growth::None),
            ("vsetattr key element {}", Growth::Value),
            ("vsetattr key element ", Growth::None),
            ("json.del key", Growth::None),
        ];
        for (line, growth) in table {
            let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let name = line.split(' ').next().expect("a name");
            assert_eq!(growth_of(name, &argv, UnixMillis(5000)), growth, "{line}");
        }
    }
}
