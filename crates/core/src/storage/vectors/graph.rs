//! The graph of a vector set: a hierarchical navigable small world (HNSW; Malkov and Yashunin,
//! <https://arxiv.org/abs/1603.09320>).
//!
//! Links are bidirectional, so removing an element touches only its neighbours. When a new element links to an element
//! `s` that has no free link, `s` drops a redundant link: one to an element `x` that is nearer to the new element than
//! to `s`. If `x` would be left with few links, it is linked to the new element.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::{Kernel, Stored, VectorSet, halves};
use crate::base::Rng;
use crate::storage::prefetch::prefetch;

/// Marks the end of a list of links.
pub(super) const NONE: u32 = u32::MAX;
/// The highest level of the graph.
const LEVEL_MAX: usize = 15;
/// The maximum number of candidates for an element's neighbours.
const CHOICES: usize = 512;
/// The maximum number of candidate-to-neighbour distances that an insertion computes on each level.
const DISTANCES_MAX: usize = 20_000;
/// When an element is removed, each of its neighbours considers this many candidates for a new link.
const REPAIR_CHOICES: usize = 64;
/// The bytes of a vector to prefetch. The hardware prefetcher handles the rest.
const FETCHED_BYTES: usize = 256;
/// The sign bit of a float.
const SIGN: u32 = 1 << 31;

/// An element's ID and its distance, packed so that values sort by distance and then by ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Near(u64);

impl Near {
    pub(super) fn new(distance: f32, id: u32) -> Near {
        // Setting the sign bit of positive floats and inverting negative floats puts the bits in the order of the values.
        let bits = distance.to_bits();
        Near(u64::from(bits ^ ((bits as i32 >> 31) as u32 | SIGN)) << 32 | u64::from(id))
    }

    /// The number of the element.
    pub fn id(self) -> u32 {
        self.0 as u32
    }

    /// The distance. For `Metric::Cosine` it is 0 for the same direction and 2 for the opposite one.
    pub fn distance(self) -> f32 {
        let bits = (self.0 >> 32) as u32;
        f32::from_bits(bits ^ ((!bits as i32 >> 31) as u32 | SIGN))
    }
}

/// The insertion point of a new element in the graph. Finding it is most of the work of an insertion, and is read-only,
/// so another thread can do it on a clone of the set.
#[derive(Debug)]
pub struct Site {
    pub(super) vector: Stored,
    /// The highest level on which the element is inserted.
    pub(super) level: usize,
    /// The candidates for the new element's neighbours on each non-empty level, starting with the lowest level.
    near: Vec<Vec<Near>>,
    numbering: (u64, u64),
    /// The number of elements that the set had when this site was found.
    len: usize,
}

/// The elements that a search has visited.
pub(super) struct Visited(Vec<u64>);

impl Visited {
    pub(crate) fn new(len: usize) -> Visited {
        Visited(vec![0; len.div_ceil(64)])
    }

    /// Marks the linked elements as visited, and replaces the content of `unvisited` with those that were not visited
    /// before.
    #[inline]
    fn visit(&mut self, links: &[u32], unvisited: &mut Vec<u32>) {
        unvisited.resize(links.len(), 0);
        let mut count = 0;
        for &id in links.iter().take_while(|&&id| id != NONE) {
            let word = &mut self.0[id as usize / 64];
            let bit = 1 << (id % 64);
            // Always write `id`, and advance only if it was unvisited. A branch here would be unpredictable.
            unvisited[count] = id;
            count += usize::from(*word & bit == 0);
            *word |= bit;
        }
        unvisited.truncate(count);
    }
}

/// Which elements a search may return, and how many it may test.
pub struct Filter<'a> {
    /// Returns whether an element may be included in the result.
    pub accepts: &'a mut dyn FnMut(u32) -> bool,
    /// The maximum number of elements to examine.
    pub effort: usize,
}

impl VectorSet {
    /// An element's neighbours on a level, padded with `NONE`.
    pub(super) fn links(&self, id: u32, level: usize) -> &[u32] {
        let Some(above) = level.checked_sub(1) else { return self.links.get(id) };
        let Some(upper) = &self.items.get(id)[0].upper else { return &[] };
        upper.chunks_exact(self.m).nth(above).unwrap_or(&[])
    }

