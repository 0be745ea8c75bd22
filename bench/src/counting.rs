//! An allocator that counts allocations.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use mimalloc::MiMalloc;

static TOTAL_ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static HERE: Cell<u64> = const { Cell::new(0) };
}

/// Whether counting is enabled. It is off by default because it slows down allocation.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Wraps the allocator that `diwan` uses, and counts allocations per thread and in total.
#[derive(Debug)]
pub struct CountingAllocator;

// SAFETY: every call is passed on to `diwan`'s allocator as it is.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record_allocation();
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        record_allocation();
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { MiMalloc.realloc(pointer, layout, bytes) }
    }
}

fn record_allocation() {
    if !IS_ENABLED.load(Relaxed) {
        return;
    }
    TOTAL_ALLOCATIONS.fetch_add(1, Relaxed);
    // The thread-local counter is unavailable while the thread exits.
    let _ = HERE.try_with(|counter| counter.set(counter.get() + 1));
}

/// Starts or stops counting.
pub fn count_allocations(is_enabled: bool) {
    IS_ENABLED.store(is_enabled, Relaxed);
}

/// Returns the number of allocations counted on this thread.
pub fn thread_allocations() -> u64 {
    HERE.get()
}

/// Returns the number of allocations counted on all threads.
pub fn total_allocations() -> u64 {
    TOTAL_ALLOCATIONS.load(Relaxed)
}
