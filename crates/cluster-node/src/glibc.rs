//! Settings for the allocator of glibc, which programs use unless they are built with jemalloc.

use std::ffi::c_int;

/// The number of this parameter in `malloc.h`.
const M_MMAP_THRESHOLD: c_int = -3;

/// The threshold with which glibc starts.
const LARGE_BYTES: c_int = 128 << 10;

#[allow(unsafe_code)] // This is the signature in `malloc.h`. The function takes no pointers, and checks its arguments.
unsafe extern "C" {
    safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
}

/// Returns each large buffer to the system when it is freed, at the cost of two system calls. Call this before threads
/// are started.
///
/// Otherwise glibc raises its threshold to the largest buffer that was freed, and keeps the smaller ones in the arenas
/// of the threads. After many uploads, that is 200 MiB which no limit counts.
pub(crate) fn return_large_buffers() {
    mallopt(M_MMAP_THRESHOLD, LARGE_BYTES);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;

    #[test]
    fn a_large_buffer_has_its_own_mapping_after_a_larger_one_was_freed() {
        return_large_buffers();
        drop(black_box(Vec::<u8>::with_capacity(31 << 20)));

        let buffer = black_box(Vec::<u8>::with_capacity(30 << 20));

        // A mapping begins at a page, with a header of two words.
        assert_eq!(buffer.as_ptr().addr() % 4_096, 2 * size_of::<usize>());
    }
}
