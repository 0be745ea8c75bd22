//! An allocator that counts allocations.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use mimalloc::MiMalloc;

static ALL: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static HERE: Cell<u64> = const { Cell::new(0) };
}

/// Whether counting is enabled. It is off by default because it slows down allocation.
static ON: AtomicBool = AtomicBool::new(false);

/// Wraps the allocator that `diwan` uses, and counts allocations per thread and in total.
#[derive(Debug)]
pub struct Counting;

// SAFETY: every call is passed on to `diwan`'s allocator as it is.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { MiMalloc.dealloc(at, layout) }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        count();
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { MiMalloc.realloc(at, layout, bytes) }
    }
}

fn count() {
    if !ON.load(Relaxed) {
        return;
    }
    ALL.fetch_add(1, Relaxed);
    // The thread-local counter is unavailable while the thread exits.
    let _ = HERE.try_with(|here| here.set(here.get() + 1));
}

/// Starts or stops counting.
pub fn count_allocations(on: bool) {
    ON.store(on, Relaxed);
}

/// Returns the number of allocations counted on this thread.
pub fn allocations_here() -> u64 {
    HERE.get()
}

/// Returns the number of allocations counted on all threads.
pub fn allocations() -> u64 {
    ALL.load(Relaxed)
}
