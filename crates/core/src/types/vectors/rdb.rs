//! The RDB format of Redis's vector set module.
//!
//! ```text
//! components, elements, quantization | m << 8, flags: 1 projection, 2 attributes
//! if projected: components of a given vector, the matrix in floats
//! for each element: name, attributes if flagged (empty: none), the stored vector, number of parameters, these:
//!     the element's number, its highest level,
//!     for each level from the lowest: count of links, the most that it may have, the numbers of the neighbours,
//!     length of the given vector | greatest component << 32, as floats
//! ```
//! Redis also writes a flag with the level, and the worst link after each list. Russet omits both, and Redis can read
//! such files.

use crate::storage::vectors::{LOADED_LEVEL_MAX, Loader, Projection, Quantization, Shape, VectorSet};
use crate::storage::{FieldReader, FieldWriter};

use super::{DIM_MAX, M_MAX, M_MIN};

const IS_PROJECTED: u64 = 1;
const HAS_ATTRIBUTES: u64 = 2;
/// A flag that Redis sets in an element's level field. It means that each list of links is followed by its worst
/// (farthest) link.
const HAS_WORST_LINK: u64 = 1 << 24;
/// Up to this `m`, a set expands no more than a compressed string can. Like such a string, it may exceed `maxmemory`.
const UNRESERVED_M_MAX: usize = 256;

pub(super) fn write(out: &mut dyn FieldWriter, set: &VectorSet) {
    let shape = set.shape();
    let has_attributes = set.with_attributes() > 0;
    out.number(shape.dim as u64);
    out.number(set.len() as u64);
    out.number(shape.quantization as u64 | (shape.m as u64) << 8);
    let projected = if shape.projection.is_some() { IS_PROJECTED } else { 0 };
    out.number(projected | if has_attributes { HAS_ATTRIBUTES } else { 0 });
    if let Some(projection) = &shape.projection {
        out.number(projection.input_dim() as u64);
        let matrix: Vec<u8> = projection.matrix(shape.dim).flat_map(f32::to_le_bytes).collect();
        out.string(&matrix);
    }
    let mut parameters = Vec::new();
    // Write in reverse order, as Redis does, so that the greatest number comes first.
    for id in (0..set.len() as u32).rev() {
        out.string(set.name(id));
        if has_attributes {
            out.string(set.attributes(id).unwrap_or(b""));
        }
        let stored = set.stored(id);
        let (raw, greatest) = stored.raw(shape.quantization);
        out.incompressible(&raw);
        let level = set.level(id);
        parameters.clear();
        parameters.extend([u64::from(id) + 1, level as u64]);
        for level in 0..=level {
            let neighbours = set.neighbours(id, level);
            let most = if level == 0 { shape.m * 2 } else { shape.m };
            parameters.extend([neighbours.len() as u64, most as u64]);
            parameters.extend(neighbours.iter().map(|&other| u64::from(other) + 1));
        }
        let greatest = greatest.unwrap_or(0.0).to_bits();
        parameters.push(u64::from(stored.length().to_bits()) | u64::from(greatest) << 32);
        out.number(parameters.len() as u64);
        for &parameter in &parameters {
            out.number(parameter);
        }
        out.end_element();
    }
}

/// Reads a vector set.
///
/// # Errors
/// A description of the malformed part.
pub(super) fn read(reader: &mut dyn FieldReader, salt: u64) -> Result<VectorSet, &'static str> {
    let blob = &mut Vec::new();
    let dim = reader.number()?;
    let count = reader.number()?;
    let config = reader.number()?;
    let flags = reader.number()?;
    let dim = dim as usize;
    let m = (config >> 8) as usize;
    let quantization = match config & 0xff {
        0 => Quantization::F32,
        1 => Quantization::Int8,
        2 => Quantization::Binary,
        _ => return Err("a vector set of an unknown quantization"),
    };
    if !(1..=DIM_MAX).contains(&dim) || !(M_MIN..=M_MAX).contains(&m) || count == 0 {
        return Err("a vector set whose size is out of range");
    }
    let mut projection = None;
    if flags & IS_PROJECTED != 0 {
        let input = reader.number()? as usize;
        let matrix = reader.string(blob)?;
        let is_whole = input <= DIM_MAX && matrix.len() == input * dim * 4;
        let matrix = matrix.as_chunks().0.iter().map(|number| f32::from_le_bytes(*number)).collect();
        projection = Projection::of_matrix(input, matrix);
        if !is_whole {
            projection = None;
        }
        if projection.is_none() {
            return Err("incomplete projection matrix in a vector set");
        }
    }
    let shape = Shape { dim, quantization, m, projection };
    let mut loader = Loader::new(shape.clone());
    let mut name = Vec::new();
    let mut attributes = Vec::new();
    for _ in 0..count {
        reader.string(&mut name)?;
        if flags & HAS_ATTRIBUTES != 0 {
            reader.string(&mut attributes)?;
        }
        reader.string(blob)?;
        let element = read_parameters(reader, m)?;
        if m > UNRESERVED_M_MAX {
            // Each level has space for m links, and the lowest for twice as many, however few the element has.
            reader.reserve((element.neighbours.len() + 1) * m * size_of::<u32>())?;
        }
        let attributes = Some(&attributes[..]).filter(|attributes| !attributes.is_empty());
        let vector = shape.stored_of(blob, element.length, element.greatest);
        let vector = vector.ok_or("vector dimension mismatch")?;
        if !loader.push(element.number, &name, &vector, attributes, &element.neighbours) {
            return Err("duplicate vector set element");
        }
    }
    loader.finish(salt).ok_or("duplicate node ID in a vector set")
}

/// The serialized fields of an element, other than its name and vector.
struct Parameters {
    number: u64,
    neighbours: Vec<Vec<u64>>,
    length: f32,
    greatest: f32,
}

fn read_parameters(reader: &mut dyn FieldReader, m: usize) -> Result<Parameters, &'static str> {
    let mut left = reader.number()?;
    let mut next = |reader: &mut dyn FieldReader| {
        left = left.checked_sub(1).ok_or("truncated vector set element")?;
        reader.number()
    };
    let number = next(reader)?;
    let level = next(reader)?;
    let highest = (level & 0xff) as usize;
    if highest > LOADED_LEVEL_MAX {
        return Err("an element of a level that is out of range");
    }
    let mut neighbours = Vec::with_capacity(highest + 1);
    for at in 0..=highest {
        let count = next(reader)?;
        let most = next(reader)?;
        // Redis temporarily allows an element m more links than usual.
        let allowed = if at == 0 { m * 3 } else { m * 2 } as u64;
        if count > most || most > allowed {
            return Err("an element with more links than possible");
        }
        neighbours.push((0..count).map(|_| next(reader)).collect::<Result<Vec<u64>, &'static str>>()?);
        if level & HAS_WORST_LINK != 0 {
            next(reader)?;
        }
    }
    let last = next(reader)?;
    // Skip parameters that later versions may add.
    while left > 0 {
        reader.number()?;
        left -= 1;
    }
    let length = f32::from_bits(last as u32);
    let greatest = f32::from_bits((last >> 32) as u32);
    Ok(Parameters { number, neighbours, length, greatest })
}
