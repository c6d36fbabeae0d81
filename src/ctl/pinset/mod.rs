//! Commands that read and change the pinset, and show the status of its pins.
//!
//! | module | commands |
//! | --- | --- |
//! | `pin` | `pin add`, `pin rm`, `pin update`, `pin edit`, `pin ls` |
//! | `removed` | `pin removed`, `pin restore`, `pin forget` |
//! | `status`, `empty_list` | `status`, `recover`, `sync` |
//! | [`why`], `backup` | `why`, `backup` |
//! | [`owners`] | the owners in `ls`, `pin release` |
//! | `hand_over` | `pin hand-over` |
//! | `file_info` | the file details of `pin ls` |
//!
//! `query` and `wait` implement flags that several commands share.

pub(super) mod backup;
mod empty_list;
pub(super) mod file_info;
pub(super) mod hand_over;
pub mod owners;
pub(super) mod pin;
pub mod private;
pub(super) mod query;
pub(super) mod removed;
pub(super) mod status;
pub(crate) mod unpin;
mod unpin_confirmation;
pub(super) mod wait;
pub mod why;
