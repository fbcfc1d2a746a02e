//! Commands of Redis and Valkey that this server lacks but ACL rules may name: an ACL file that allows or denies
//! one must be read, shown and written back unchanged. The server answers them as unknown commands. When you add one of
//! these commands, remove it from this list; a test of the command table checks that.

use crate::spec::Categories as C;

/// Full names of the absent commands, grouped by category.
pub(super) const ABSENT: [(C, &[&str]); 3] = [
    (C::ADMIN.or(C::DANGEROUS).or(C::SLOW), &["acl|digest", "config|info"]),
    (C::WRITE.or(C::SLOW), &["phdel", "phmset", "phpathdel", "phset"]),
    (
        C::READ.or(C::SLOW),
        &["phget", "phgetall", "phmget", "phpathcount", "phpathexists", "phpathscan", "phprefixes", "phscan"],
    ),
];
