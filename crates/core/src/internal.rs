//! Items that Russet's other crates need, but that are excluded from the public API of the `russet` library.

pub use crate::base::build_info::{build_commit, set_build_commit};
pub use crate::base::contain::contain_panic;
pub use crate::base::cpu_list::parse_cpu_list;
pub use crate::base::disk_budget::{Content, DiskBudget, SpillBudget};
pub use crate::base::log_limit::{CallSite, LogLimiter, set_log_filter};
pub use crate::base::lzf_stream::LzfStream;
pub use crate::base::one_line::{is_line_break, one_line};
pub use crate::base::table::{SHRINK_INTERVAL_US, Table, shrink_slots};
pub use crate::base::temp_file::TempFile;
pub use crate::config::built_in::ALL_MODULES;
pub use crate::config::prefixes::{PREFIX_BYTES_MAX, PREFIXES_MAX, split_prefixes};
pub use crate::config::protected_mode::disable_protected_mode_by_default;
pub use crate::config::rewrite_plan::{Changes as ConfigChanges, RewritePlan, SentinelSettings};
pub use crate::config::source_lines::{LineSource, SourceLine, config_of, read_source_lines, readers_of_config};
use crate::config::{file, rewrite};
pub use crate::resp::output::spill::{
    FatalSize, SPILLED_OUTPUT_MIN, Spill, SpillSettings, spill_excess, spill_output, spilled_bytes,
};
pub use crate::resp::spelling::{TEMPLATE_HMSET, TEMPLATE_RESTORE, UNLINK_MOVED};
pub use crate::storage::address_space::set_address_space_probe;
pub use crate::storage::adoption::with_large_entry;
pub use crate::storage::arena::{
    Advice, advance_decay, advise_data_arena, decay_idle_arenas, flush_thread_cache, keep_unused_pages,
    purge_completely, use_data_arena,
};
pub use crate::storage::headroom::Headroom;
pub use crate::storage::listpack::backlen::{DISPUTED_BYTES_MIN, is_disputed, widened};
pub use crate::storage::loan::LentString;
pub use crate::storage::pass::{PassDepth, PassGain};
pub use crate::storage::prefetch::prefetch;
pub use crate::storage::size_class::CLASSES_PER_DOUBLING;
pub use crate::storage::stream::lookup::EntryLookup;
pub use crate::storage::stream::trimmed::Trimmed;
pub use crate::storage::template::hint::{TEMPLATE_HINT_FIELD, TemplateHints, expect_templates};
pub use crate::storage::template::sweep::free_unused_templates;
pub use crate::types::bit_operation::combine_bits;
pub use crate::types::geo_circle::Circle;
pub use crate::types::geo_polygon::Polygon;
pub use crate::types::hash_template::{
    TemplateRange, entry_with_template, has_sorted_template, is_table_template, restore_template,
};
pub use crate::types::list_compression::compress_list;
pub use crate::types::lookup::{Expiries, Lookup};
pub use crate::types::sketch::count_min::has_sized_cells;
pub use crate::types::string_edit::change_ranges;
pub use crate::types::suggestions::{Suggestion, Suggestions};
pub use crate::types::timeseries::{is_newer_series, read_series};

/// The fields of hashes and the members of sets, with their expiries.
pub mod subkey {
    pub use crate::types::set_expiry::Member;
    pub use crate::types::subkey::{expiry, is_emptied, members, remove, set_expiry};
}

/// See `rewrite::rewrite_file_from`.
pub fn rewrite_file_from(
    dir_after: Option<rewrite::DirResolver<'_>>,
    plan: &RewritePlan,
    path: &[u8],
    old: &[u8],
    config: &crate::config::Config,
    owned: &[rewrite::Owned<'_>],
    extent: rewrite::Extent,
) -> Result<Vec<u8>, String> {
    rewrite::rewrite_file_from(dir_after, plan, path, old, config, owned, extent)
}

/// Loads a configuration, and names the directives for which included files override a rewrite.
pub fn load_with_overrides(
    sources: file::Sources<'_>,
    role: file::Role,
    files: &mut dyn file::ConfigFiles,
) -> Result<(file::Loaded, Vec<&'static str>), file::LoadError> {
    file::load_with_overrides(sources, role, files)
}

/// See `alloc::slack`.
pub fn allocator_slack() -> crate::base::host::Slack {
    crate::storage::alloc::slack()
}

/// The bytes that the calling thread has ever allocated.
#[inline]
pub fn thread_allocated_bytes() -> u64 {
    crate::storage::alloc::thread_allocated_bytes()
}

/// A new listpack of these elements.
#[inline]
pub fn listpack_of<'e>(elements: impl Iterator<Item = crate::storage::listpack::Element<'e>>) -> Vec<u8> {
    crate::storage::listpack::from_elements(elements)
}

/// A new listpack of the items of a packed hash or set.
pub fn listpack_of_packed(packed: &[u8]) -> Vec<u8> {
    crate::storage::listpack::from_packed(packed)
}

/// Raises each of the registers in `union` to its value in the HyperLogLog `bytes`.
///
/// # Errors
/// If that is corrupt.
pub fn merge_hyperloglog(union: &mut [u8], bytes: &[u8]) -> Result<(), crate::types::hyperloglog::Invalid> {
    crate::types::hyperloglog::merge(union, bytes)
}

/// Raises each register of the HyperLogLog `bytes` to its value in `registers`.
///
/// # Errors
/// If that is corrupt.
pub fn raise_hyperloglog(
    bytes: &mut Vec<u8>,
    registers: &[u8],
    sparse_max: usize,
) -> Result<(), crate::types::hyperloglog::Invalid> {
    crate::types::hyperloglog::raise_all(bytes, registers, sparse_max)
}

/// A dense HyperLogLog with the header of `old` and these registers.
pub fn dense_hyperloglog(old: &[u8], registers: &[u8]) -> Vec<u8> {
    crate::types::hyperloglog::dense(old, registers)
}

/// The number of hash templates, and the bytes of their names.
pub fn template_totals() -> (usize, usize) {
    crate::storage::template::totals()
}

/// A text whose lines end only in CR, with LF instead. Any other text is unchanged.
pub fn with_line_feeds(text: &[u8]) -> Vec<u8> {
    crate::base::text::with_line_feeds(text)
}

/// An empty set, encoded and sized to suit `members`.
pub fn new_set_for(
    members: &[&[u8]],
    limits: crate::types::set::SetLimits,
    seed: crate::base::hash::HashSeed,
) -> crate::storage::NewValue<'static> {
    crate::types::set::new_value_for(members, limits, seed)
}

/// Frees the capacity that `new_set_for` has allocated for duplicates.
pub fn shrink_set(entry: &mut crate::storage::EntryMut<'_>) {
    crate::types::hash::shrink_to_fit(entry);
}

/// The length of the longest key. An entry stores that length in four bytes.
pub const KEY_BYTES_MAX: usize = u32::MAX as usize;
