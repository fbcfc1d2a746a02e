//! The definitions of all indexes, and the commands that change them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::log;
use crate::resp::CommandError;

use super::arguments::{parse_count, take_keyword, take_value};
use super::schema::{Definition, FieldKind, Schema, VectorSpec, parse_vector, vector_arguments};
use super::vocabulary::{self, Dictionaries, Synonyms, WordChange};

/// The maximum number of indexes on one server.
pub const INDEXES_MAX: usize = 1024;
/// The maximum number of aliases of one index.
pub(crate) const ALIASES_MAX: usize = 1024;

/// A command with its arguments.
pub type Words = Vec<Vec<u8>>;

/// The definitions of all indexes, and the spelling dictionaries.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Catalog {
    /// In a cluster, the number of changes to the catalog so far. Zero outside cluster mode.
    pub version: u64,
    /// The index definitions, sorted by index name. The aliases of each index are sorted too.
    definitions: Vec<Definition>,
    pub(super) dictionaries: Dictionaries,
}

/// Identifies a version of the catalog's content. When two catalogs differ, the one with the greater stamp wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    pub version: u64,
    /// The number of indexes, synonyms and dictionary words.
    indexes: usize,
    digest: u64,
}

/// A catalog as it is sent to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Encoded {
    version: u64,
    commands: Vec<Words>,
}

/// The kind of command that changes the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Create,
    Alter,
    Drop,
    AddAlias,
    UpdateAlias,
    DeleteAlias,
}

impl Change {
    const ALL: [Change; 6] =
        [Change::Create, Change::Alter, Change::Drop, Change::AddAlias, Change::UpdateAlias, Change::DeleteAlias];

    fn command(self) -> &'static [u8] {
        match self {
            Change::Create => b"FT.CREATE",
            Change::Alter => b"FT.ALTER",
            Change::Drop => b"FT.DROPINDEX",
            Change::AddAlias => b"FT.ALIASADD",
            Change::UpdateAlias => b"FT.ALIASUPDATE",
            Change::DeleteAlias => b"FT.ALIASDEL",
        }
    }

    /// The internal command that the shards of a Redis 8 cluster propagate. In Redis, the public command runs only on
    /// the coordinator.
    fn shard_command(self) -> &'static [u8] {
        match self {
            Change::Create => b"_FT._CREATEIFNX",
            Change::Alter => b"_FT._ALTERIFNX",
            Change::Drop => b"_FT._DROPINDEXIFX",
            Change::AddAlias => b"_FT._ALIASADDIFNX",
            Change::UpdateAlias => b"_FT.ALIASUPDATE",
            Change::DeleteAlias => b"_FT._ALIASDELIFX",
        }
    }

    fn words(self, name: &[u8], rest: impl IntoIterator<Item = Vec<u8>>) -> Words {
        [self.command().to_vec(), name.to_vec()].into_iter().chain(rest).collect()
    }
}

impl Catalog {
    /// Creates a catalog from the definitions in a file. Definitions that a command would reject are skipped with a
    /// warning.
    pub fn new(version: u64, definitions: Vec<Definition>) -> Catalog {
        let mut catalog = Catalog { version, ..Catalog::default() };
        for definition in &definitions {
            warn(&definition.schema.name, catalog.create_like(definition));
        }
        for Definition { schema, aliases, .. } in &definitions {
            for alias in aliases {
                warn(alias, catalog.set_alias(alias, &schema.name));
            }
        }
        catalog
    }

    /// All definitions, in the order of their names.
    pub fn definitions(&self) -> &[Definition] {
        &self.definitions
    }

    /// The position of the index with this name.
    pub fn position(&self, name: &[u8]) -> Option<usize> {
        self.search(name).ok()
    }

    /// The position of the index with this name or alias.
    ///
    /// # Errors
    /// If there is none.
    pub fn resolve(&self, name: &[u8]) -> Result<usize, CommandError> {
        self.position(name).or_else(|| Some(self.find_alias(name)?.0)).ok_or_else(|| not_found(name))
    }

    /// The index with this name or alias.
    ///
    /// # Errors
    /// If there is none.
    pub fn find(&self, name: &[u8]) -> Result<&Definition, CommandError> {
        Ok(&self.definitions[self.resolve(name)?])
    }

