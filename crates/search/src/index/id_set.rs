//! Sets of ids as bitmaps, one per block of consecutive ids.

/// The number of IDs in a block.
pub(crate) const BLOCK_IDS: u32 = 4096;
const BLOCK_WORDS: usize = BLOCK_IDS as usize / 64;

/// A set of IDs within one block, indexed by their offsets in the block.
#[derive(Clone)]
pub(crate) struct Bitmap(pub [u64; BLOCK_WORDS]);

/// A set of ids. An empty block has no allocation.
#[derive(Default)]
pub(crate) struct IdSet {
    blocks: Vec<Option<Box<Block>>>,
    block_count: usize,
    len: usize,
}

struct Block {
    bitmap: Bitmap,
    len: u32,
}

impl Bitmap {
    pub(crate) const EMPTY: Bitmap = Bitmap([0; BLOCK_WORDS]);

    #[inline]
    pub(crate) fn contains(&self, id: u32) -> bool {
        self.0[id as usize / 64 % BLOCK_WORDS] >> (id % 64) & 1 == 1
    }

    #[inline]
    pub(crate) fn insert(&mut self, id: u32) {
        self.0[id as usize / 64 % BLOCK_WORDS] |= 1 << (id % 64);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().fold(0, |any, word| any | word) == 0
    }

    /// The smallest member that is at least `from`, in the block of `from`.
    #[inline]
    pub(crate) fn next(&self, from: u32) -> Option<u32> {
        let index = from as usize / 64 % BLOCK_WORDS;
        let rest = self.0[index] >> (from % 64);
        if rest != 0 {
            return Some(from + rest.trailing_zeros());
        }
        let skipped = 1 + self.0[index + 1..].iter().position(|&word| word != 0)?;
        Some((from / 64 + skipped as u32) * 64 + self.0[index + skipped].trailing_zeros())
    }

    /// The members from `from` to the end of its block.
    pub(crate) fn members(&self, from: u32) -> impl Iterator<Item = u32> {
        let after = |id: &u32| if (id + 1).is_multiple_of(BLOCK_IDS) { None } else { self.next(id + 1) };
        std::iter::successors(self.next(from), after)
    }

    /// Replaces each word by the result of `operation` on it and the other bitmap's word.
    #[inline]
    pub(crate) fn combine(&mut self, other: &Bitmap, operation: impl Fn(u64, u64) -> u64) {
        for (word, other) in self.0.iter_mut().zip(&other.0) {
            *word = operation(*word, *other);
        }
    }
}

impl IdSet {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn contains(&self, id: u32) -> bool {
        self.block(id).contains(id)
    }

    /// The bitmap of the block that contains `id`.
    #[inline]
    pub(crate) fn block(&self, id: u32) -> &Bitmap {
        match self.blocks.get((id / BLOCK_IDS) as usize) {
            Some(Some(block)) => &block.bitmap,
            _ => &Bitmap::EMPTY,
        }
    }

    /// The smallest member that is at least `from`.
    pub(crate) fn next(&self, from: u32) -> Option<u32> {
        let mut later = self.blocks.iter().zip(0..).skip((from / BLOCK_IDS) as usize);
        later.find_map(|(block, index)| block.as_ref()?.bitmap.next(from.max(index * BLOCK_IDS)))
    }

    #[inline]
    pub(crate) fn insert(&mut self, id: u32) {
        let index = (id / BLOCK_IDS) as usize;
        if index >= self.blocks.len() {
            self.blocks.resize_with(index + 1, || None);
        }
        let block = self.blocks[index].get_or_insert_with(|| {
            self.block_count += 1;
            Box::new(Block { bitmap: Bitmap::EMPTY, len: 0 })
        });
        if !block.bitmap.contains(id) {
            block.bitmap.insert(id);
            block.len += 1;
            self.len += 1;
        }
    }

    pub(crate) fn remove(&mut self, id: u32) {
        let Some(slot) = self.blocks.get_mut((id / BLOCK_IDS) as usize) else { return };
        let Some(block) = slot.as_mut().filter(|block| block.bitmap.contains(id)) else { return };
        block.bitmap.0[id as usize / 64 % BLOCK_WORDS] ^= 1 << (id % 64);
        block.len -= 1;
        self.len -= 1;
        if block.len == 0 {
            *slot = None;
            self.block_count -= 1;
        }
    }

    pub(crate) fn set(&mut self, id: u32, is_member: bool) {
        if is_member { self.insert(id) } else { self.remove(id) }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.blocks.capacity() * size_of::<usize>() + self.block_count * size_of::<Block>()
    }
}
