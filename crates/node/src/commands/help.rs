//! The HELP reply of a container command, in Redis's format.

use crate::resp::Reply;

/// A subcommand and its lines of help text.
type Entry = (&'static str, &'static [&'static str]);

/// Writes the HELP reply.
pub(crate) fn write(reply: &mut Reply<'_>, container: &str, entries: &[Entry]) {
    let lines: usize = entries.iter().map(|(_, about)| 1 + about.len()).sum();
    reply.array(lines + 3);
    reply.simple(&format!("{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
    for (subcommand, about) in entries {
        reply.simple(subcommand);
        for line in about.iter() {
            reply.simple(&format!("    {line}"));
        }
    }
    reply.simple("HELP");
    reply.simple("    Lists the subcommands.");
}