    /// Applies the command `change` with the arguments `args`. Returns the schema of the affected index.
    ///
    /// # Errors The command's error. The catalog is then unchanged.
    pub fn apply(&mut self, change: Change, args: &[&[u8]]) -> Result<Arc<Schema>, CommandError> {
        let [name, rest @ ..] = args else { return Err(CommandError::Syntax) };
        let position = match (change, rest) {
            (Change::Create, _) => self.create(name, || Ok(Definition::new(Schema::parse(args)?.into())))?,
            (Change::Alter, _) => {
                let position = self.resolve(name)?;
                let schema = &mut self.definitions[position].schema;
                *schema = Arc::new(schema.altered(rest)?);
                position
            }
            (Change::Drop, _) => {
                let position = self.resolve(name)?;
                return Ok(self.definitions.remove(position).schema);
            }
            (Change::AddAlias, [_]) if self.find_alias(name).is_some() => {
                return Err(CommandError::coded("Alias already exists"));
            }
            (Change::AddAlias | Change::UpdateAlias, [index]) => self.set_alias(name, index)?,
            (Change::DeleteAlias, []) => self.remove_alias(name).ok_or(CommandError::coded("Alias does not exist"))?,
            _ => return Err(CommandError::Syntax),
        };
        Ok(self.definitions[position].schema.clone())
    }

    /// The commands that transform the catalog `older` into this one.
    pub fn commands_since(&self, older: &Catalog) -> Vec<Words> {
        let mut removals = Vec::new();
        let mut schemas = Vec::new();
        let mut aliases = Vec::new();
        let no_synonyms = Synonyms::default();
        let counterpart = |catalog: &'_ Catalog, schema: &Schema| catalog.position(&schema.name);
        for old in older.definitions.iter().filter(|old| counterpart(self, &old.schema).is_none()) {
            removals.push(Change::Drop.words(&old.schema.name, []));
        }
        for new in &self.definitions {
            let name = &new.schema.name;
            let mut old = counterpart(older, &new.schema).map(|position| &older.definitions[position]);
            // No command removes a synonym.
            let keeps_synonyms =
                old.is_none_or(|old| Arc::ptr_eq(&new.synonyms, &old.synonyms) || new.synonyms.includes(&old.synonyms));
            if let Some(changed) = old.filter(|old| !is_same(&old.schema, &new.schema) || !keeps_synonyms) {
                let alteration = if keeps_synonyms { new.schema.alter_arguments(&changed.schema) } else { None };
                match alteration {
                    Some(arguments) => schemas.push(Change::Alter.words(name, arguments)),
                    None => {
                        removals.push(Change::Drop.words(name, []));
                        old = None;
                    }
                }
            }
            if old.is_none() {
                schemas.push(Change::Create.words(name, new.schema.arguments().into_iter().skip(1)));
            }
            let known = old.map_or(&no_synonyms, |old| &old.synonyms);
            schemas.extend(new.synonyms.commands_since(known, name));
            let old_aliases = old.map_or(&[][..], |old| &old.aliases);
            for alias in old_aliases.iter().filter(|alias| new.aliases.binary_search(alias).is_err()) {
                removals.push(Change::DeleteAlias.words(alias, []));
            }
            for alias in new.aliases.iter().filter(|alias| old_aliases.binary_search(alias).is_err()) {
                aliases.push(Change::UpdateAlias.words(alias, [name.clone()]));
            }
        }
        removals.extend(vocabulary::dictionary_commands(WordChange::Delete, &older.dictionaries, &self.dictionaries));
        let words = vocabulary::dictionary_commands(WordChange::Add, &self.dictionaries, &older.dictionaries);
        [removals, schemas, aliases, words].into_iter().flatten().collect()
    }

    /// The commands that recreate this catalog on a server that has none.
    pub fn commands(&self) -> Vec<Words> {
        let mut commands = self.commands_since(&Catalog::default());
        commands.extend((self.version > 0).then(|| self.version_command()));
        commands
    }

    /// The command that passes the catalog's version to replicas and the AOF.
    pub fn version_command(&self) -> Words {
        vec![b"_FT.VERSION".to_vec(), self.version.to_string().into_bytes()]
    }

