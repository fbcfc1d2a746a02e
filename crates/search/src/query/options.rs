//! The options that FT.SEARCH and FT.AGGREGATE share.

use std::collections::BTreeMap;

use super::{PARAMETERS_MAX, Proximity, Scorer};
use crate::arguments::{
    check_limit, excerpt, invalid_value, is_keyword, keyword_of, lookup, refuse_unsupported, take_count, take_list,
    take_value,
};
use crate::base::number::parse_i64;
use crate::resp::CommandError;
use crate::schema::{FIELDS_MAX, Language};

const SCORERS: [(&str, Scorer); 6] = [
    ("BM25STD", Scorer::Bm25Std),
    ("BM25", Scorer::Bm25),
    ("TFIDF", Scorer::TfIdf),
    ("TFIDF.DOCNORM", Scorer::TfIdfDocNorm),
    ("DISMAX", Scorer::DisMax),
    ("DOCSCORE", Scorer::DocScore),
];
const RESCORERS: [(&str, Rescorer); 3] =
    [("BM25STD.NORM", Rescorer::Norm), ("BM25STD.TANH", Rescorer::Tanh), ("HAMMING", Rescorer::Hamming)];
const EXPANDERS: [(&str, Expander); 3] = [
    ("DEFAULT", Expander { stems: true, synonyms: true }),
    ("SBSTEM", Expander { stems: true, synonyms: false }),
    ("SYNONYM", Expander { stems: false, synonyms: true }),
];
const UNSUPPORTED_OPTIONS: [&str; 1] = ["EXPLAINSCORE"];

/// A scorer that transforms or replaces the score of BM25STD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rescorer {
    Norm,
    Tanh,
    Hamming,
}

/// The other words that a word of the query matches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expander {
    pub(crate) stems: bool,
    pub(crate) synonyms: bool,
}

impl Default for Expander {
    fn default() -> Expander {
        EXPANDERS[0].1
    }
}

/// The options that affect how a query is parsed and evaluated.
#[derive(Clone, Debug)]
pub(crate) struct QueryOptions {
    pub(crate) scorer: Scorer,
    /// The language of the query; None means the language of the index.
    pub(crate) language: Option<Language>,
    /// The timeout in milliseconds. Zero disables it.
    pub(crate) timeout_ms: Option<u64>,
    /// The query dialect, from 1 to 4.
    pub(crate) dialect: u8,
    pub(crate) rescorer: Option<Rescorer>,
    pub(crate) tanh_factor: usize,
    pub(crate) payload: Vec<u8>,
    pub(crate) expander: Expander,
    pub(super) is_verbatim: bool,
    pub(super) keeps_stop_words: bool,
    pub(super) proximity: Proximity,
    /// The names of INFIELDS; empty without the option.
    pub(super) in_fields: Vec<Vec<u8>>,
    pub(crate) parameters: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Default for QueryOptions {
    fn default() -> QueryOptions {
        QueryOptions {
            scorer: Scorer::default(),
            language: None,
            timeout_ms: None,
            dialect: 1,
            rescorer: None,
            tanh_factor: 4,
            payload: Vec::new(),
            expander: Expander::default(),
            is_verbatim: false,
            keeps_stop_words: false,
            proximity: Proximity::default(),
            in_fields: Vec::new(),
            parameters: BTreeMap::new(),
        }
    }
}

impl QueryOptions {
    /// Consumes the option at the head of `args` if FT.SEARCH and FT.AGGREGATE share it. Returns whether it was
    /// consumed.
    pub(crate) fn take(&mut self, args: &mut &[&[u8]]) -> Result<bool, CommandError> {
        let Some((option, mut rest)) = args.split_first() else { return Ok(false) };
        match &option.to_ascii_uppercase()[..] {
            b"VERBATIM" => self.is_verbatim = true,
            b"NOSTOPWORDS" => self.keeps_stop_words = true,
            b"SLOP" => {
                let slop = parse_i64(take_value(&mut rest, "SLOP")?).ok_or_else(|| invalid_value("SLOP"))?;
                self.proximity.slop = slop.try_into().ok();
            }
            b"INORDER" => self.proximity.is_ordered = true,
            b"LANGUAGE" => self.language = Some(Language::parse(take_value(&mut rest, "LANGUAGE")?)?),
            b"SCORER" => {
                let name = take_value(&mut rest, "SCORER")?;
                self.rescorer = lookup(&RESCORERS, name);
                self.scorer = lookup(&SCORERS, name)
                    .or(self.rescorer.map(|_| Scorer::Bm25Std))
                    .ok_or_else(|| CommandError::coded(format!("No such scorer {}", excerpt(name))))?;
            }
            b"BM25STD_TANH_FACTOR" => match take_count(&mut rest, "BM25STD_TANH_FACTOR")? {
                factor @ 1..=10_000 => self.tanh_factor = factor,
                _ => return Err(CommandError::coded("BM25STD_TANH_FACTOR must be between 1 and 10000 inclusive")),
            },
            b"PAYLOAD" => self.payload = take_value(&mut rest, "PAYLOAD")?.to_vec(),
            b"EXPANDER" => {
                let name = take_value(&mut rest, "EXPANDER")?;
                self.expander = lookup(&EXPANDERS, name)
                    .ok_or_else(|| CommandError::unsupported(&format!("EXPANDER {}", excerpt(name))))?;
            }
            b"TIMEOUT" => {
                let timeout_ms = take_count(&mut rest, "TIMEOUT")
                    .map_err(|_| CommandError::coded("TIMEOUT requires a non negative integer"))?;
                self.timeout_ms = Some(timeout_ms as u64);
            }
            b"DIALECT" => match take_count(&mut rest, "DIALECT") {
                Ok(dialect @ 1..=4) => self.dialect = dialect as u8,
                _ => return Err(CommandError::coded("DIALECT requires a non negative integer >=1 and <= 4")),
            },
            b"INFIELDS" => {
                let names = take_list(&mut rest, "INFIELDS")?;
                check_limit(names.len(), FIELDS_MAX, "fields in INFIELDS")?;
                self.in_fields = names.iter().map(|name| name.to_vec()).collect();
            }
            b"PARAMS" => self.set_parameters(take_list(&mut rest, "PARAMS")?)?,
            b"FORMAT" => {
                let format = take_value(&mut rest, "FORMAT")?;
                if !is_keyword(format, "STRING") {
                    return Err(CommandError::unsupported(&format!("FORMAT {}", excerpt(format))));
                }
            }
            _ => return refuse_unsupported(option, &UNSUPPORTED_OPTIONS).map(|()| false),
        }
        *args = rest;
        Ok(true)
    }

    pub(crate) fn scorer_name(&self) -> &'static str {
        self.rescorer.map_or(keyword_of(&SCORERS, self.scorer), |rescorer| keyword_of(&RESCORERS, rescorer))
    }

    fn set_parameters(&mut self, list: &[&[u8]]) -> Result<(), CommandError> {
        if !self.parameters.is_empty() {
            return Err(CommandError::coded("Multiple PARAMS are not allowed. Parameters can be defined only once"));
        }
        let (pairs @ [_, ..], []) = list.as_chunks() else {
            return Err(CommandError::coded("Parameters must be specified in PARAM VALUE pairs"));
        };
        check_limit(pairs.len(), PARAMETERS_MAX, "parameters")?;
        for [name, value] in pairs {
            if self.parameters.insert(name.to_vec(), value.to_vec()).is_some() {
                return Err(CommandError::coded(format!("Duplicate parameter `{}`", excerpt(name))));
            }
        }
        Ok(())
    }
}
