//! Methods that Russet's other crates call, but that are not part of the library. See `russet_core::prelude`.

pub use russet_data::prelude::*;
pub use russet_protocols::prelude::*;

use russet_core::internal::Settings;

use crate::base::time::MonoTime;
use crate::resp::Output;
use crate::server::client::ext::ClientExt;
use crate::server::ext::ServerExt;
use crate::server::memory::Memory;
use crate::server::overload::Users;
use crate::server::{Client, ClientFlags, ClientIndex, Clients, DataContext, Server};

russet_core::workspace_methods! {
    ClientMethods for Client {
        fn awaits_exit(self: &Self) -> bool;
        fn is_near_query_limit(self: &Self, limit: u64) -> bool;
    }
    ClientFlagsConstants for ClientFlags {
        const TRUSTED_LINK: ClientFlags;
        const WRITE_WAITS: ClientFlags;
    }
    ClientsMethods for Clients {
        fn ext(self: &Self, index: ClientIndex) -> Option<&ClientExt>;
        fn ext_mut(self: &mut Self, index: ClientIndex) -> Option<&mut ClientExt>;
        fn resume_output(self: &mut Self, index: ClientIndex);
    }
    DataContextMethods for DataContext<'_> {
        fn settings(self: &Self) -> &Settings;
    }
    MemoryMethods for Memory {
        fn allow_spill(self: &Self, out: &mut Output);
    }
    ServerMethods for Server {
        fn reset_ext_stats(self: &mut Self);
        fn note_used_memory(self: &mut Self, used: usize);
        fn ext(self: &Self) -> &ServerExt;
        fn ext_mut(self: &mut Self) -> &mut ServerExt;
        fn settings(self: &Self) -> &Settings;
    }
    UsersMethods for Users {
        fn has_timeouts(self: &Self, now: MonoTime) -> bool;
    }
}
