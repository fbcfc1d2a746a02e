//! VADD.

use crate::base::number::parse_i64;
use crate::commands::elements::fork_rng;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, LongWork, Outcome};
use crate::storage::vectors::{Projection, Quantization, Shape, VectorSet};
use crate::storage::{Headroom, Type};
use crate::types::vectors::{self, EF_MAX, M_MAX, M_MIN};

use super::{MODULE, VectorArgument, change, dim_mismatch, invalid_vector, projection_mismatch, wrong_arity};

const EF_DEFAULT: usize = 200;
/// A larger `EF` is reduced to this value, because it would find no better neighbours and would delay other clients.
const EF_EFFECTIVE_MAX: usize = 1000;
/// With CAS, a search for neighbours that takes more microseconds than this runs on a background thread.
const INLINE_US_MAX: usize = 100;
const M_DEFAULT: usize = 16;
/// The maximum number of values in a projection matrix, which RDB files store in one string.
const MATRIX_MAX: usize = 1 << 27;

pub(crate) const VADD: Command = Command {
    info: CommandInfo {
        name: "vadd",
        arity: Arity::AtLeast(5),
        complexity: "O(log(N)), N the number of elements",
        summary: "Adds an element to a vector set or updates its vector, creating the set when absent.",
        flags: Flags::MODULE.or(Flags::WRITE).or(Flags::DENYOOM),
        arguments: &[
            key("key", 0),
            block("reduce", &[integer("dim")]).token("REDUCE").optional(),
            oneof("format", &[token("fp32", "FP32"), token("values", "VALUES")]),
            string("vector"),
            string("element"),
            token("cas", "CAS").optional(),
            oneof("quant_type", &[token("noquant", "NOQUANT"), token("bin", "BIN"), token("q8", "Q8")]).optional(),
            integer("build-exploration-factor").token("EF").optional(),
            string("attributes").token("SETATTR").optional(),
            integer("numlinks").token("M").optional(),
        ],
        ..MODULE
    },
    handler: Handler::Data(vadd),
};

struct Options<'a> {
    quantization: Quantization,
    ef: usize,
    m: usize,
    /// An empty string removes the attributes.
    attributes: Option<&'a [u8]>,
    /// The positions of CAS, counted from the last argument. CAS allows the neighbour search to run in the background.
    cas: Vec<usize>,
}

