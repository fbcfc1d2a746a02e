//! The list of all built-in modules. `BUILT_IN_MODULES` lacks the later ones, because its length is part of its type.

use super::modules::{BUILT_IN_MODULES, BuiltInModule, TIME_SERIES};

pub const ALL_MODULES: [BuiltInModule; 5] = {
    let [json, bloom, search, vectors] = BUILT_IN_MODULES;
    [json, bloom, search, TIME_SERIES, vectors]
};