    pub(super) fn links_mut(&mut self, id: u32, level: usize) -> &mut [u32] {
        let Some(above) = level.checked_sub(1) else { return self.links.get_mut(id) };
        let m = self.m;
        let Some(upper) = &mut self.items.get_mut(id)[0].upper else { return &mut [] };
        upper.make_mut().chunks_exact_mut(m).nth(above).unwrap_or(&mut [])
    }

    /// The neighbours of an element on a level.
    pub fn neighbours(&self, id: u32, level: usize) -> &[u32] {
        let links = self.links(id, level);
        &links[..links.iter().position(|&link| link == NONE).unwrap_or(links.len())]
    }

    /// The highest level that contains an element.
    pub fn level(&self, id: u32) -> usize {
        self.items.get(id)[0].upper.as_ref().map_or(0, |upper| upper.len() / self.m)
    }

    /// Searches one `level` of the graph, starting at the elements in `from`. Returns about `ef` of the elements
    /// nearest to `vector`, nearest first.
    pub(super) fn search_level(
        &self,
        vector: &Stored,
        from: &[Near],
        ef: usize,
        level: usize,
        mut filter: Option<Filter<'_>>,
    ) -> Vec<Near> {
        let mut visited = Visited::new(self.len());
        let mut to_expand: BinaryHeap<Reverse<Near>> = BinaryHeap::with_capacity(ef.min(self.len()) * 4);
        let mut found: BinaryHeap<Near> = BinaryHeap::with_capacity(ef.min(self.len()) + 1);
        let mut batch = Vec::with_capacity(self.m * 2);
        visited.visit(&from.iter().map(|near| near.id()).collect::<Vec<_>>(), &mut batch);
        loop {
            for &id in &batch {
                let near = Near::new(self.distance_to(&vector.bytes, id), id);
                if found.len() >= ef && found.peek().is_some_and(|farthest| near > *farthest) {
                    continue;
                }
                to_expand.push(Reverse(near));
                if let Some(filter) = &mut filter {
                    if filter.effort == 0 {
                        return found.into_sorted_vec();
                    }
                    filter.effort -= 1;
                    if !(filter.accepts)(id) {
                        continue;
                    }
                }
                if found.len() < ef {
                    found.push(near);
                } else if let Some(mut farthest) = found.peek_mut() {
                    *farthest = near;
                }
            }
            let Some(Reverse(next)) = to_expand.pop() else { break };
            if found.len() >= ef && found.peek().is_some_and(|farthest| next > *farthest) {
                break;
            }
            visited.visit(self.links(next.id(), level), &mut batch);
            let is_full = found.len() >= ef;
            let farthest = if is_full && matches!(self.kernel, Kernel::F32(_)) { found.peek() } else { None };
            for other in batch.iter().map(|&id| self.vectors.get(id)) {
                fetch(if farthest.is_some() { &other[..other.len() / 2] } else { other });
            }
            if let Some(Reverse(after)) = to_expand.peek() {
                for line in self.links(after.id(), level).chunks(16).take(4) {
                    prefetch(line.as_ptr().cast());
                }
            }
            if let Some(farthest) = farthest {
                self.drop_farther(vector, farthest.distance(), &mut batch);
            }
        }
        found.into_sorted_vec()
    }

    /// Removes the elements from `batch` that are provably farther than `distance`, judging by the upper 16 bits of
    /// their components.
    fn drop_farther(&self, vector: &Stored, distance: f32, batch: &mut Vec<u32>) {
        let Kernel::F32(measure) = &self.kernel else { return };
        batch.retain(|&id| {
            let other = self.vectors.get(id);
            let may_be_nearer = !measure.is_farther(vector, halves::of(other).0, distance);
            if may_be_nearer {
                fetch(&other[other.len() / 2..]);
            }
            may_be_nearer
        });
    }

    /// The entry point for a search on `level`, found by descending through the higher levels.
    pub(super) fn descend(&self, vector: &[u8], level: usize) -> Vec<Near> {
        let Some(entry) = self.entry else { return Vec::new() };
        let near = |id| Near::new(self.distance_to(vector, id), id);
        let mut nearest = near(entry);
        for level in (level + 1..=self.level(entry)).rev() {
            let next = |from: Near| {
                let neighbours = self.neighbours(from.id(), level);
                for &id in neighbours {
                    fetch(self.vectors.get(id));
                }
                neighbours.iter().map(|&id| near(id)).min()
            };
            while let Some(nearer) = next(nearest).filter(|next| *next < nearest) {
                nearest = nearer;
            }
        }
        vec![nearest]
    }

