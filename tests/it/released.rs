//! Compile-time check that the module paths of earlier releases resolve.
#![allow(unused_imports)]

use russet::dispatch::{
    appending::names as _, backup::seal as _, channels::join_stream as _, cluster::handle_event as _,
    exporting::begin as _, exporting_redis::sync as _, failing_over::begin as _, import_tasks::pull as _,
    importing::Proposal as _, importing_redis::takes_from as _, loading::load_now as _, migrating::begin as _,
    open_slots::begin as _, receiving::remove_file as _, rewriting::request as _, saving::save_now as _,
    sentinel::refuse_script as _,
};
use russet::keyspace::{cut::CutPiece as _, queues::Queues as _};
use russet::reactor::main as _;
use russet::replication::{master::Master as _, places::Places as _};
use russet::server::{
    blocking::Block as _, commandlog::CommandLog as _, describe::describe as _, fieldset::Fieldset as _,
    hotkeys::HotKeys as _, info::MemoryUse as _, latency::Latency as _, long_work::LongWork as _,
    messages::quoted as _, migration::Migrations as _, slot_migration::SlotMoves as _, slot_stats::SlotStats as _,
    stats::Stats as _, tracking::enable as _, transaction::unwatch as _, wake::woken as _, watch::Watches as _,
};
use russet::storage::{
    dict_entry::FieldRef as _, dict_segment::DictSegment as _, lua_bounded::bounded as _, lua_calls::Runner as _,
    lua_json::decoder as _, lua_lists::List as _, lua_msgpack::unpacker as _, lua_tables::sort as _,
    machine::Machine as _, score_index::ScoreIndex as _, score_leaf::ScoreLeaf as _, score_tree::ScoreTree as _,
};
