//! The runner's allocator: mimalloc, with a cache that reuses the most recently freed block first.
//!
//! mimalloc uses all other blocks of a page before it reuses a freed block. A run is limited by CPU
//! cache misses, and that order keeps evicting its code and data.

#![expect(unsafe_code, reason = "a global allocator has an unsafe interface")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::{self, NonNull};

use mimalloc::MiMalloc;

/// The alignment of a small block, and the difference between two size classes, in bytes.
const STEP: usize = 16;
/// The number of size classes. Larger blocks bypass the cache.
const CLASSES: usize = 256;

/// The free blocks of one thread.
struct Cache {
    is_enabled: Cell<bool>,
    /// The first free block of each size class. A free block starts with the address of the next.
    free: [Cell<*mut u8>; CLASSES],
}

thread_local! {
    // The allocator uses `try_with`, because `with` is not inlined across codegen units.
    static CACHE: Cache = const {
        Cache { is_enabled: Cell::new(false), free: [const { Cell::new(ptr::null_mut()) }; CLASSES] }
    };
}

/// Enables the cache for this thread. The cached blocks are not released when the thread ends.
pub(crate) fn cache_freed_blocks() {
    CACHE.with(|cache| cache.is_enabled.set(true));
}

/// The global allocator.
pub(crate) struct Allocator;

/// Returns the size class of a small block. Allocations are never empty.
#[inline]
fn class_of(layout: Layout) -> Option<usize> {
    let class = layout.size().wrapping_sub(1) / STEP;
    (class < CLASSES && layout.align() <= STEP).then_some(class)
}

/// Returns the layout that mimalloc receives. It is equal for all blocks of a size class.
fn block_of(layout: Layout) -> Layout {
    match class_of(layout) {
        // SAFETY: the size is small, and `STEP` is a power of two.
        Some(class) => unsafe { Layout::from_size_align_unchecked((class + 1) * STEP, STEP) },
        None => layout,
    }
}

// SAFETY: every block comes from mimalloc with the layout `block_of`, so it fits each request of its
// size class, and a pointer. A block is in at most one list, and only while it is free.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let cached = CACHE.try_with(|cache| {
            let first = &cache.free[class_of(layout)?];
            let block = NonNull::new(first.get())?;
            // SAFETY: `dealloc` has written the address of the next block.
            Some(first.replace(unsafe { block.cast::<*mut u8>().read() }))
        });
        // SAFETY: the block is at least as large as `layout`, which is not empty.
        cached.ok().flatten().unwrap_or_else(|| unsafe { MiMalloc.alloc(block_of(layout)) })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let next = CACHE.try_with(|cache| {
            let class = class_of(layout).filter(|_| cache.is_enabled.get())?;
            Some(cache.free[class].replace(block))
        });
        match next {
            // SAFETY: the caller no longer uses the block.
            Ok(Some(next)) => unsafe { block.cast::<*mut u8>().write(next) },
            // SAFETY: `alloc` has requested the block with this layout.
            _ => unsafe { MiMalloc.dealloc(block, block_of(layout)) },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    #[test]
    fn the_last_freed_block_of_a_size_class_is_reused_first() {
        cache_freed_blocks();
        let blocks = [33, 48].map(|len| black_box(vec![1_u8; len]));
        let addresses = [blocks[1].as_ptr(), blocks[0].as_ptr()];
        drop(blocks);
        let [larger, first, second] = [49, 40, 48].map(|len| black_box(vec![0_u8; len]));
        assert!(!addresses.contains(&larger.as_ptr()));
        assert_eq!([first.as_ptr(), second.as_ptr()], addresses);
        assert_eq!(second, [0; 48]);
    }

    #[test]
    fn every_block_fits_its_request() {
        for (size, align) in (1..5_000).flat_map(|size| [1, 16, 128].map(|align| (size, align))) {
            let block = block_of(Layout::from_size_align(size, align).unwrap());
            assert!(block.size() >= size && block.align() >= align, "{size} {align}");
        }
    }
}