impl<'a> Options<'a> {
    fn parse(args: &[&'a [u8]]) -> Result<Options<'a>, CommandError> {
        let quantization = Quantization::Int8;
        let ef = EF_DEFAULT;
        let m = M_DEFAULT;
        let mut options = Options { quantization, ef, m, attributes: None, cas: Vec::new() };
        let number = |arg: &[u8], least, most, wrong: &'static str| {
            let number = parse_i64(arg).and_then(|number| usize::try_from(number).ok());
            number.filter(|number| (least..=most).contains(number)).ok_or(CommandError::err(wrong))
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match (&arg.to_ascii_uppercase()[..], args.as_slice().first()) {
                (b"CAS", _) => options.cas.push(args.len()),
                (b"NOQUANT", _) => options.quantization = Quantization::F32,
                (b"BIN", _) => options.quantization = Quantization::Binary,
                (b"Q8", _) => options.quantization = Quantization::Int8,
                (word @ (b"EF" | b"M" | b"SETATTR"), Some(value)) => {
                    match word {
                        b"EF" => options.ef = number(value, 1, EF_MAX, "invalid EF")?.min(EF_EFFECTIVE_MAX),
                        b"M" => options.m = number(value, M_MIN, M_MAX, "invalid M")?,
                        _ => options.attributes = Some(value),
                    }
                    args.next();
                }
                _ => return Err(CommandError::err("invalid option after element")),
            }
        }
        Ok(options)
    }

    /// Checks that an existing set matches the command's options, or their defaults.
    fn check(&self, set: &VectorSet, given: &VectorArgument, reduce: Option<usize>) -> Result<(), CommandError> {
        let shape = set.shape();
        let given = given.components.len();
        if shape.quantization != self.quantization {
            return Err(CommandError::err("asked quantization mismatch with existing vector set"));
        }
        if shape.m != self.m {
            return Err(CommandError::err("asked M value mismatch with existing vector set"));
        }
        match (&shape.projection, reduce) {
            (None, Some(_)) => Err(CommandError::err("cannot add projection to existing set without projection")),
            (None, None) if given != shape.dim => Err(dim_mismatch(given, shape.dim)),
            (Some(_), None) => Err(dim_mismatch(given, shape.dim)),
            (Some(_), Some(dim)) if dim != shape.dim => Err(dim_mismatch(dim, shape.dim)),
            (Some(projection), _) if given != projection.input_dim() => {
                Err(projection_mismatch(given, projection.input_dim()))
            }
            _ => Ok(()),
        }
    }
}

fn vadd(cx: &mut DataContext<'_>) -> CommandResult {
    let prepared = cx.prepared.take();
    let key = cx.argv[1];
    let mut at = 2;
    let mut reduce = None;
    if cx.argv[at].eq_ignore_ascii_case(b"REDUCE") {
        let dim = parse_i64(cx.argv[at + 1]).and_then(|dim| usize::try_from(dim).ok());
        reduce = Some(dim.filter(|dim| *dim > 0).ok_or_else(invalid_vector)?);
        at += 2;
    }
    let vector = VectorArgument::parse(cx.argv, at)?;
    let given = vector.components.len();
    if reduce.is_some_and(|dim| dim > given || dim * given > MATRIX_MAX) {
        return Err(invalid_vector());
    }
    let element = cx.argv.get(vector.end).ok_or(wrong_arity("VADD"))?;
    let options = Options::parse(&cx.argv[vector.end + 1..])?;
    cx.check_replicas(Feature::VectorSets, super::VECTOR_SETS)?;
    let mut rng = fork_rng(cx);
    let attributes = options.attributes.filter(|attributes| !attributes.is_empty());
    let Some(entry) = cx.db.lookup_before_write(key) else {
        if let Some(dim) = reduce {
            check_matrix(cx, dim * given)?;
        }
        let quantization = options.quantization;
        let m = options.m;
        let projection = reduce.map(|_| Projection::new(given));
        let mut set = VectorSet::new(Shape { dim: reduce.unwrap_or(given), quantization, m, projection });
        let stored = set.store(&vector.components);
        set.insert(element, &stored, attributes, options.ef, &mut rng);
        cx.db.add(key, Type::VectorSet, vectors::new_value(set), None);
        cx.db.modified(key);
        propagate(cx, &options);
        cx.reply.bool(true);
        return Ok(Outcome::Done);
    };
    let set = vectors::read(entry).ok_or(CommandError::WrongType)?;
    options.check(set, &vector, reduce)?;
    let stored = set.store(&vector.components);
    let found = set.find(element);
    if found.is_none() && set.is_full() {
        return Err(CommandError::err("the vector set has as many elements as it can"));
    }
    let may_wait = !options.cas.is_empty() && !cx.deny_blocking && !cx.config.vset_force_single_threaded_execution;
    let is_long = set.compared(options.ef) * set.compare_ns() > INLINE_US_MAX * 1000;
    if may_wait && is_long && found.is_none() && prepared.is_none() {
        let set = set.clone();
        let ef = options.ef;
        let site = cx.prepared.get_or_insert_default().clone();
        return Ok(Outcome::Prepare(LongWork(Box::new(move |_| {
            site.get_or_init(|| set.find_site(stored, ef, &mut rng));
        }))));
    }
    let site = prepared.as_ref().and_then(|site| site.get()).filter(|site| set.fits(site, &stored));
    change(&mut cx.db, key, |set| match found {
        None => match site {
            Some(site) => set.insert_at(element, attributes, site),
            None => set.insert(element, &stored, attributes, options.ef, &mut rng),
        },
        Some(id) => {
            if options.attributes.is_some() {
                set.set_attributes(id, attributes);
            }
            if !set.has_vector(id, &stored) {
                let kept = set.attributes(id).map(<[u8]>::to_vec);
                set.remove(element);
                set.insert(element, &stored, kept.as_deref(), options.ef, &mut rng);
            }
        }
    });
    propagate(cx, &options);
    cx.reply.bool(found.is_none());
    Ok(Outcome::Done)
}

/// Refuses a projection whose matrix of `len` numbers the process could not save and load. A set does not store
/// the matrix, but its RDB form does.
fn check_matrix(cx: &mut DataContext<'_>, len: usize) -> Result<(), CommandError> {
    // A load holds the matrix twice.
    let bytes = 2 * len * size_of::<f32>();
    if cx.is_repeated() || Headroom::below_process_limit(cx.db.keyspace().process_limit).fits(bytes) {
        return Ok(());
    }
    Err(CommandError::coded("OOM the projection matrix of REDUCE would exceed the available memory"))
}

/// Propagates the request without CAS, which makes Redis exit when it loads an append-only file.
fn propagate(cx: &mut DataContext<'_>, options: &Options<'_>) {
    cx.propagation.note_feature(Feature::VectorSets);
    if options.cas.is_empty() || !cx.propagates() {
        return;
    }
    let mut argv = cx.argv.to_vec();
    let mut left = cx.argv.len();
    let mut cas = options.cas.iter().peekable();
    argv.retain(|_| {
        left -= 1;
        cas.next_if_eq(&&left).is_none()
    });
    cx.propagate_as(&argv);
}
