//! Commands that upload local content, [`add`], [`put`] and [`publish`], and their sources.
//!
//! [`files`] turns paths, URLs and standard input into the entries of an upload. It reads each file
//! through [`local_file`], leaves out what [`exclude`] matches, and checks the names with
//! [`name_clash`]. [`car_files`] reads CAR files, for `pin import` too, and [`car_check`] notices
//! if they lack blocks.

pub(super) mod add;
mod car_check;
pub(super) mod car_files;
mod closing;
mod exclude;
pub(super) mod files;
mod local_file;
mod name_clash;
pub(super) mod publish;
pub(super) mod put;
mod tally;
