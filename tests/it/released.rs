//! The module paths of earlier releases resolve, and the items that are kept for those releases work.
#![allow(unused_imports)]

use std::path::Path;

use mlua::{Lua, Value};
use russet::base::disk::{Disk, MemoryDisk};
use russet::base::time::UnixMillis;
use russet::dispatch::saving::prepare_shutdown;
use russet::dispatch::{
    appending::names as _, backup::seal as _, channels::join_stream as _, cluster::handle_event as _,
    exporting::begin as _, exporting_redis::sync as _, failing_over::begin as _, import_tasks::pull as _,
    importing::Proposal as _, importing_redis::takes_from as _, loading::load_now as _, migrating::begin as _,
    open_slots::begin as _, receiving::remove_file as _, rewriting::request as _, saving::save_now as _,
    sentinel::refuse_script as _,
};
use russet::keyspace::{cut::CutPiece as _, queues::Queues as _};
use russet::node::NewConnection;
use russet::persistence::rdb::build::{Elements as _, Head, vectors_entry};
use russet::reactor::main as _;
use russet::replication::{master::Master as _, places::Places as _};
use russet::server::ShutdownRequest;
use russet::server::slot_moves::{SlotMove as _, SlotMoves as _};
use russet::server::{
    blocking::Block as _, commandlog::CommandLog as _, describe::describe as _, fieldset::Fieldset as _,
    hotkeys::HotKeys as _, info::MemoryUse as _, latency::Latency as _, long_work::LongWork as _,
    messages::quoted as _, migration::Migrations as _, slot_migration::SlotMoves as _, slot_stats::SlotStats as _,
    stats::Stats as _, tracking::enable as _, transaction::unwatch as _, wake::woken as _, watch::Watches as _,
};
use russet::storage::vectors::{Quantization, Shape, VectorSet};
use russet::storage::{Encoding, Type, lua_tables};
use russet::storage::{
    dict_entry::FieldRef as _, dict_segment::DictSegment as _, lua_bounded::bounded as _, lua_calls::Runner as _,
    lua_json::decoder as _, lua_lists::List as _, lua_msgpack::unpacker as _, lua_tables::sort as _,
    machine::Machine as _, score_index::ScoreIndex as _, score_leaf::ScoreLeaf as _, score_tree::ScoreTree as _,
};

use crate::node;

#[test]
fn the_keyspace_reports_due_fields() {
    const DUE: i64 = 4_102_444_800_000;
    let (mut node, _host) = node::new(&[("protected-mode", "no")]);
    let (_, index) = node.accept(NewConnection::default()).expect("a client");
    node.receive(index, format!("HSETEX hash PXAT {DUE} FIELDS 1 field value\r\n").as_bytes());
    let keyspace = &mut node.server.keyspace;
    assert_eq!((keyspace.next_field_due(), keyspace.is_any_due()), (Some(DUE), false));
    keyspace.now = UnixMillis(DUE + 1);
    assert!(keyspace.is_any_due());
}

#[test]
fn preparing_a_shutdown_saves_the_dataset() {
    let disk = MemoryDisk::default();
    let (mut node, _host) = node::new_on(disk.clone(), &[]);
    assert!(prepare_shutdown(&mut node.server, ShutdownRequest { save: true, ..Default::default() }));
    assert!(disk.size(Path::new("dump.rdb")).is_ok());
}

#[test]
fn metrics_are_accessible_as_fields_of_the_server() {
    let (node, _host) = node::new(&[]);
    assert!(std::ptr::eq(&node.server.latency, &node.server.metrics.latency));
}

#[test]
fn a_vector_set_has_the_released_encoding() {
    let set = VectorSet::new(Shape { dim: 2, m: 16, projection: None, quantization: Quantization::Binary });
    let entry = vectors_entry(Head { key: b"key", expire: None, lru: 0 }, set);
    assert!(matches!((entry.read().type_(), entry.read().encoding()), (Type::VectorSet, Encoding::Vectors)));
}

#[test]
fn a_wrapped_table_function_refuses_only_read_only_tables() -> mlua::Result<()> {
    let lua = Lua::new();
    let list = [b"a".to_vec(), b"b".to_vec()];
    let (writable, protected) = lua_tables::lists(&lua, [&list, &list])?;
    let readonly = Value::Table(lua.create_table_from([(&protected, true)])?);
    let remove = lua_tables::moving(&lua, lua.load("table.remove").eval()?, 2, readonly, lua.pack("refused")?)?;
    assert_eq!(remove.call::<String>((&writable, 1))?, "a");
    assert!(remove.call::<String>((&protected, 1)).is_err_and(|error| error.to_string().contains("refused")));
    assert_eq!((writable.raw_len(), protected.raw_len()), (1, 2));
    Ok(())
}