    /// Computes the catalog's stamp, in time proportional to the size of all definitions.
    pub fn stamp(&self) -> Stamp {
        let digest = self
            .commands_since(&Catalog::default())
            .iter()
            .flatten()
            .fold(0, |digest, word| xxhash_rust::xxh3::xxh3_64_with_seed(word, digest));
        let synonyms = self.definitions.iter().map(|definition| definition.synonyms.len());
        let words: usize = synonyms.chain(self.dictionaries.values().map(|words| words.len())).sum();
        Stamp { version: self.version, indexes: self.definitions.len() + words, digest }
    }

    /// The form that is sent to another node.
    pub fn encode(&self) -> Encoded {
        Encoded { version: self.version, commands: self.commands_since(&Catalog::default()) }
    }

    /// The inverse of `encode`.
    ///
    /// # Errors
    /// If the catalog uses a feature that this server lacks.
    pub fn decode(encoded: &Encoded) -> Result<Catalog, CommandError> {
        let mut catalog = Catalog { version: encoded.version, ..Catalog::default() };
        for words in &encoded.commands {
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            let (name, args) = words.split_first().ok_or(CommandError::Syntax)?;
            if let Some(change) = WordChange::ALL.into_iter().find(|change| change.command().as_bytes() == *name) {
                catalog.change_words(change, args)?;
                continue;
            }
            let change = Change::ALL.into_iter().find(|change| change.command() == *name);
            catalog.apply(change.ok_or(CommandError::Syntax)?, args)?;
        }
        Ok(catalog)
    }

    pub fn has_dictionaries(&self) -> bool {
        !self.dictionaries.is_empty()
    }

    /// Like `apply`, for synonyms and dictionaries. Returns the number of changed words. After a failed change of
    /// synonyms, the catalog must be discarded.
    pub fn change_words(&mut self, change: WordChange, mut args: &[&[u8]]) -> Result<usize, CommandError> {
        let name = take_value(&mut args, change.command())?;
        let mut count = 0;
        if change == WordChange::Synonyms {
            let position = self.resolve(name)?;
            let group = take_value(&mut args, change.command())?;
            // Queries expand synonyms, so there is no scan to skip.
            take_keyword(&mut args, "SKIPINITIALSCAN");
            let definition = &mut self.definitions[position];
            vocabulary::check_name(&definition.schema.name)?;
            let synonyms = Arc::make_mut(&mut definition.synonyms);
            for term in args {
                count += usize::from(synonyms.insert(group, term)?);
            }
            return vocabulary::check_bytes(self.word_bytes()).map(|()| count);
        }
        vocabulary::check_name(name)?;
        let before = self.dictionaries.get(name).cloned();
        let result = vocabulary::change_dictionary(&mut self.dictionaries, change, name, args);
        result.and_then(|count| vocabulary::check_bytes(self.word_bytes()).map(|()| count)).inspect_err(|_| {
            self.dictionaries.remove(name);
            self.dictionaries.extend(before.map(|words| (name.to_vec(), words)));
        })
    }

    /// Adds the indexes and aliases of `other` whose names are unused.
    pub fn import(&mut self, other: &Catalog) {
        for definition in &other.definitions {
            let Definition { schema, aliases, .. } = definition;
            if self.find(&schema.name).is_ok() {
                continue;
            }
            warn(&schema.name, self.create_like(definition));
            for alias in aliases {
                if self.find(alias).is_err() {
                    warn(alias, self.set_alias(alias, &schema.name));
                }
            }
        }
    }

