//! Reads the system's users and groups through the C library, which also knows those of LDAP and
//! systemd. Every function performs blocking I/O.
#![allow(unsafe_code, reason = "rustix does not read these databases")]

use std::ffi::{CStr, c_char, c_int};
use std::mem::MaybeUninit;

/// The first size of the buffer for the strings of an entry.
const MIN_BUFFER_BYTES: usize = 4 << 10;
/// The largest size, which holds a group of about 100,000 members.
const MAX_BUFFER_BYTES: usize = 4 << 20;

pub(super) struct User {
    pub(super) name: String,
    /// The primary group, which does not list the user as a member.
    pub(super) gid: u32,
}

pub(super) struct Group {
    pub(super) name: String,
    pub(super) members: Vec<String>,
}

/// The signature of `getpwuid_r` and `getgrgid_r`.
type Lookup<T> = unsafe extern "C" fn(u32, *mut T, *mut c_char, usize, *mut *mut T) -> c_int;

pub(super) fn user(uid: u32) -> Option<User> {
    find(libc::getpwuid_r, uid, |entry| User {
        // SAFETY: the entry's strings are valid during this call.
        name: unsafe { text(entry.pw_name) },
        gid: entry.pw_gid,
    })
}

pub(super) fn group(gid: u32) -> Option<Group> {
    find(libc::getgrgid_r, gid, |entry| {
        let mut members = Vec::new();
        let mut next = entry.gr_mem;

        // SAFETY: the entry's strings are valid during this call, and a null pointer ends the list.
        unsafe {
            while !next.is_null() && !next.read_unaligned().is_null() {
                members.push(text(next.read_unaligned()));
                next = next.add(1);
            }

            let name = text(entry.gr_name);
            Group { name, members }
        }
    })
}

/// Looks up the entry of `id`, and lets `copy` read it while its buffer exists.
fn find<T, R>(lookup: Lookup<T>, id: u32, copy: impl FnOnce(&T) -> R) -> Option<R> {
    let mut buffer: Vec<c_char> = vec![0; MIN_BUFFER_BYTES];
    loop {
        let mut entry = MaybeUninit::<T>::uninit();
        let mut found = std::ptr::null_mut();
        let size = buffer.len();

        // SAFETY: the function writes only to `entry`, `found` and `size` bytes of the buffer.
        let code = unsafe {
            lookup(
                id,
                entry.as_mut_ptr(),
                buffer.as_mut_ptr(),
                size,
                &raw mut found,
            )
        };
        if code == libc::ERANGE && size < MAX_BUFFER_BYTES {
            buffer.resize(2 * size, 0);
            continue;
        }
        if code != 0 {
            return None;
        }

        // SAFETY: `found` is null, or points to `entry`, which the function has then filled.
        return unsafe { found.as_ref() }.map(copy);
    }
}

/// # Safety
///
/// `string` must point to a C string.
unsafe fn text(string: *const c_char) -> String {
    // SAFETY: the caller guarantees it.
    let string = unsafe { CStr::from_ptr(string) };
    string.to_string_lossy().into_owned()
}
