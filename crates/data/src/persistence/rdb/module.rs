//! The RDB envelope of module values: the type's id, tagged fields, and an end tag. A core type that implements
//! `ModuleValue` has the same fields without the envelope and the tags.

use crate::base::lzf;
use crate::storage::{Chunks, EntryRef, Fidelity, FieldReader, FieldWriter, ModuleValue, PagedBytes, TOO_LARGE, Type};
use crate::types::module::{self, ModuleType};
use crate::types::{is_newer_series, native_bitmap, path_hash};

use super::build::BuildLimits;
use super::encode::{Compression, Out, length, string};
use super::reader::Reader;
use super::{BadFormat, code};

const END: u64 = 0;
const SIGNED: u64 = 1;
const NUMBER: u64 = 2;
const FLOAT: u64 = 3;
const DOUBLE: u64 = 4;
const STRING: u64 = 5;

/// A paged string up to this size is written like any other string.
const CONTIGUOUS_BYTES_MAX: usize = 64 * 1024;

/// Appends the body of a module value.
pub(super) fn write(out: &mut impl Out, entry: EntryRef<'_>, compression: Compression) {
    let value = module::value(entry).expect("a module value");
    length(out, rdb_id(entry.value_type(), value));
    value.save(&mut RdbFieldWriter { out, compression, tags: Tags::Present });
    length(out, END);
}

/// Like `write`, for a snapshot's copy of a value of this type.
pub(super) fn write_snapshot(
    out: &mut impl Out,
    type_: Type,
    value: Box<dyn ModuleValue>,
    compression: Compression,
    fidelity: Fidelity,
) {
    length(out, rdb_id(type_, &*value));
    value.save_snapshot(&mut RdbFieldWriter { out, compression, tags: Tags::Present }, fidelity);
    length(out, END);
}

/// Appends the body of a core type that implements `ModuleValue`.
pub(super) fn write_untagged(out: &mut impl Out, entry: EntryRef<'_>, compression: Compression) {
    let value = module::value(entry).expect("a module value");
    value.save(&mut RdbFieldWriter { out, compression, tags: Tags::Absent });
}

/// Appends the string that has the same bits as a native bitmap.
pub(super) fn write_bitmap_as_string(out: &mut impl Out, entry: EntryRef<'_>, compression: Compression) {
    let bitmap = native_bitmap::read(entry).expect("a bitmap");
    write_chunks(out, &|visit| bitmap.for_each_chunk(visit), compression);
}

/// The ID of the type, with the oldest encoding version that can hold the value.
fn rdb_id(type_: Type, value: &dyn ModuleValue) -> u64 {
    if type_ == Type::PathHash {
        return path_hash::rdb_id();
    }
    ModuleType::of(type_).expect("a module type").rdb_id
        + u64::from(crate::types::sketch::has_sized_cells(value) || is_newer_series(value))
}

/// The name and encoding version of a DUMP payload's module type, if this server cannot load that type.
pub fn unknown_type(payload: &[u8]) -> Option<(String, u64)> {
    let id = Reader::of_bytes(payload.strip_prefix(&[code::MODULE_2])?).peek_wide_number()?;
    (!is_known(id)).then(|| (module::name_of(id), module::version_of(id)))
}

/// Can this server load the module type of this ID?
pub(super) fn is_known(id: u64) -> bool {
    ModuleType::find(id).is_some() || id == path_hash::rdb_id()
}

/// Reads a module value.
///
/// # Errors
/// If its type is unknown or its bytes are malformed.
pub(super) fn read(reader: &mut Reader<'_>, limits: &BuildLimits) -> Result<(Type, Box<dyn ModuleValue>), BadFormat> {
    let id = reader.number()?;
    let mut fields = RdbFieldReader { reader, bytes_left: limits.paged_bytes_max, tags: Tags::Present };
    let (type_, value) = match ModuleType::find(id) {
        Some((type_, module_type)) => (type_, (module_type.load)(&mut fields, module::version_of(id), limits.salt())),
        None if id == path_hash::rdb_id() => (Type::PathHash, load_path_hash(&mut fields, limits)),
        None => return Err(reader.bad("a value of a module, which this server does not have")),
    };
    let value = value.and_then(|value| fields.expect(END).map(|()| value));
    Ok((type_, value.map_err(|what| reader.bad(what))?))
}

