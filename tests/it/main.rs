//! Tests of the server as clients see it. The modules mirror `src`.

mod aof;
mod aof_faults;
mod aof_rewrite;
mod audit;
mod backpressure;
mod backup;
mod bitmap_storage;
mod bounds;
#[path = "../support/client.rs"]
mod client;
mod clock;
mod cluster;
mod commands;
mod compression;
mod disk_budget;
#[path = "../support/environment.rs"]
mod environment;
mod eviction;
mod fuzz_smoke;
mod hits;
mod idle_timeout;
#[path = "../support/info.rs"]
mod info;
mod invariants;
mod key_names;
mod keyspace;
mod large_replies;
mod large_values;
mod lua;
mod many_names;
mod memory;
mod migrate;
mod newest_types;
#[path = "../support/node.rs"]
mod node;
mod older_replicas;
mod overload;
mod path_hash_storage;
mod pipelines;
mod preload;
mod propagation;
mod proxy;
mod remote;
mod renamed_commands;
mod resp;
mod revocation;
mod room;
mod runner;
mod scan;
mod secrets;
#[path = "../support/server.rs"]
mod server;
mod shutdown;
mod stalls;
mod tidy;
mod time_share;
mod turns;
mod unsynced;
#[path = "../support/wait.rs"]
mod wait;
