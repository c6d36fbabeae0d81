//! Uploads: their CIDs, pins and shards, and input that is cut short or malformed.

mod acknowledgement;
mod add;
pub(crate) mod add_faults;
mod add_pins;
pub(crate) mod car_attacks;
mod ctl_flags;
mod durability;
mod import_content;
pub(crate) mod multipart_attacks;
pub(crate) mod sharded;
