//! The function libraries that FUNCTION LOAD has stored, indexed by library name and by function name.

use std::collections::BTreeMap;

use crate::base::shown::shown;
use crate::resp::split_args;

use super::engine::{Registration, Slot};
use super::shebang::ScriptFlags;
use super::words::Words;

/// The error message for an invalid name.
pub(crate) const BAD_NAME: &str =
    "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/// May a library or a function have this name?
pub(crate) fn is_valid_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|&byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// A function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    pub name: Vec<u8>,
    pub description: Option<Vec<u8>>,
    pub flags: ScriptFlags,
    pub slot: Slot,
    pub words: Words,
}

/// A library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Library {
    pub name: Vec<u8>,
    /// The library's source, including the `#!` line.
    pub code: Vec<u8>,
    pub functions: Vec<Function>,
}

/// Parses the `#!` line of a library's code. Returns the library's name and the code after that line.
///
/// # Errors
/// The error reply of FUNCTION LOAD.
pub fn parse_metadata(code: &[u8]) -> Result<(Vec<u8>, &[u8]), String> {
    if !code.starts_with(b"#!") {
        return Err("Missing library metadata".to_owned());
    }
    let invalid = || "Invalid library metadata".to_owned();
    let end = code.iter().position(|&byte| byte == b'\n').ok_or_else(invalid)?;
    let parts = split_args(&code[..end]).filter(|parts| !parts.is_empty()).ok_or_else(invalid)?;
    if crate::shebang::has_line_break(&parts) {
        return Err("Invalid symbols in library metadata".to_owned());
    }
    let mut name: Option<Vec<u8>> = None;
    for part in &parts[1..] {
        match part.strip_prefix(b"name=") {
            Some(_) if name.is_some() => {
                return Err("Invalid metadata value, name argument was given multiple times".to_owned());
            }
            Some(given) => name = Some(given.to_vec()),
            None => return Err(format!("Invalid metadata value given: {}", shown(part))),
        }
    }
    let name = name.ok_or_else(|| "Library name was not given".to_owned())?;
    if !is_valid_name(&name) {
        return Err(BAD_NAME.to_owned());
    }
    let engine = &parts[0][2..];
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err(format!("Engine '{}' not found", shown(engine)));
    }
    Ok((name, &code[end..]))
}

/// All libraries.
#[derive(Clone, Debug, Default)]
pub struct Libraries {
    libraries: BTreeMap<Vec<u8>, Library>,
    /// The library of each function, keyed by the function's lower-case name.
    owners: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
}

impl Libraries {
    /// Looks up a library by name.
    pub fn get(&self, name: &[u8]) -> Option<&Library> {
        self.libraries.get(name)
    }

    /// Looks up a function by name.
    pub fn function(&self, name: &[u8]) -> Option<&Function> {
        let library = self.libraries.get(self.owners.get(&name.to_ascii_lowercase())?)?;
        library.functions.iter().find(|function| function.name.eq_ignore_ascii_case(name))
    }

    /// Does a library other than `but` have a function of this name?
    pub fn has_function_elsewhere(&self, name: &[u8], but: &[u8]) -> bool {
        self.owners.get(&name.to_ascii_lowercase()).is_some_and(|owner| owner != but)
    }

    /// Adds a library. Returns the library of the same name that it replaces, if any.
    pub fn insert(&mut self, library: Library) -> Option<Library> {
        let old = self.remove(&library.name);
        for function in &library.functions {
            self.owners.insert(function.name.to_ascii_lowercase(), library.name.clone());
        }
        self.bytes += library.code.len();
        self.libraries.insert(library.name.clone(), library);
        old
    }

    /// Removes a library.
    pub fn remove(&mut self, name: &[u8]) -> Option<Library> {
        let library = self.libraries.remove(name)?;
        self.bytes -= library.code.len();
        for function in &library.functions {
            self.owners.remove(&function.name.to_ascii_lowercase());
        }
        Some(library)
    }

    /// All libraries, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Library> {
        self.libraries.values()
    }

    /// The source code of each library, as stored in files.
    pub fn codes(&self) -> Vec<Vec<u8>> {
        self.iter().map(|library| library.code.clone()).collect()
    }

    /// How many libraries there are.
    pub fn len(&self) -> usize {
        self.libraries.len()
    }

    /// Are there no libraries?
    pub fn is_empty(&self) -> bool {
        self.libraries.is_empty()
    }

    /// How many functions there are.
    pub fn function_count(&self) -> usize {
        self.owners.len()
    }

    /// The memory that the libraries use outside of Lua, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes + self.libraries.len() * size_of::<Library>() + self.owners.len() * (size_of::<Function>() + 64)
    }
}

/// Builds a library from its registered functions and their slots.
pub fn library_of(name: &[u8], code: &[u8], registered: Vec<Registration>, slots: Vec<Slot>) -> Library {
    let functions = registered
        .into_iter()
        .zip(slots)
        .map(|(registration, slot)| Function {
            slot,
            flags: registration
                .flags
                .iter()
                .fold(ScriptFlags::NONE, |flags, name| ScriptFlags::named(name).map_or(flags, |flag| flags.or(flag))),
            name: registration.name,
            words: registration.words,
            description: registration.description,
        })
        .collect();
    Library { name: name.to_vec(), code: code.to_vec(), functions }
}
