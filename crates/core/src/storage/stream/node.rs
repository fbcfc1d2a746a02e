//! One node of a stream: some tens of entries in a listpack, byte for byte as RDB files hold them.
//!
//! ```text
//! head   = count of entries, count of deleted ones, number of fields, each field's name, 0
//! entry  = flags, ms and seq less those of the node's ID, content, number of elements before this one in the entry
//! flags  = 1 deleted, 2 same fields as in the head
//! content, same fields  = the values
//! content, else         = number of fields, then name and value of each
//! ```
//!
//! A deleted entry keeps its bytes; a node whose last entry is deleted is removed. Deliberately absent: which node an
//! entry belongs to (`Stream` knows).

use super::StreamId;
use crate::storage::block::{Block, Contents, capacity_for};
use crate::storage::listpack::{self, Element, Needle};
use crate::storage::malformed::Malformed;
use crate::storage::mover::Mover;
use crate::storage::region::ByteRegion;

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

/// The size limits of a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeLimits {
    /// The maximum size in bytes; the listpack's own limit if none is configured.
    pub bytes: usize,
    /// Entries, deleted ones included; 0 for no limit.
    pub entries: usize,
}

/// The `Contents` of a stream node, whose bytes contain no pointers to manage.
struct Plain;

impl Contents for Plain {
    fn copied(_: &[u8]) {}
    fn freed(_: &mut [u8]) {}
}

/// A node. Cloning shares its bytes; a writer then copies them.
#[derive(Clone)]
pub struct Node {
    /// The node's bytes, which start with the listpack. The listpack's header holds its length.
    block: Block<Plain>,
}

/// A decoded node header.
#[derive(Clone, Copy, Debug)]
struct Head {
    count: i64,
    deleted: i64,
    fields: usize,
    /// Offset of the first field's name.
    fields_at: usize,
    /// Offset of the first entry.
    entries_at: usize,
}

impl Node {
    /// Creates a node with one entry, whose ID becomes the node's ID. `pairs` holds the entry's alternating fields and
    /// values.
    pub(super) fn new(pairs: &[&[u8]]) -> Node {
        let fields = pairs.len() / 2;
        let names = pairs.iter().step_by(2).map(|name| Element::from_text(name));
        let head = [1, 0, fields as i64].map(Element::Int);
        let mut lp = listpack::EMPTY.to_vec();
        listpack::push_back_all(&mut lp, head.into_iter().chain(names).chain([Element::Int(0)]));
        let mut node = Node::copy_of(&lp);
        push_entry(&mut Region::of(&mut node), StreamId::MIN, pairs, true);
        node
    }

    fn copy_of(lp: &[u8]) -> Node {
        Node { block: Block::of_parts(capacity_for(lp.len()), &[(lp, lp.len())]) }
    }

    /// Builds the node with this `id` from an untrusted listpack, which is fully validated. Also returns its entry
    /// count.
    ///
    /// # Errors
    /// If the bytes are not a valid node.
    pub fn from_listpack(id: StreamId, lp: &[u8]) -> Result<(Node, u64), Malformed> {
        let wide = listpack::backlen::widened(lp);
        let lp = wide.as_deref().unwrap_or(lp);
        listpack::validate(lp)?;
        let count = check(id, lp)?;
        Ok((Node::copy_of(lp), count))
    }

    /// Like `from_listpack`, for a listpack of `len` bytes that `fill` writes directly into the node. None if `fill`
    /// returns false, or the bytes are not a valid node.
    pub fn filled(id: StreamId, len: usize, fill: impl FnOnce(&mut [u8]) -> bool) -> Option<(Node, u64)> {
        let mut block = Block::zeroed(capacity_for(len));
        let lp = &mut block.bytes_mut()[..len];
        if fill(lp).then(|| listpack::validate(lp))?.is_err() {
            return Node::from_listpack(id, lp).ok();
        }
        let count = check(id, lp).ok()?;
        Some((Node { block }, count))
    }

    /// The listpack.
    #[inline]
    pub fn listpack(&self) -> &[u8] {
        let bytes = self.block.bytes();
        &bytes[..u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize]
    }

    /// Defragments the node, unless it is shared.
    pub(super) fn relocate(&mut self, mover: &mut Mover) {
        self.block.relocate(mover);
    }

    fn head(&self) -> Head {
        let lp = self.listpack();
        let mut cursor = Cursor { lp, at: listpack::HEADER };
        let [count, deleted, fields] = [cursor.int(), cursor.int(), cursor.int()];
        let fields_at = cursor.at;
        cursor.skip(fields as usize + 1);
        Head { count, deleted, fields: fields as usize, fields_at, entries_at: cursor.at }
    }

    /// Number of entries that are not deleted.
    #[inline]
    pub(crate) fn count(&self) -> u64 {
        Cursor { lp: self.listpack(), at: listpack::HEADER }.int() as u64
    }

    /// Whether an entry whose fields and values have this total size fits into the node.
    pub(super) fn accepts(&self, bytes: usize, limits: NodeLimits) -> bool {
        let mut cursor = Cursor { lp: self.listpack(), at: listpack::HEADER };
        let all = (cursor.int() + cursor.int()) as usize;
        cursor.lp.len() + bytes < limits.bytes && (limits.entries == 0 || all < limits.entries)
    }

