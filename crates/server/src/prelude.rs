//! Methods that Russet's other crates call, but that are not part of the library. See `russet_core::prelude`.

pub use russet_data::prelude::*;
pub use russet_protocols::prelude::*;

use russet_protocols::internal::Feature;

use crate::acl::{Acl, NewChannels, User};
use crate::base::time::MonoTime;
use crate::resp::{CommandError, Output};
use crate::server::client::ext::ClientExt;
use crate::server::ext::ServerExt;
use crate::server::memory::Memory;
use crate::server::migrate::Migrations;
use crate::server::overload::Users;
use crate::server::table::CommandEntry;
use crate::server::{Client, ClientFlags, ClientIndex, Clients, DataContext, Propagation, Server};
use crate::service::cluster::nodes_conf::NodesConf;

russet_core::workspace_methods! {
    AclMethods for Acl {
        fn remove_role(self: &mut Self, name: &[u8]) -> bool;
        fn role<'a>(self: &'a Self, name: &[u8]) -> Option<&'a User>;
        fn roles(self: &Self) -> Vec<&User>;
        fn set_role(self: &mut Self, name: &[u8], rules: &[&[u8]], new: NewChannels) -> Result<(), String>;
        fn users_of_role<'a>(self: &'a Self, name: &[u8]) -> Vec<&'a [u8]>;
    }
    ClientMethods for Client {
        fn awaits_exit(self: &Self) -> bool;
        fn finish_queued_read(self: &mut Self);
        fn is_near_query_limit(self: &Self, limit: u64) -> bool;
        fn log_identity(self: &Self) -> String;
    }
    ClientFlagsConstants for ClientFlags {
        const LOADER: ClientFlags;
        const TRUSTED_LINK: ClientFlags;
        const WRITE_WAITS: ClientFlags;
    }
    ClientsMethods for Clients {
        fn ext(self: &Self, index: ClientIndex) -> Option<&ClientExt>;
        fn ext_mut(self: &mut Self, index: ClientIndex) -> Option<&mut ClientExt>;
        fn next_index_after(self: &Self, index: ClientIndex) -> Option<ClientIndex>;
        fn resume_output(self: &mut Self, index: ClientIndex);
    }
    CommandEntryMethods for CommandEntry {
        fn allows(self: &Self, argv: &[&[u8]]) -> bool;
    }
    DataContextMethods for DataContext<'_> {
        fn check_replicas(self: &Self, feature: Feature, subject: &str) -> Result<(), CommandError>;
        fn has_replica_without(self: &Self, feature: Feature) -> bool;
    }
    MemoryMethods for Memory {
        fn allow_spill(self: &Self, out: &mut Output);
        fn certainly_safe_bytes(self: &Self) -> usize;
    }
    NodesConfMethods for NodesConf {
        fn has_held_packets(self: &Self) -> bool;
        fn set_silent(self: &mut Self, is_silent: bool);
    }
    PropagationMethods for Propagation {
        fn note_feature(self: &mut Self, feature: Feature);
    }
    ServerMethods for Server {
        fn reset_ext_stats(self: &mut Self);
        fn note_used_memory(self: &mut Self, used: usize);
        fn ext(self: &Self) -> &ServerExt;
        fn ext_mut(self: &mut Self) -> &mut ServerExt;
    }
    UserMethods for User {
        fn role_names(self: &Self) -> Vec<&[u8]>;
    }
    UsersMethods for Users {
        fn has_timeouts(self: &Self, now: MonoTime) -> bool;
    }
    MigrationsMethods for Migrations {
        fn note_written(self: &mut Self, number: u64, bytes: usize);
    }
}
