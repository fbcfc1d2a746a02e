//! Facades that re-export a module and also keep the submodule paths of earlier releases valid.

/// See [`russet_server::dispatch`].
pub mod dispatch {
    pub use russet_server::dispatch::*;

    #[doc(hidden)]
    pub use crate::{
        service::aof::{backup, rewrite as rewriting},
        service::cluster::migrate as migrating,
        service::replication::{dual_channel as channels, failover as failing_over, full_sync as receiving},
        service::slot_migration::{
            export as exporting, export_redis as exporting_redis, import as importing, import_redis as importing_redis,
            tasks as import_tasks,
        },
        service::{cluster, load as loading, sentinel},
    };

    #[doc(hidden)]
    pub mod appending {
        pub use crate::service::aof::*;
        pub use crate::service::commit::write_turn;
    }

    #[doc(hidden)]
    pub mod open_slots {
        pub use crate::service::cluster::setslot::*;
        pub use crate::service::slot_migration::has_keys;
    }

    #[doc(hidden)]
    pub mod saving {
        pub use crate::service::shutdown::prepare as prepare_shutdown;
        pub use crate::service::snapshot::*;
        pub use crate::service::snapshot_queue::{save_now, settle};
    }
}

/// See [`russet_data::keyspace`].
pub mod keyspace {
    pub use russet_data::keyspace::*;

    #[doc(hidden)]
    pub use crate::keyspace::{s3fifo as queues, snapshot as cut};
}

/// See [`russet_reactor::reactor`].
pub mod reactor {
    pub use russet_reactor::reactor::*;

    #[doc(hidden)]
    pub use crate::cli::main;
}

/// See [`russet_protocols::replication`].
pub mod replication {
    pub use russet_protocols::replication::*;

    #[doc(hidden)]
    pub use crate::replication::{master_link as master, retention as places};
}

/// See [`russet_server::server`].
pub mod server {
    pub use russet_server::server::*;

    #[doc(hidden)]
    pub use crate::{
        server::client::{blocking, describe, fieldset, tracking, transaction, wake, watch},
        server::metrics::{commandlog, hotkeys, info, latency, slot_stats, stats},
        server::{migrate as migration, slot_migration as slot_moves, workers as long_work},
    };

    /// See [`russet_server::server::slot_migration`].
    pub mod slot_migration {
        pub use russet_server::server::slot_migration::*;

        #[doc(hidden)]
        pub use self::{SlotMigration as SlotMove, SlotMigrations as SlotMoves};
    }

    #[doc(hidden)]
    pub mod messages {
        pub use crate::base::quote::quoted;
        pub use crate::server::client::messages::*;
    }
}

/// See [`russet_core::storage`].
pub mod storage {
    pub use russet_core::storage::*;

    #[doc(hidden)]
    pub use crate::{
        scripting::ffi::{lua_bounded, lua_calls, lua_json, lua_lists, lua_msgpack, lua_tables, machine},
        storage::dict::{entry as dict_entry, segment as dict_segment},
        storage::zset::{score_index, score_leaf, score_tree},
    };
}
