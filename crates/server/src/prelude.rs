//! Methods that Russet's other crates call, but that are not part of the library. See `russet_core::prelude`.

pub use russet_data::prelude::*;
pub use russet_protocols::prelude::*;

use crate::base::time::MonoTime;
use crate::resp::Output;
use crate::server::memory::Memory;
use crate::server::overload::Users;
use crate::server::{Client, ClientIndex, Clients};

russet_core::workspace_methods! {
    ClientMethods for Client {
        fn awaits_exit(self: &Self) -> bool;
    }
    ClientsMethods for Clients {
        fn resume_output(self: &mut Self, index: ClientIndex);
    }
    MemoryMethods for Memory {
        fn allow_spill(self: &Self, out: &mut Output);
    }
    UsersMethods for Users {
        fn has_timeouts(self: &Self, now: MonoTime) -> bool;
    }
}
