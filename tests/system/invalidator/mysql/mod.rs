//! The invalidator with a real MySQL or MariaDB, whichever `RUSSET_TEST_MYSQL` names.

mod rows;
mod safety;
mod server;

pub use server::Mysql;

use super::Scene;

pub const ITEMS: &str = "CREATE TABLE items (id int PRIMARY KEY, version int NOT NULL DEFAULT 0); \
                         INSERT INTO items (id) WITH RECURSIVE ids (id) AS \
                         (SELECT 0 UNION ALL SELECT id + 1 FROM ids WHERE id < 199) SELECT id FROM ids";
pub const ITEM_RULE: &str = "[[rule]]\ntable = 'items'\nkeys = ['item:${id}']\npurge = ['item:']\n";

fn scene(schema: &str, file: &str) -> Option<Scene<Mysql>> {
    Some(Scene::with(Mysql::start()?, "root", schema, file))
}
