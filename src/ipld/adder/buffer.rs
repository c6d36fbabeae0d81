//! A pool of chunk buffers. Without reuse, each new large buffer causes a page fault per page,
//! which is about a tenth of the cost of importing a large file.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

/// Minimum capacity of a pooled buffer. The allocator handles smaller buffers cheaply.
const MIN_POOLED_BYTES: usize = 64 * 1024;

/// Maximum total capacity of the idle buffers that one import keeps for reuse. At the default chunk
/// size, this is enough for all blocks in flight.
const MAX_IDLE_BYTES: usize = 4 * 1024 * 1024;

/// The idle buffers of one import. Clones share the buffers.
#[derive(Debug, Clone, Default)]
pub(super) struct Pool {
    /// The idle buffers. The lock is held only to push or pop one buffer.
    free: Arc<Mutex<FreeList>>,
}

#[derive(Debug, Default)]
struct FreeList {
    buffers: Vec<Vec<u8>>,
    n_bytes: usize,
}

/// A growable byte buffer that can become a block without being copied.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    bytes: Vec<u8>,
    /// The pool that the buffer returns to when it is dropped.
    pool: Option<Pool>,
}

impl Pool {
    /// Returns an empty buffer with a capacity of at least `capacity` bytes.
    pub(super) fn take(&self, capacity: usize) -> Buffer {
        if capacity < MIN_POOLED_BYTES {
            return Buffer {
                bytes: Vec::with_capacity(capacity),
                pool: None,
            };
        }

        let pooled = {
            let mut free = self.free.lock();
            let pooled = free.buffers.pop();
            free.n_bytes -= pooled.as_ref().map_or(0, Vec::capacity);
            pooled
        };

        let bytes = match pooled {
            Some(bytes) if bytes.capacity() >= capacity => bytes,
            _ => Vec::with_capacity(capacity),
        };
        Buffer {
            bytes,
            pool: Some(self.clone()),
        }
    }

    pub(super) fn n_idle_bytes(&self) -> usize {
        self.free.lock().n_bytes
    }

    fn recycle(&self, mut bytes: Vec<u8>) {
        bytes.clear();
        let mut free = self.free.lock();
        if free.n_bytes + bytes.capacity() <= MAX_IDLE_BYTES {
            free.n_bytes += bytes.capacity();
            free.buffers.push(bytes);
        }
    }
}

impl From<Buffer> for Bytes {
    /// Converts the buffer without copying. The allocation returns to its pool when the last slice
    /// of it is dropped.
    fn from(mut buffer: Buffer) -> Self {
        match buffer.pool {
            Some(_) => Self::from_owner(buffer),
            None => std::mem::take(&mut buffer.bytes).into(),
        }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(pool) = self.pool.take() {
            pool.recycle(std::mem::take(&mut self.bytes));
        }
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsMut<Vec<u8>> for Buffer {
    fn as_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }
}

impl Deref for Buffer {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.bytes
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_buffer_is_reused_after_its_last_slice_is_dropped() {
        let pool = Pool::default();
        let mut buffer = pool.take(MIN_POOLED_BYTES);
        buffer.resize(MIN_POOLED_BYTES, 7);
        let address = buffer.as_ptr();
        let bytes = Bytes::from(buffer);
        let part = bytes.slice(10..20);
        drop(bytes);
        assert_ne!(
            pool.take(MIN_POOLED_BYTES).as_ptr(),
            address,
            "a slice of the buffer is still in use"
        );
        assert_eq!(&part[..], &[7; 10]);
        drop(part);
        let again = pool.take(MIN_POOLED_BYTES);
        assert_eq!(again.as_ptr(), address);
        assert!(again.is_empty());
    }

    #[test]
    fn idle_buffer_memory_is_bounded() {
        let pool = Pool::default();
        let many: Vec<_> = (0..100).map(|_| pool.take(MIN_POOLED_BYTES)).collect();
        drop(many);
        let free = pool.free.lock();
        assert!(
            free.n_bytes <= MAX_IDLE_BYTES && free.n_bytes > MAX_IDLE_BYTES - 2 * MIN_POOLED_BYTES
        );
    }
}
