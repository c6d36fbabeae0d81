//! What people type by habit from other tools.
//!
//! - `spelling` accepts other ways to write flags that exist, such as `-rQ`.
//! - [`hints`] names the right command or flag for one that does not exist, from [`vocabulary`].
//!
//! Neither changes the meaning of a line that the Go implementation accepts.

pub mod hints;
pub(crate) mod spelling;
pub mod vocabulary;