    /// Finds the insertion point for `vector`: chooses a random highest level, and finds about `ef` nearby elements on
    /// that level and on each level below it.
    pub fn find_site(&self, vector: Stored, ef: usize, rng: &mut Rng) -> Site {
        // Each level contains 1/m of the elements of the level below.
        let level = ((-(1.0 - rng.unit()).ln() / (self.m as f64).ln()) as usize).min(LEVEL_MAX);
        let first = self.descend(&vector.bytes, level);
        let mut near = Vec::<Vec<Near>>::new();
        for level in (0..self.levels_up_to(level)).rev() {
            near.push(self.search_level(&vector, near.last().unwrap_or(&first), ef, level, None));
        }
        near.reverse();
        Site { vector, level, near, numbering: self.numbering(), len: self.len() }
    }

    /// Whether an insertion point that was found earlier is still valid for this vector.
    pub fn fits(&self, site: &Site, vector: &Stored) -> bool {
        // A copy of the set reports the same `numbering` but may hold other elements, so check that each candidate
        // exists.
        let is_there =
            |near: &Near, level| (near.id() as usize) < self.len() && (level == 0 || self.level(near.id()) >= level);
        site.vector == *vector
            && site.numbering == self.numbering()
            && site.near.len() == self.levels_up_to(site.level)
            && site.near.iter().enumerate().all(|(level, near)| near.iter().all(|near| is_there(near, level)))
    }

    /// Returns a value that changes whenever elements may have been renumbered: the set's `uid`, and the number of
    /// removals.
    fn numbering(&self) -> (u64, u64) {
        (self.uid, self.added.wrapping_sub(self.len() as u64))
    }

    /// The number of non-empty graph levels from 0 up to `level`.
    fn levels_up_to(&self, level: usize) -> usize {
        self.entry.map_or(0, |entry| level.min(self.level(entry)) + 1)
    }

    /// Links a new element, which has no links yet, to its nearest neighbours.
    pub(super) fn connect(&mut self, id: u32, site: &Site) {
        // Also consider the elements added since the site was found. They often come from the same batch, and are then
        // the most similar.
        let newer = (site.len as u32..id).rev().take(CHOICES);
        for (level, near) in site.near.iter().enumerate() {
            let newer = newer.clone().filter(|&other| self.level(other) >= level);
            let mut near = near.clone();
            near.extend(newer.map(|other| Near::new(self.distance_to(&site.vector.bytes, other), other)));
            near.sort();
            self.choose_neighbours(id, &near, level);
        }
        if site.level >= site.near.len() {
            self.entry = Some(id);
        }
    }

    /// Links an element to some of the candidates, preferring the nearest one in each direction.
    fn choose_neighbours(&mut self, id: u32, near: &[Near], level: usize) {
        let mut chosen = Vec::with_capacity(self.m);
        let mut passed_over = Vec::new();
        let mut left = DISTANCES_MAX;
        for &one in near.iter().take(CHOICES) {
            if chosen.len() == self.m || !self.has_free_link(id, level) {
                break;
            }
            let vector = self.vectors.get(one.id());
            let is_behind = |other: &Near| self.distance_to(vector, other.id()) < one.distance();
            if chosen.iter().any(is_behind) {
                passed_over.push(one);
            } else if self.make_link(id, one, level, &mut left) {
                chosen.push(one);
            }
        }
        for one in passed_over {
            if chosen.len() == self.m || !self.has_free_link(id, level) {
                break;
            }
            if self.make_link(id, one, level, &mut left) {
                chosen.push(one);
            }
        }
        if chosen.is_empty()
            && let Some(&nearest) = near.first()
        {
            // No candidate has a link to spare, so splice the element into an existing link.
            let farthest = self.nearest_links(nearest.id(), level).last().copied();
            if let Some(farthest) = farthest {
                self.unlink(nearest.id(), farthest.id(), level);
                self.link(id, nearest.id(), level);
                self.link(id, farthest.id(), level);
            }
        }
    }

    /// The links of an element with their distances from it, the nearest first.
    fn nearest_links(&self, id: u32, level: usize) -> Vec<Near> {
        let vector = self.vectors.get(id);
        let near = |&other: &u32| Near::new(self.distance_to(vector, other), other);
        let mut links: Vec<Near> = self.neighbours(id, level).iter().map(near).collect();
        links.sort_unstable();
        links
    }

