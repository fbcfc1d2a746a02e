//! Facades that re-export a module of the crates, and add the paths of earlier releases. An item that a facade names
//! takes precedence over the module's own item of that name.

/// See [`russet_core::base`].
pub mod base {
    pub use russet_core::base::*;

    /// See [`russet_core::base::account`].
    pub mod account {
        pub use russet_core::base::account::*;

        pub use russet_core::released::Account;
    }
}

/// See [`russet_core::config`].
pub mod config {
    pub use russet_core::config::*;

    pub use russet_core::released::MaxmemoryPolicy;
}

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
        service::{replication::master as replicating, replication::replica as following, shutdown as ending},
    };

    /// See [`russet_server::dispatch::memory`].
    pub mod memory {
        pub use russet_server::dispatch::memory::*;

        pub use russet_server::released::eviction_policy;
    }

    /// See [`russet_server::dispatch::script`].
    pub mod script {
        pub use russet_server::dispatch::script::*;

        #[doc(hidden)]
        pub use self::resume as go_on;
    }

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
    }
}

/// See [`russet_data::keyspace`].
pub mod keyspace {
    pub use russet_data::keyspace::*;

    #[doc(hidden)]
    pub use self::{
        s3fifo as queues, snapshot as cut,
        snapshot::{CutPiece, CutSize, CutStep},
    };

    /// See [`russet_data::keyspace::evict`].
    pub mod evict {
        pub use russet_data::keyspace::evict::*;

        pub use russet_data::released::{EvictionPolicy, VictimOrder};
    }

    /// See [`russet_data::keyspace::snapshot`].
    pub mod snapshot {
        pub use russet_data::keyspace::snapshot::*;

        #[doc(hidden)]
        pub use self::{SnapshotPiece as CutPiece, SnapshotSize as CutSize, SnapshotStep as CutStep};
    }
}

/// See [`russet_data::persistence`].
pub mod persistence {
    pub use russet_data::persistence::*;

    /// See [`russet_data::persistence::rdb`].
    pub mod rdb {
        pub use russet_data::persistence::rdb::*;

        /// See [`russet_data::persistence::rdb::build`].
        pub mod build {
            pub use russet_data::persistence::rdb::build::*;

            #[doc(hidden)]
            pub use {russet_core::base::texts::Texts as Elements, russet_data::released::vectors_entry};
        }
    }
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
    pub use crate::replication::{master_link as master, retention as places, sync_replication as quorum};

    /// See [`russet_protocols::replication::temp_file`].
    pub mod temp_file {
        pub use russet_protocols::replication::temp_file::*;

        pub use russet_core::internal::TempFile;
    }
}

/// See [`russet_lua::scripting`].
pub mod scripting {
    pub use russet_lua::scripting::*;

    /// See [`russet_lua::scripting::ffi`].
    pub mod ffi {
        pub use russet_lua::scripting::ffi::*;

        /// See [`russet_lua::scripting::ffi::lua_tables`].
        pub mod lua_tables {
            pub use russet_lua::scripting::ffi::lua_tables::*;

            #[doc(hidden)]
            pub use russet_lua::released::{inserting, lists, moving, sort};
        }
    }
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

    /// See [`russet_server::server::client`].
    pub mod client {
        pub use russet_server::server::client::*;

        /// See [`russet_server::server::client::tracking`].
        pub mod tracking {
            pub use russet_server::server::client::tracking::*;

            #[doc(hidden)]
            pub use russet_server::released::invalidate;
        }

        /// See [`russet_server::server::client::wake`].
        pub mod wake {
            pub use russet_server::server::client::wake::*;

            #[doc(hidden)]
            pub use self::{
                offload as work_long, refuse_aof_waiter as refuse_carried_out,
                refuse_aof_waiters as refuse_all_carried_out, resume_paused as let_go_on,
                wake_aof_waiters as wake_carried_out,
            };
        }
    }

    /// See [`russet_server::server::memory`].
    pub mod memory {
        pub use russet_server::server::memory::*;

        pub use russet_server::released::BACKLOGGED;
    }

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

/// See [`russet_server::service`].
pub mod service {
    pub use russet_server::service::*;

    /// See [`russet_server::service::cluster`].
    pub mod cluster {
        pub use russet_server::service::cluster::*;

        /// See [`russet_server::service::cluster::setslot`].
        pub mod setslot {
            pub use russet_server::service::cluster::setslot::*;

            #[doc(hidden)]
            pub use self::apply as carry_out;
        }
    }

    /// See [`russet_server::service::replication`].
    pub mod replication {
        pub use russet_server::service::replication::*;

        /// See [`russet_server::service::replication::failover`].
        pub mod failover {
            pub use russet_server::service::replication::failover::*;

            #[doc(hidden)]
            pub use self::resume as go_on;
        }
    }

    /// See [`russet_server::service::search`].
    pub mod search {
        pub use russet_server::service::search::*;

        #[doc(hidden)]
        pub use super::cache_purge;
    }

    /// See [`russet_server::service::sentinel`].
    pub mod sentinel {
        pub use russet_server::service::sentinel::*;

        #[doc(hidden)]
        pub use self::apply_outputs as carry_out;
    }

    /// See [`russet_server::service::shutdown`].
    pub mod shutdown {
        pub use russet_server::service::shutdown::*;

        #[doc(hidden)]
        pub use {self::resume as go_on, russet_server::released::prepare_shutdown as prepare};
    }

    /// See [`russet_server::service::snapshot`].
    pub mod snapshot {
        pub use russet_server::service::snapshot::*;

        #[doc(hidden)]
        pub use super::snapshot_queue::{save_now, settle};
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

    pub use russet_core::released::Type;

    /// See [`russet_core::storage::entry`].
    pub mod entry {
        pub use russet_core::storage::entry::*;

        pub use russet_core::released::Type;
    }
}

/// See [`russet_core::types`].
pub mod types {
    pub use russet_core::types::*;

    /// See [`russet_core::types::hash`].
    pub mod hash {
        pub use russet_core::types::hash::*;

        pub use russet_core::released::{Fields, HashRef};
    }
}