    /// Appends an entry with the ID `entry`, which must exceed all IDs in the node. `id` is the node's own ID.
    pub(super) fn push(&mut self, id: StreamId, entry: StreamId, pairs: &[&[u8]]) {
        let head = self.head();
        let is_same = head.fields == pairs.len() / 2 && {
            let mut names = Cursor { lp: self.listpack(), at: head.fields_at };
            pairs.iter().step_by(2).all(|name| Needle::new(name).matches(names.element()))
        };
        let delta = StreamId { ms: entry.ms.wrapping_sub(id.ms), seq: entry.seq.wrapping_sub(id.seq) };
        let mut region = Region::of(self);
        push_entry(&mut region, delta, pairs, is_same);
        listpack::replace(&mut region, listpack::HEADER, Element::Int(head.count + 1));
    }

    /// Marks the entries at these offsets as deleted.
    pub(super) fn delete(&mut self, places: &[usize]) {
        let head = self.head();
        let gone = places.len() as i64;
        let mut region = Region::of(self);
        for &at in places {
            let flags = Cursor { lp: region.bytes(), at }.int();
            listpack::replace(&mut region, at, Element::Int(flags | DELETED));
        }
        // Update the counts last: their encoded size may change, which shifts all later offsets.
        listpack::replace(&mut region, listpack::HEADER, Element::Int(head.count - gone));
        let second = listpack::behind(region.bytes(), listpack::HEADER);
        listpack::replace(&mut region, second, Element::Int(head.deleted + gone));
    }

    /// Iterates over all entries, including deleted ones. `id` is the node's own ID.
    pub(crate) fn entries(&self, id: StreamId) -> Entries<'_> {
        let lp = self.listpack();
        let head = self.head();
        Entries { lp, id, head, front: head.entries_at, back: listpack::end(lp) }
    }

    /// Bytes of the allocation.
    pub fn memory_bytes(&self) -> usize {
        self.block.memory_bytes()
    }
}

fn push_entry<R: ByteRegion>(region: &mut R, delta: StreamId, pairs: &[&[u8]], is_same: bool) {
    let ids = [delta.ms as i64, delta.seq as i64].map(Element::Int);
    let fields = pairs.len() / 2;
    if is_same {
        let values = pairs.iter().skip(1).step_by(2).map(|value| Element::from_text(value));
        let elements = [Element::Int(SAME_FIELDS)].into_iter().chain(ids).chain(values);
        listpack::push_back_all(region, elements.chain([Element::Int(fields as i64 + 3)]));
    } else {
        let all = pairs.iter().map(|text| Element::from_text(text));
        let head = [Element::Int(0), ids[0], ids[1], Element::Int(fields as i64)];
        listpack::push_back_all(region, head.into_iter().chain(all).chain([Element::Int(pairs.len() as i64 + 4)]));
    }
}

/// Steps from element to element of a valid node.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    lp: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    #[inline]
    fn element(&mut self) -> Element<'a> {
        let (element, next) = listpack::get_and_next(self.lp, self.at);
        self.at = next;
        element
    }

    /// Reads the next element as an integer.
    #[inline]
    fn int(&mut self) -> i64 {
        match self.element() {
            Element::Int(number) => number,
            Element::Str(_) => unreachable!("a node was checked when it came"),
        }
    }

    #[inline]
    fn skip(&mut self, elements: usize) {
        self.at = (0..elements).fold(self.at, |at, _| listpack::behind(self.lp, at));
    }
}

/// One entry.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    /// The entry's ID.
    pub id: StreamId,
    /// Whether the entry is marked as deleted.
    pub(crate) is_deleted: bool,
    /// Number of its fields.
    pub field_count: usize,
    /// The entry's byte offset in its node.
    pub(super) at: usize,
    /// A cursor at the first field name, if the entry shares the field names in the node's header.
    names: Option<Cursor<'a>>,
    content: Cursor<'a>,
}

impl<'a> Entry<'a> {
    /// The entry's fields and values.
    #[inline]
    pub fn fields(&self) -> impl Iterator<Item = (Element<'a>, Element<'a>)> + use<'a> {
        let mut names = self.names;
        let mut content = self.content;
        (0..self.field_count).map(move |_| {
            let name = match &mut names {
                Some(names) => names.element(),
                None => content.element(),
            };
            (name, content.element())
        })
    }
}

/// Entries of a node, from either end. See `Node::entries`.
#[derive(Clone)]
pub struct Entries<'a> {
    lp: &'a [u8],
    id: StreamId,
    head: Head,
    front: usize,
    back: usize,
}