    /// Names a feature that a replica may lack, if the commands since `older` use one.
    pub fn newer_feature(&self, older: &Catalog) -> Option<&'static str> {
        let feature = |new: &Definition| {
            let old = older.position(&new.schema.name).map(|position| &older.definitions[position]);
            new.newer_feature(old)
        };
        self.definitions.iter().find_map(feature).or((self.dictionaries != older.dictionaries).then_some("FT.DICTADD"))
    }

    /// The records that RDB files contain for the fields with `RecordedOptions`. Each has the field's number and its
    /// arguments, separated by spaces, then a line feed and the name of its index.
    pub fn vector_option_records(&self) -> Vec<Vec<u8>> {
        let mut records = Vec::new();
        for Definition { schema, .. } in &self.definitions {
            for (id, spec) in schema.vectors_with_recorded_options() {
                let line = format!("{id} {}\n", vector_arguments(spec).join(" "));
                records.push([line.as_bytes(), &schema.name].concat());
            }
        }
        records
    }

    /// Applies one of `vector_option_records`. A record that does not describe an existing field is ignored.
    pub fn restore_vector_options(&mut self, record: &[u8]) {
        let Some((line, [_, name @ ..])) = memchr::memchr(b'\n', record).map(|at| record.split_at(at)) else { return };
        let words: Vec<_> = line.split(|byte| *byte == b' ').take(64).collect();
        let (Some(id), Ok(restored)) = (parse_count(words[0]), parse_vector(&mut &words[1..])) else { return };
        let Some(position) = self.position(name) else { return };
        let schema = Arc::make_mut(&mut self.definitions[position].schema);
        if let Some(FieldKind::Vector(spec)) = schema.fields.get_mut(id).map(|field| &mut field.kind)
            && *spec == (VectorSpec { recorded: spec.recorded, ..restored })
        {
            *spec = restored;
        }
    }

    /// The memory of all dictionaries and synonyms.
    fn word_bytes(&self) -> usize {
        let dictionaries = self.dictionaries.iter().map(|(name, words)| name.len() + words.memory_bytes());
        self.definitions.iter().map(|definition| definition.synonyms.memory_bytes()).chain(dictionaries).sum()
    }

    fn search(&self, name: &[u8]) -> Result<usize, usize> {
        self.definitions.binary_search_by(|definition| definition.schema.name.as_slice().cmp(name))
    }

    /// The position of the index that has this alias, and the alias's position in that index's list.
    fn find_alias(&self, alias: &[u8]) -> Option<(usize, usize)> {
        self.definitions.iter().enumerate().find_map(|(position, definition)| {
            Some((position, definition.aliases.binary_search_by(|known| known.as_slice().cmp(alias)).ok()?))
        })
    }

    /// Adds a copy of a definition, without its aliases.
    fn create_like(&mut self, definition: &Definition) -> Result<usize, CommandError> {
        self.create(&definition.schema.name, || Ok(Definition { aliases: Vec::new(), ..definition.clone() }))
    }

    fn create(
        &mut self,
        name: &[u8],
        definition: impl FnOnce() -> Result<Definition, CommandError>,
    ) -> Result<usize, CommandError> {
        let Err(position) = self.search(name) else {
            return Err(CommandError::coded("SEARCH_INDEX_EXISTS Index already exists"));
        };
        if self.definitions.len() >= INDEXES_MAX {
            return Err(CommandError::err(format!("There can be at most {INDEXES_MAX} indexes")));
        }
        if self.find_alias(name).is_some() {
            return Err(CommandError::err("An alias with this name exists"));
        }
        let definition = definition()?;
        vocabulary::check_bytes(self.word_bytes() + definition.synonyms.memory_bytes())?;
        self.definitions.insert(position, definition);
        Ok(position)
    }

    fn set_alias(&mut self, alias: &[u8], index: &[u8]) -> Result<usize, CommandError> {
        let position = self.position(index).ok_or_else(|| not_found(index))?;
        if self.position(alias).is_some() {
            return Err(CommandError::coded("Alias conflicts with an existing index name"));
        }
        if self.definitions[position].aliases.len() >= ALIASES_MAX {
            return Err(CommandError::err(format!("An index can have at most {ALIASES_MAX} aliases")));
        }
        self.remove_alias(alias);
        let aliases = &mut self.definitions[position].aliases;
        aliases.insert(aliases.partition_point(|known| known.as_slice() < alias), alias.to_vec());
        Ok(position)
    }

    fn remove_alias(&mut self, alias: &[u8]) -> Option<usize> {
        let (position, at) = self.find_alias(alias)?;
        self.definitions[position].aliases.remove(at);
        Some(position)
    }
}