/// Reads a path hash in Valkey's format.
pub(super) fn read_untagged_path_hash(
    reader: &mut Reader<'_>,
    limits: &BuildLimits,
) -> Result<Box<dyn ModuleValue>, BadFormat> {
    let mut fields = RdbFieldReader { reader, bytes_left: limits.paged_bytes_max, tags: Tags::Absent };
    load_path_hash(&mut fields, limits).map_err(|what| reader.bad(what))
}

fn load_path_hash(fields: &mut dyn FieldReader, limits: &BuildLimits) -> Result<Box<dyn ModuleValue>, &'static str> {
    Ok(Box::new(path_hash::load(fields, limits.path_fields())?))
}

/// Appends a module AUX record after its opcode.
pub(super) fn write_aux(out: &mut impl Out, id: u64, write: impl FnOnce(&mut dyn FieldWriter)) {
    length(out, id);
    write(&mut RdbFieldWriter { out, compression: Compression::None, tags: Tags::Present });
    length(out, END);
}

/// Reads the fields of a module AUX record after its ID, and passes each to `keep`.
pub(super) fn read_aux(reader: &mut Reader<'_>, mut keep: impl FnMut(AuxField)) -> Result<(), BadFormat> {
    loop {
        keep(match reader.number()? {
            END => return Ok(()),
            SIGNED | NUMBER => AuxField::Number(reader.number()?),
            FLOAT => AuxField::Double(f64::from(f32::from_le_bytes(reader.array()?))),
            DOUBLE => AuxField::Double(f64::from_le_bytes(reader.array()?)),
            STRING => AuxField::String(reader.string()?),
            _ => return Err(reader.bad("corrupt module data")),
        });
    }
}

/// A field of a module AUX record.
pub(super) enum AuxField {
    Number(u64),
    Double(f64),
    String(Vec<u8>),
}

/// The unread fields of a module AUX record.
pub(super) struct AuxFields(pub std::vec::IntoIter<AuxField>);

const UNEXPECTED_FIELD: &str = "a module value with an unexpected field";

impl FieldReader for AuxFields {
    fn number(&mut self) -> Result<u64, &'static str> {
        if let Some(AuxField::Number(number)) = self.0.next() { Ok(number) } else { Err(UNEXPECTED_FIELD) }
    }

    fn double(&mut self) -> Result<f64, &'static str> {
        if let Some(AuxField::Double(number)) = self.0.next() { Ok(number) } else { Err(UNEXPECTED_FIELD) }
    }

    /// Always fails, because no AUX record has a paged string field.
    fn paged(&mut self) -> Result<PagedBytes, &'static str> {
        Err(UNEXPECTED_FIELD)
    }

    fn string<'b>(&mut self, buffer: &'b mut Vec<u8>) -> Result<&'b [u8], &'static str> {
        let Some(AuxField::String(bytes)) = self.0.next() else { return Err(UNEXPECTED_FIELD) };
        *buffer = bytes;
        Ok(buffer)
    }
}

/// Whether each field is preceded by its tag.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tags {
    Present,
    Absent,
}

struct RdbFieldWriter<'a, O> {
    out: &'a mut O,
    compression: Compression,
    tags: Tags,
}

impl<O: Out> RdbFieldWriter<'_, O> {
    fn tag(&mut self, tag: u64) {
        if self.tags == Tags::Present {
            length(self.out, tag);
        }
    }
}

impl<O: Out> FieldWriter for RdbFieldWriter<'_, O> {
    fn number(&mut self, value: u64) {
        self.tag(NUMBER);
        length(self.out, value);
    }

    fn double(&mut self, value: f64) {
        self.tag(DOUBLE);
        self.out.buffer().extend_from_slice(&value.to_le_bytes());
    }

    fn string(&mut self, bytes: &[u8]) {
        self.tag(STRING);
        string(self.out, bytes, self.compression);
    }

    fn incompressible(&mut self, bytes: &[u8]) {
        self.tag(STRING);
        string(self.out, bytes, Compression::None);
    }

    fn chunked(&mut self, chunks: Chunks<'_>) {
        self.tag(STRING);
        write_chunks(self.out, chunks, self.compression);
    }

    fn paged(&mut self, bytes: PagedBytes) {
        let mut head = vec![0; bytes.len().min(CONTIGUOUS_BYTES_MAX)];
        bytes.read(0, &mut head);
        if head.len() == bytes.len() {
            self.string(&head);
            return self.out.spill();
        }
        self.tag(STRING);
        // Filters and sketches fill their arrays evenly, so the first bytes show whether the whole array compresses
        // well. Redis cannot decompress a string of 4 GiB or more.
        let may_compress = self.compression == Compression::Lzf && u32::try_from(bytes.len()).is_ok();
        if may_compress && lzf::compress(&head, head.len() / 2).is_some() {
            return write_compressed(self.out, bytes);
        }
        length(self.out, bytes.len() as u64);
        bytes.consume(|chunk| {
            self.out.buffer().extend_from_slice(chunk);
            self.out.spill();
        });
    }

    fn end_element(&mut self) {
        self.out.spill();
    }
}