impl<'a> Entries<'a> {
    #[inline]
    fn read(&self, at: usize) -> Entry<'a> {
        let mut cursor = Cursor { lp: self.lp, at };
        let [flags, ms, seq] = [cursor.int(), cursor.int(), cursor.int()];
        let id = StreamId { ms: self.id.ms.wrapping_add(ms as u64), seq: self.id.seq.wrapping_add(seq as u64) };
        let is_same = flags & SAME_FIELDS != 0;
        let field_count = if is_same { self.head.fields } else { cursor.int() as usize };
        let names = is_same.then_some(Cursor { lp: self.lp, at: self.head.fields_at });
        Entry { id, is_deleted: flags & DELETED != 0, field_count, at, names, content: cursor }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Entry<'a>> {
        if self.front >= self.back {
            return None;
        }
        let entry = self.read(self.front);
        let mut cursor = entry.content;
        cursor.skip(entry.field_count * if entry.names.is_some() { 1 } else { 2 } + 1);
        self.front = cursor.at;
        Some(entry)
    }
}

impl<'a> DoubleEndedIterator for Entries<'a> {
    fn next_back(&mut self) -> Option<Entry<'a>> {
        if self.front >= self.back {
            return None;
        }
        let mut at = listpack::prev(self.lp, self.back)?;
        let elements = Cursor { lp: self.lp, at }.int();
        for _ in 0..elements {
            at = listpack::prev(self.lp, at)?;
        }
        self.back = at;
        Some(self.read(at))
    }
}

/// Checks that a valid listpack is a well-formed node with this ID: `Entries` can traverse it from either end, the
/// counts are correct, and the IDs increase. Returns the number of entries.
fn check(id: StreamId, lp: &[u8]) -> Result<u64, Malformed> {
    let mut elements = listpack::iter(lp);
    let fail = |offset, what| Malformed { offset, what };
    let int = |elements: &mut listpack::Iter<'_>, what| {
        let offset = elements.offset();
        match elements.next() {
            Some(Element::Int(number)) => Ok(number),
            _ => Err(fail(offset, what)),
        }
    };
    let skip = |elements: &mut listpack::Iter<'_>, count: i64| {
        let offset = elements.offset();
        let left = (lp.len() - offset) as i64;
        let is_there = (0..=left).contains(&count) && (0..count).all(|_| elements.next().is_some());
        if is_there { Ok(()) } else { Err(fail(offset, "a stream node with too few elements")) }
    };
    let count = int(&mut elements, "a stream node without a count")?;
    let deleted = int(&mut elements, "a stream node without a count of deleted entries")?;
    let fields = int(&mut elements, "a stream node without a number of fields")?;
    skip(&mut elements, fields)?;
    if int(&mut elements, "a stream node without the end of its head")? != 0 {
        return Err(fail(elements.offset(), "a stream node without the end of its head"));
    }
    let mut there = 0;
    let mut gone = 0;
    let mut before = None;
    while elements.offset() < listpack::end(lp) {
        let start = elements.offset();
        let flags = int(&mut elements, "a stream entry without flags")?;
        let ms = int(&mut elements, "a stream entry without its ID")?;
        let seq = int(&mut elements, "a stream entry without its ID")?;
        if flags & !(DELETED | SAME_FIELDS) != 0 {
            return Err(fail(start, "a stream entry with unknown flags"));
        }
        let written = if flags & SAME_FIELDS != 0 {
            skip(&mut elements, fields)?;
            fields.saturating_add(3)
        } else {
            let own = int(&mut elements, "a stream entry without a number of fields")?;
            skip(&mut elements, own.saturating_mul(2))?;
            own.saturating_mul(2).saturating_add(4)
        };
        if int(&mut elements, "a stream entry without its length")? != written {
            return Err(fail(start, "a stream entry whose length differs from its elements"));
        }
        let entry = StreamId { ms: id.ms.wrapping_add(ms as u64), seq: id.seq.wrapping_add(seq as u64) };
        if entry < id || before.is_some_and(|before| entry <= before) {
            return Err(fail(start, "stream entries out of order"));
        }
        before = Some(entry);
        *if flags & DELETED == 0 { &mut there } else { &mut gone } += 1;
    }
    if (there, gone) != (count, deleted) {
        return Err(fail(listpack::HEADER, "a stream node whose counts differ from its entries"));
    }
    Ok(there as u64)
}

/// Mutable access to the listpack of a node. The allocation grows and shrinks by the allocator's classes.
struct Region<'a> {
    node: &'a mut Node,
    len: usize,
}

impl Region<'_> {
    fn of(node: &mut Node) -> Region<'_> {
        let len = node.listpack().len();
        Region { node, len }
    }
}

impl ByteRegion for Region<'_> {
    fn bytes(&self) -> &[u8] {
        &self.node.block.bytes()[..self.len]
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.node.block.bytes_mut()[..self.len]
    }

    fn splice(&mut self, at: usize, remove: usize, insert: usize) {
        assert!(at <= self.len && remove <= self.len - at);
        let len = self.len - remove + insert;
        let capacity = capacity_for(len);
        if capacity == self.node.block.bytes().len() {
            let bytes = self.node.block.bytes_mut();
            bytes.copy_within(at + remove..self.len, at + insert);
        } else {
            let old = self.bytes();
            let parts = [(&old[..at], at + insert), (&old[at + remove..], self.len - at - remove)];
            self.node.block = Block::of_parts(capacity, &parts);
        }
        self.len = len;
    }
}