impl Definition {
    /// See `Catalog::newer_feature`. `old` is the earlier definition with the same name.
    fn newer_feature(&self, old: Option<&Definition>) -> Option<&'static str> {
        let schema = &self.schema;
        let mut vectors = schema.vectors_with_recorded_options();
        let has_special_field = schema.language_field.is_some() || schema.payload_field.is_some();
        let has_same_special_fields = |old: &Definition| {
            old.schema.language_field == schema.language_field && old.schema.payload_field == schema.payload_field
        };
        if vectors.any(|(id, _)| old.is_none_or(|old| old.schema.fields.get(id) != Some(&schema.fields[id]))) {
            Some("SVS-VAMANA or COMPRESSION")
        } else if has_special_field && !old.is_some_and(has_same_special_fields) {
            Some("LANGUAGE_FIELD or PAYLOAD_FIELD")
        } else if self.synonyms.len() > 0 && old.is_none_or(|old| old.synonyms != self.synonyms) {
            Some("FT.SYNUPDATE")
        } else {
            None
        }
    }
}

/// Renames a command from `Catalog::commands_since` to the internal form that is propagated to replicas in a cluster.
pub fn rename_for_shard(words: &mut Words) {
    if let Some(change) =
        Change::ALL.into_iter().find(|change| words.first().is_some_and(|name| name == change.command()))
    {
        words[0] = change.shard_command().to_vec();
    } else if words.first().is_some_and(|name| WordChange::ALL.iter().any(|change| change.command().as_bytes() == name))
    {
        words[0].insert(0, b'_');
    }
}

fn warn(name: &[u8], result: Result<usize, CommandError>) {
    if let Err(error) = result {
        let name = name.escape_ascii().to_string();
        let error = error.to_string();
        let name = log::user_data(&name);
        log::unlimited_warning(&format!("Search index or alias '{name}' was not loaded: {}", log::user_data(&error)));
    }
}

/// Are two schemas equal? Most share an allocation, so pointers are compared first.
pub fn is_same(a: &Arc<Schema>, b: &Arc<Schema>) -> bool {
    Arc::ptr_eq(a, b) || a == b
}

/// The error for a name that is neither an index nor an alias.
pub fn not_found(name: &[u8]) -> CommandError {
    let name = String::from_utf8_lossy(&name[..name.len().min(128)]);
    CommandError::coded(format!("SEARCH_INDEX_NOT_FOUND Index not found: {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    fn random_catalog(rng: &mut Rng) -> Catalog {
        let mut catalog = Catalog::default();
        for _ in 0..rng.below(12) {
            let [name, other, field] = [(); 3].map(|()| rng.below(5));
            let change = WordChange::ALL[rng.below(3) as usize];
            let words = format!("{name} {other} w{field} SkipInitialScan");
            _ = catalog.change_words(change, &words.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            let vector = format!(
                "v VECTOR HNSW 10 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 COMPRESSION SQ8 TRAINING_THRESHOLD {other}"
            );
            let (change, text) = match rng.below(6) {
                0 => (Change::Create, format!("{name} SCHEMA f{field} TAG")),
                1 => (Change::Create, format!("{name} PAYLOAD_FIELD {other} SCHEMA f{field} TAG")),
                4 => (Change::Alter, format!("{name} SCHEMA ADD {vector}")),
                2 => (Change::Alter, format!("{name} SCHEMA ADD f{field} NUMERIC")),
                _ => (Change::UpdateAlias, format!("{name} {other}")),
            };
            let before = catalog.clone();
            if catalog.apply(change, &text.split(' ').map(str::as_bytes).collect::<Vec<_>>()).is_err() {
                assert_eq!(catalog, before);
            }
        }
        catalog
    }

    #[test]
    fn the_commands_since_an_older_catalog_reproduce_the_newer_one() {
        let mut rng = Rng::new(1);
        for _ in 0..2000 {
            let (older, newer) = (random_catalog(&mut rng), random_catalog(&mut rng));
            let commands = [older.commands(), newer.commands_since(&older)].concat();
            assert_eq!(Catalog::decode(&Encoded { version: 0, commands }).unwrap(), newer);
            assert_eq!(older.stamp() == newer.stamp(), older == newer);
        }
    }
}