    /// Links the new element `id` to the existing element `to`. `left` is the remaining budget of distance
    /// computations. Returns false if `to` needs all its current links, or if the budget is exhausted.
    fn make_link(&mut self, id: u32, to: Near, level: usize, left: &mut usize) -> bool {
        if self.neighbours(id, level).contains(&to.id()) {
            return true;
        }
        if self.has_free_link(to.id(), level) {
            self.link(id, to.id(), level);
            return true;
        }
        let count = self.neighbours(to.id(), level).len();
        if *left < count {
            return false;
        }
        *left -= count;
        let vector = self.vectors.get(id);
        let links = self.nearest_links(to.id(), level);
        let farther = links.iter().rev().take_while(|link| **link > to);
        let is_dispensable = |link: &&Near| self.distance_to(vector, link.id()) < link.distance();
        let has_others = |link: &&Near| self.neighbours(link.id(), level).len() > self.m / 2;
        let Some(&given_up) = farther.clone().find(is_dispensable).or_else(|| farther.clone().find(has_others)) else {
            return false;
        };
        let is_left_alone = !has_others(&&given_up);
        self.unlink(to.id(), given_up.id(), level);
        self.link(id, to.id(), level);
        if is_left_alone && self.has_free_link(id, level) && !self.neighbours(id, level).contains(&given_up.id()) {
            self.link(id, given_up.id(), level);
        }
        true
    }

    fn has_free_link(&self, id: u32, level: usize) -> bool {
        self.links(id, level).last() == Some(&NONE)
    }

    /// Links two elements. Both must have a free link slot, and they must not be linked already.
    pub(super) fn link(&mut self, a: u32, b: u32, level: usize) {
        for (from, to) in [(a, b), (b, a)] {
            let end = self.neighbours(from, level).len();
            self.links_mut(from, level)[end] = to;
        }
    }

    pub(super) fn unlink(&mut self, a: u32, b: u32, level: usize) {
        for (from, to) in [(a, b), (b, a)] {
            let links = self.neighbours(from, level);
            let last = links.len() - 1;
            if let Some(at) = links.iter().position(|&link| link == to) {
                let links = self.links_mut(from, level);
                links[at] = links[last];
                links[last] = NONE;
            }
        }
    }

    /// Takes an element out of the graph. Its neighbours are linked to each other instead.
    pub(super) fn disconnect(&mut self, id: u32) {
        if self.entry == Some(id) {
            let next = (0..=self.level(id)).rev().find_map(|level| self.neighbours(id, level).first().copied());
            self.entry = next.or_else(|| (0..self.len() as u32).find(|&other| other != id));
        }
        for level in (0..=self.level(id)).rev() {
            let orphans = self.neighbours(id, level).to_vec();
            for &orphan in &orphans {
                self.unlink(id, orphan, level);
            }
            for (at, &orphan) in orphans.iter().enumerate() {
                let vector = self.vectors.get(orphan);
                let others = orphans.iter().cycle().skip(at + 1).take(REPAIR_CHOICES.min(orphans.len() - 1));
                let can_link = |other: &&u32| {
                    self.has_free_link(**other, level) && !self.neighbours(orphan, level).contains(other)
                };
                let near = |&other: &u32| Near::new(self.distance_to(vector, other), other);
                let nearest = others.filter(can_link).map(near).min();
                if let Some(nearest) = nearest
                    && self.has_free_link(orphan, level)
                {
                    self.link(orphan, nearest.id(), level);
                }
            }
        }
    }

    /// Changes an element's ID to an unused one.
    pub(super) fn renumber(&mut self, old: u32, new: u32) {
        for level in 0..=self.level(old) {
            for neighbour in self.neighbours(old, level).to_vec() {
                if let Some(link) = self.links_mut(neighbour, level).iter_mut().find(|link| **link == old) {
                    *link = new;
                }
            }
        }
        if self.entry == Some(old) {
            self.entry = Some(new);
        }
    }
}

/// Prefetches the beginning of a vector.
#[inline]
fn fetch(vector: &[u8]) {
    for line in vector[..vector.len().min(FETCHED_BYTES)].chunks(64) {
        prefetch(line.as_ptr());
    }
}