/// Writes one string of unknown length. Its lengths must be written first, so the chunks are generated twice.
fn write_chunks(out: &mut impl Out, chunks: Chunks<'_>, compression: Compression) {
    let may_compress = compression == Compression::Lzf;
    let mut compressor = lzf::Compressor::default();
    let mut len = 0;
    let mut packed_len = 0;
    // An output that holds the whole value anyway is spared the second pass.
    let mut kept = (!out.can_spill()).then(Vec::new);
    chunks(&mut |chunk| {
        len += chunk.len();
        if may_compress {
            let packed = compressor.compress_chunk(chunk);
            packed_len += packed.len();
            if let Some(kept) = &mut kept {
                kept.extend_from_slice(packed);
            }
        }
        out.count_compressed(chunk.len());
        out.spill();
    });
    // Redis cannot decompress a string of 4 GiB or more.
    let is_compressed = may_compress && packed_len < len && u32::try_from(len).is_ok();
    if is_compressed {
        out.buffer().push(0xc3);
        length(out, packed_len as u64);
    }
    length(out, len as u64);
    if is_compressed && let Some(kept) = kept {
        out.raw(&kept);
        return;
    }
    chunks(&mut |chunk| {
        if is_compressed {
            out.buffer().extend_from_slice(compressor.compress_chunk(chunk));
            out.count_compressed(chunk.len());
        } else {
            out.buffer().extend_from_slice(chunk);
        }
        out.spill();
    });
}

/// Writes one LZF string as a sequence of compressed chunks. The compressed length must be written first, so the data
/// is compressed twice.
fn write_compressed(out: &mut impl Out, bytes: PagedBytes) {
    let mut compressor = lzf::Compressor::default();
    let mut packed_len = 0;
    bytes.chunks(|chunk| {
        packed_len += compressor.compress_chunk(chunk).len();
        out.count_compressed(chunk.len());
        out.spill();
    });
    out.buffer().push(0xc3);
    length(out, packed_len as u64);
    length(out, bytes.len() as u64);
    bytes.consume(|chunk| {
        out.buffer().extend_from_slice(compressor.compress_chunk(chunk));
        out.count_compressed(chunk.len());
        out.spill();
    });
}

struct RdbFieldReader<'a, 'r> {
    reader: &'a mut Reader<'r>,
    /// The remaining memory budget for paged strings and reservations, in bytes.
    bytes_left: usize,
    tags: Tags,
}

impl RdbFieldReader<'_, '_> {
    fn expect(&mut self, tag: u64) -> Result<(), &'static str> {
        if self.tags == Tags::Absent {
            return Ok(());
        }
        let found = self.reader.number().map_err(|bad| bad.what)?;
        if found == tag { Ok(()) } else { Err(UNEXPECTED_FIELD) }
    }
}

impl FieldReader for RdbFieldReader<'_, '_> {
    fn number(&mut self) -> Result<u64, &'static str> {
        self.expect(NUMBER)?;
        self.reader.number().map_err(|bad| bad.what)
    }

    fn double(&mut self) -> Result<f64, &'static str> {
        self.expect(DOUBLE)?;
        self.reader.array().map(f64::from_le_bytes).map_err(|bad| bad.what)
    }

    fn paged(&mut self) -> Result<PagedBytes, &'static str> {
        self.expect(STRING)?;
        let bytes = self.reader.paged_string(self.bytes_left)?;
        self.bytes_left = self.bytes_left.saturating_sub(bytes.len());
        Ok(bytes)
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), &'static str> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(TOO_LARGE)?;
        Ok(())
    }

    fn string<'b>(&mut self, buffer: &'b mut Vec<u8>) -> Result<&'b [u8], &'static str> {
        self.expect(STRING)?;
        buffer.clear();
        self.reader.string_to(buffer).map_err(|bad| bad.what)?;
        Ok(buffer)
    }
}
